// Tests the device features for slow and metered networks: flow-control windows, heartbeats,
// liveness signals and compression.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { Socket } from 'node:net';
import test from 'node:test';
import { gunzipSync } from 'node:zlib';

import { Device } from 'rollcall-gateway';

import { Device as BrowserDevice } from '../index.js';
import { FastActions } from '../src/device/fast_actions.js';
import { NodeWebSocket } from '../src/node/websocket.js';
import { decode, encode } from '../src/wire/codec.js';
import { AttachRequest, AttachResponse } from '../src/wire/frames.js';
import { attachDevice } from './mock_node.js';

const text = (bytes) => Buffer.from(bytes).toString();
const GZIP_METADATA = { 'rollcall-content-encoding': 'gzip' };

test('chunks within the flow-control window are sent without waiting for credit', async (t) => {
  const { connection } = await attachDevice(t, { actions: { echo: (value) => value } });
  assert.equal(connection.hello.windowBytes, 4 * 1024 * 1024);
  connection.send({ window: { bytes: 65_546 - 1024 } });
  connection.call(1, 'echo', 'x'.repeat(65_536), { payloadBytes: 65_550 });
  connection.send({ slot: 1, chunk: { tag: 1, data: Buffer.from('0123456789abcd'), last: true } });
  await connection.next('credit');
  assert.equal((await connection.next('result')).payload.length, 1024);
  let arrived = '';
  while (arrived.length < 65_546 - 1024) arrived += text((await connection.next('chunk')).data);
  assert.equal(arrived, `${'x'.repeat(65_536 - 1024)}0123456789`);
  connection.send({ slot: 1, credit: { tag: 1, bytes: 14 } });
  assert.equal(text((await connection.next('chunk')).data), 'abcd');
});

test('the heartbeat option is validated and sent in Hello, and TCP keepalive is off', async (t) => {
  const keepAlive = t.mock.method(Socket.prototype, 'setKeepAlive').mock;
  const { connection } = await attachDevice(t, { heartbeat: 300_500 });
  assert.deepEqual(connection.hello.heartbeatInterval, { seconds: 300n, nanos: 500_000_000 });
  assert.equal(keepAlive.calls.at(-1).arguments[0], false);
  for (const heartbeat of [300, 0, -1, NaN, Infinity, '5m']) {
    assert.throws(() => new Device('ws://127.0.0.1:1', { id: 'd', group: 'g', actions: {}, heartbeat }), /^TypeError: heartbeat must be/);
  }
});

/**
 * Attaches a device through a fake socket, with a frozen clock. `sent` lists the frames that the
 * device has flushed.
 */
async function simulate(t, actions, welcome) {
  const clock = { now: 1 };
  t.mock.method(performance, 'now', () => clock.now);
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const sent = [];
  const batched = [];
  const socket = { readyState: 1, bufferedAmount: 0, close() {}, flush: () => sent.push(...batched.splice(0)) };
  socket.send = (bytes) => batched.push(decode(AttachRequest, bytes));
  const device = new Device('ws://mock', { id: 'd', group: 'g', actions, onState() {}, WebSocket: function () { return socket; } });
  while (!socket.onopen) await null;
  const receive = (frame) => socket.onmessage({ data: encode(AttachResponse, frame).buffer });
  socket.onopen();
  receive({ welcome: { protocol: 1, ...welcome } });
  receive({ slot: 1, attached: { epoch: 1n } });
  batched.length = 0;
  let tag = 0;
  const call = (action) => receive({ slot: 1, call: { tag: (tag += 1), epoch: 1n, action } });
  return { clock, device, socket, sent, call };
}

test('with a five-minute heartbeat, an idle device sends nothing and times out after ten minutes without a frame', async (t) => {
  const { clock, device, socket, sent } = await simulate(t, {}, { heartbeatInterval: { seconds: 300n } });
  const stateAfter = (seconds) => {
    for (let second = 0; second < seconds; second += 1) {
      clock.now += 1_000;
      t.mock.timers.tick(1_000);
    }
    return device.state.name;
  };
  assert.equal(stateAfter(599), 'attached');
  socket.flush();
  assert.deepEqual([sent, stateAfter(2)], [[], 'waiting']);
});

