// Tests changes to a running device: new actions, and close() from within a handler.
import assert from 'node:assert/strict';
import test from 'node:test';
import { setImmediate as settled } from 'node:timers/promises';

import { Device as BrowserDevice } from '../index.js';
import { NodeWebSocket } from '../src/node/websocket.js';
import { attachDevice } from './mock_node.js';

const text = (bytes) => Buffer.from(bytes).toString();
/** Longer than the timeout of a test. */
const grace = 600_000;

test('registers new actions with one Update in flight at a time', async (t) => {
  const { device, connection } = await attachDevice(t, { actions: { a: () => 1 }, labels: { site: 'hz1' } });
  const first = [device.action('b', () => 2), device.action('c', () => 3)];
  const update = await connection.next('update');
  assert.deepEqual(update.profile, { groups: ['g'], labels: { site: 'hz1' }, actions: ['a', 'b', 'c'], capacity: 16, descriptions: {} });
  const second = device.action('d', () => 4);
  connection.call(1, 'b');
  assert.equal(text((await connection.next('result')).payload), '2');
  connection.send({ slot: 1, updated: { updateNumber: update.updateNumber } });
  assert.deepEqual(await Promise.all(first), [true, true]);
  assert.deepEqual((await connection.next('update')).profile.actions, ['a', 'b', 'c', 'd']);
  await device.close();
  assert.equal(await second, false);
});

test('an action added while disconnected is included in the next Attach', async (t) => {
  const { device, connection, node } = await attachDevice(t, {});
  const registered = device.action('late', () => {});
  connection.cut();
  assert.deepEqual((await (await node.accept()).attach()).profile.actions, ['late']);
  assert.equal(await registered, true);
});

test('a handler added to the actions object is registered at the next heartbeat', async (t) => {
  const actions = {};
  const { connection } = await attachDevice(t, { actions });
  actions.late = () => {};
  connection.send({ ping: { number: 1n } });
  await connection.next('pong');
  assert.deepEqual((await connection.next('update')).profile.actions, ['late']);
});

test('action() rejects invalid names, missing handlers and more than 256 actions', async (t) => {
  const { device } = await attachDevice(t, {});
  for (const name of ['', 'x'.repeat(129), 'a\nb', '\ud83d', undefined]) assert.throws(() => device.action(name, () => {}), TypeError);
  assert.throws(() => device.action('a'), /must be a function/);
  for (let at = 0; at < 256; at += 1) void device.action(`a${at}`, () => {});
  assert.throws(() => device.action('more', () => {}), /at most 256 actions/);
});

const browser = { Device: BrowserDevice, WebSocket: NodeWebSocket };

for (const [name, options, before, closeOptions] of [
  ['after an await', {}, settled, { grace }],
  ['without a grace period', {}, settled, { grace: 0 }],
  ['in a browser', browser, undefined, { grace }],
  ['in a browser after an await', browser, settled, { grace: 10 }],
]) {
  test(`a handler that awaits close() ${name} sends its reply`, async (t) => {
    const quit = async () => {
      if (before) await before();
      await device.close(closeOptions);
      return 'bye';
    };
    const { device, connection } = await attachDevice(t, { ...options, actions: { quit } });
    connection.call(1, 'quit');
    assert.equal(text((await connection.next('result')).payload), '"bye"');
    await connection.next('detach');
  });
}

test('close() in a handler waits for the other calls', async (t) => {
  let finish;
  const quit = async () => (await device.close({ grace }), 'bye');
  const { device, connection } = await attachDevice(t, { actions: { quit, work: () => new Promise((resolve) => (finish = resolve)) } });
  connection.call(1, 'work');
  connection.call(2, 'quit');
  connection.call(3, 'work');
  await connection.next('refused');
  finish();
  assert.deepEqual([(await connection.next('result')).tag, (await connection.next('result')).tag], [1, 2]);
});

test('an unawaited close() in a handler resolves after the device stops', async (t) => {
  let closed;
  const quit = () => void (closed = device.close({ grace }).then(() => device.state.name));
  const { device, connection } = await attachDevice(t, { actions: { quit } });
  connection.call(1, 'quit');
  await connection.next('result');
  assert.equal(await closed, 'stopped');
});
