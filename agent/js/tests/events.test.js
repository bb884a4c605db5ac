// Tests device events and `Started` notifications.
import assert from 'node:assert/strict';
import test from 'node:test';

import { Device } from 'rollcall-gateway';

import { MockNode } from './mock_node.js';

const text = (bytes) => new TextDecoder().decode(bytes);

/**
 * Returns a device that is closed after the test, and its connection.
 */
async function attach(t, { actions = {} } = {}) {
  const node = await MockNode.start(t);
  const device = new Device(node.url, { id: 'd1', group: 'g', actions, onState: () => {} });
  t.after(() => device.close({ grace: 0 }));
  const connection = await node.accept();
  await connection.attach();
  await device.ready();
  return { device, connection };
}

test('emit() sends the value with its content type', async (t) => {
  const { device, connection } = await attach(t);
  let number = 0;
  for (const [value, payload, contentType] of [
    [{ open: true }, '{"open":true}', 'application/json'], [undefined, '', ''], [new Uint8Array([104, 105]), 'hi', 'application/octet-stream'],
    [new Blob(['<p>'], { type: 'text/html' }), '<p>', 'text/html'],
  ]) {
    assert.equal(await device.emit('door', value), true);
    const event = await connection.next('event');
    assert.deepEqual({ ...event, payload: text(event.payload) }, { name: 'door', payload, contentType, number: ++number, gap: false });
  }
});

test('emit() returns false when disconnected', async (t) => {
  const { device, connection } = await attach(t);
  connection.cut();
  while (device.state.name === 'attached') await new Promise((resolve) => setTimeout(resolve, 1));
  assert.equal(await device.emit('door'), false, 'event should be dropped while disconnected');
});

test('unacknowledged events are resent after a resume, and reported as a gap otherwise', async (t) => {
  const node = await MockNode.start(t);
  const device = new Device(node.url, { id: 'd1', group: 'g', actions: {}, onState: () => {} });
  t.after(() => device.close({ grace: 0 }));
  let connection = await node.accept();
  await connection.attach();
  await device.ready();
  for (const topic of ['arrives', 'is lost']) assert.equal(await device.emit(topic), true);
  for (const [nextEvent, expected] of [[2, ['is lost', 3, false]], [0, ['', 4, true]]]) {
    connection.cut();
    connection = await node.accept();
    await connection.attach({ resumed: nextEvent > 0, nextEvent });
    const { name, number, gap } = await connection.next('event');
    assert.deepEqual([name, number, gap], expected);
  }
});

test('emit() drops events while the send buffer is full', async (t) => {
  const { device, connection } = await attach(t);
  const payload = new Uint8Array(64 * 1024);
  // Emit all events in one event loop iteration, so that the mock cannot read any. The kernel
  // buffers some of them, and the WebSocket buffers another 512 KiB.
  const sent = await Promise.all(Array.from({ length: 500 }, () => device.emit('picture', payload)));
  const count = sent.filter(Boolean).length;
  assert.ok(count >= 8 && count < 500, `unexpected number of accepted events: ${count}`);
  for (let at = 0; at < count; at += 1) await connection.next('event');
  assert.equal(await device.emit('picture', payload), true, 'events should be accepted after the buffer drains');
});

test('emit() rejects invalid topics and oversized events', async (t) => {
  const { device } = await attach(t);
  t.mock.method(console, 'error', () => {});
  for (const topic of ['', 'rollcall.connected', 'é'.repeat(65)]) await assert.rejects(device.emit(topic), /invalid topic/);
  await assert.rejects(device.emit('door', new Uint8Array(65_537)), /at most 65536 bytes/);
  const typed = (length) => new Blob(['<p>'], { type: `text/${'x'.repeat(length - 5)}` });
  await assert.rejects(device.emit('door', typed(513)), /a media type must be at most 512 bytes/);
  assert.equal(await device.emit('door', typed(512)), true);
  assert.equal(await device.emit('é'.repeat(64), new Uint8Array(65_536)), true);
});

test('sends Started only for calls that request it', async (t) => {
  let finish;
  const finished = new Promise((resolve) => (finish = resolve));
  const { connection } = await attach(t, { actions: { work: async () => (await finished, 'done') } });
  const same = { idempotent: true, requestId: 'r' };
  connection.call(1, 'work', 'x', { ...same, reportStart: true });
  assert.deepEqual(await connection.next('started'), { tag: 1 });
  // A duplicate call that joins the running execution also gets `Started` if it sets `reportStart`.
  connection.call(2, 'work', 'x', same);
  connection.call(3, 'work', 'x', { ...same, reportStart: true });
  assert.deepEqual(await connection.next('started'), { tag: 3 });
  finish();
  assert.deepEqual([await connection.next('result'), await connection.next('result'), await connection.next('result')].map(({ tag }) => tag).sort(), [1, 2, 3]);
  connection.call(4, 'work', 'x', { ...same, reportStart: true });
  assert.equal((await connection.next('result')).tag, 4, 'duplicate call should get the cached result');
});