test('a Pong is flushed before a handler that may block, but at most once per second before fast handlers', async (t) => {
  const seen = [];
  const pongs = () => void seen.push(sent.splice(0).filter(({ pong }) => pong?.number === 0n).length);
  const { clock, sent, call } = await simulate(t, { quick: pongs, block: () => (pongs(), void (clock.now += 5_000)) });
  const turn = async (...actions) => {
    actions.forEach(call);
    await null;
    return seen.splice(0);
  };
  assert.deepEqual(await turn('quick', 'quick'), [1, 0]);
  assert.deepEqual(await turn('quick'), [0]);
  assert.deepEqual(await turn('block', 'block', 'quick'), [1, 1, 1]);
  assert.deepEqual(await turn('block'), [1]);
});

test('an action is classified as fast after a short call, except for one minute after it has blocked the event loop', () => {
  const fastActions = new FastActions();
  const after = (blockedFor, duration, now) => (fastActions.record('a', blockedFor, duration, now), fastActions.has('a', now));
  assert.deepEqual([fastActions.has('a', 0), after(0, 1, 0), after(0, 900, 1), after(0, 1, 2)], [false, true, false, true]);
  assert.deepEqual([after(900, 900, 3), after(0, 900, 4), after(0, 1, 5), after(0, 1, 60_003)], [false, false, false, true]);
});

const replies = {
  json: () => 'a'.repeat(1_022),
  large: () => 'a'.repeat(500_000),
  svg: () => new Blob(['a'.repeat(2_000)], { type: 'image/svg+xml' }),
  short: () => 'a'.repeat(1_021),
  binary: () => new Uint8Array(2_000),
  random: () => new Blob([randomBytes(2_000)], { type: 'text/plain' }),
};

for (const [name, options] of [['zlib', {}], ['CompressionStream', { Device: BrowserDevice, WebSocket: NodeWebSocket }]]) {
  test(`${name} compresses only text replies of at least 1 KiB that become smaller`, async (t) => {
    const { connection } = await attachDevice(t, { ...options, actions: replies });
    const expanded = {};
    for (const action of Object.keys(replies)) {
      connection.call(1, action, '', { acceptGzip: true });
      const { payload, payloadBytes, metadata, contentType } = await connection.next('result');
      assert.equal(payloadBytes, payload.length);
      if (Object.keys(metadata).length) expanded[action] = [gunzipSync(payload).length, contentType, metadata];
    }
    assert.deepEqual(expanded, { json: [1_024, 'application/json', GZIP_METADATA], large: [500_002, 'application/json', GZIP_METADATA], svg: [2_000, 'image/svg+xml', GZIP_METADATA] });
  });
}

test('a reply is not compressed unless both the caller and the device allow it', async (t) => {
  for (const [compression, acceptGzip] of [[false, true], [true, false]]) {
    const { connection } = await attachDevice(t, { actions: replies, compression });
    connection.call(1, 'json', '', { acceptGzip });
    const { payload, metadata } = await connection.next('result');
    assert.deepEqual([payload.length, metadata], [1_024, {}]);
  }
});

test('a cached or replayed compressed result keeps its rollcall-content-encoding metadata', async (t) => {
  const { node, connection } = await attachDevice(t, { actions: replies });
  for (const tag of [1, 2]) {
    connection.call(tag, 'json', '', { acceptGzip: true, idempotent: true, requestId: 'r' });
    assert.deepEqual((await connection.next('result')).metadata, GZIP_METADATA);
  }
  connection.cut();
  const next = await node.accept();
  await next.attach({ resumed: true, welcome: { chunkBytes: 65_536 } });
  const { tag, metadata, payload } = await next.next('result');
  assert.deepEqual([tag, metadata, gunzipSync(payload).length], [0, GZIP_METADATA, 1_024]);
});

test('reusing the buffers of evicted results does not corrupt cached or replayed results', async (t) => {
  let calls = 0;
  const { node, connection } = await attachDevice(t, { actions: { fill: () => new Uint8Array(60_000).fill((calls += 1)) } });
  const isFilled = ({ payload }, byte) => Buffer.alloc(60_000, byte).equals(payload);
  const cached = { idempotent: true, requestId: 'r' };
  // These results exceed the replay buffer of 16 MiB.
  for (let tag = 1; tag <= 300; tag += 1) {
    connection.call(tag, 'fill', '', tag === 1 ? cached : {});
    assert.ok(isFilled(await connection.next('result'), tag));
  }
  connection.call(301, 'fill', '', cached);
  assert.ok(isFilled(await connection.next('result'), 1));
  connection.cut();
  const next = await node.accept();
  const { finished } = await next.attach({ resumed: true, welcome: { chunkBytes: 65_536 } });
  for (const token of finished.slice(0, -1)) assert.ok(isFilled(await next.next('result'), Number(text(token).slice(1))));
});
