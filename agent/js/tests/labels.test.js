// Tests changes to the labels of a running device, against a mock node.
import assert from 'node:assert/strict';
import test from 'node:test';

import { Device } from 'rollcall-gateway';

import { GOING_AWAY } from '../src/device/close_codes.js';
import { startDevice } from './enrol_node.js';
import { attachDevice, MockNode } from './mock_node.js';

const confirm = (connection, { updateNumber }) => connection.send({ slot: 1, updated: { updateNumber } });

/** Fails if the device sends another frame before it responds to two pings. */
async function assertQuiet(connection) {
  for (const number of [1n, 2n]) {
    connection.send({ ping: { number } });
    await connection.next('pong');
  }
}

test('changes share an Update, and only one is in flight', async (t) => {
  const { device, connection } = await attachDevice(t, { labels: { site: 'hz1', version: 1 } });
  device.setLabel('version', 2);
  device.removeLabel('site');
  const first = await connection.next('update');
  assert.deepEqual(first.profile.labels, { version: '2' });
  device.setLabel('version', 3);
  await assertQuiet(connection);
  device.setLabel('beta', true);
  confirm(connection, first);
  assert.deepEqual((await connection.next('update')).profile.labels, { version: '3', beta: 'true' });
});

test('nothing is sent unless the labels differ', async (t) => {
  const { device, connection } = await attachDevice(t, { labels: { site: 'hz1', version: 1 } });
  device.setLabel('version', '1');
  device.removeLabel('absent');
  device.removeLabel('site');
  device.setLabel('site', 'hz1');
  await assertQuiet(connection);
});

test('labels that are set before the first connection are in the Attach', async (t) => {
  const node = await MockNode.start(t);
  startDevice(t, Device, node.url).setLabel('version', 2);
  assert.deepEqual((await (await node.accept()).attach()).profile.labels, { version: '2' });
});

for (const [name, interrupt] of [
  ['a reconnect', (connection) => connection.cut()],
  ['a move', (connection) => connection.send({ goAway: { code: GOING_AWAY } })],
]) {
  test(`the newest labels survive ${name}`, async (t) => {
    const { device, connection, node } = await attachDevice(t, {});
    device.setLabel('version', 2);
    await connection.next('update');
    interrupt(connection);
    const next = await node.accept();
    await next.next('hello');
    device.setLabel('version', 3);
    next.send({ welcome: { protocol: 1, acks: true } });
    assert.deepEqual((await next.next('attach')).profile.labels, { version: '3' });
    device.setLabel('version', 4);
    next.send({ slot: 1, attached: { clusterId: 'k', epoch: 2n } });
    assert.deepEqual((await next.next('update')).profile.labels, { version: '4' });
  });
}

test('an unconfirmed Update is repeated under a new epoch', async (t) => {
  const { device, connection } = await attachDevice(t, {});
  device.setLabel('version', 2);
  const stale = await connection.next('update');
  connection.send({ slot: 1, attached: { clusterId: 'k', epoch: 2n } });
  connection.send({ ackRequest: {} });
  const frames = [await connection.any(), await connection.any()];
  assert.deepEqual(frames.find((frame) => frame.update).update.profile.labels, { version: '2' });
  device.setLabel('version', 3);
  confirm(connection, stale);
  await assertQuiet(connection);
});

test('an invalid label throws and changes nothing', async (t) => {
  const labels = Object.fromEntries(Array.from({ length: 32 }, (_, at) => [`k${at}`, '']));
  const { device, connection, node } = await attachDevice(t, { labels });
  for (const [key, value, message] of [
    ['more', '', /at most 32 labels/], ['k0', 'é'.repeat(65), /128 bytes, not 130/], ['k0', 'a\nb', /control character/],
    ['k0', '\u202e', /control character/], ['k0', undefined, /must be a string/], ['', 'v', /empty/], ['rollcall.agent', 'v', /reserved/],
  ]) {
    assert.throws(() => device.setLabel(key, value), { name: 'TypeError', message });
  }
  assert.throws(() => startDevice(t, Device, node.url, { labels: { ['k'.repeat(129)]: '' } }), /128 bytes, not 129/);
  await assertQuiet(connection);
  device.setLabel('k0', 'v');
  assert.deepEqual((await connection.next('update')).profile.labels, { ...labels, k0: 'v' });
});
