// Tests that a handler can only fail its own call, whatever it returns or throws. The test runner
// fails a test on any uncaught exception or unhandled rejection.
import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import test from 'node:test';
import { setImmediate as settled } from 'node:timers/promises';
import { format, inspect } from 'node:util';
import { runInNewContext } from 'node:vm';

import fc from 'fast-check';
import { Device } from 'rollcall-gateway';
import WebSocket from 'ws';

import { fromPayload, toPayload } from '../src/payload.js';
import { attachDevice, MockNode } from './mock_node.js';

const text = (bytes) => Buffer.from(bytes).toString();
const fail = () => {
  throw new Error('trap');
};

/**
 * Factories for values that are hard to serialize or inspect. Each value is wrapped in a function
 * so that fast-check never inspects it directly.
 */
const hostile = [
  () => Object.create(null),
  () => Symbol('odd'),
  () => 10n,
  () => fail,
  () => '\ud83d',
  () => new Error('😀'.repeat(3_000)),
  () => new Error('\ud83d'.repeat(3_000)),
  () => Object.assign(new Error(), { message: Symbol('odd') }),
  () => Object.defineProperties(new Error(), { message: { get: fail }, stack: { get: fail } }),
  () => ({ toString: fail, toJSON: fail, [inspect.custom]: fail }),
  () => ({ toString: () => ({}), valueOf: () => ({}) }),
  () => Object.defineProperty({}, 'then', { get: fail }),
  () => ({ then: (_, reject) => reject(Object.create(null)) }),
  () => new Proxy({}, new Proxy({}, { get: () => fail })),
  () => (({ proxy, revoke }) => (revoke(), proxy))(Proxy.revocable({}, {})),
  () => ((cycle) => Object.assign(cycle, { cycle }))({}),
  () => Array.from({ length: 20_000 }).reduce((inner) => ({ inner }), {}),
  () => ({ [Symbol.toStringTag]: 'ArrayBuffer' }),
  () => ({ [Symbol.toStringTag]: 'Blob', type: Symbol('odd'), arrayBuffer: () => 7 }),
  () => ((bytes) => (globalThis.structuredClone(bytes, { transfer: [bytes.buffer] }), bytes))(new Uint8Array(4)),
  () => runInNewContext('new RangeError("elsewhere")'),
];
const anyString = fc.string({ unit: fc.constantFrom('a', 'é', '😀', '\ud83d', '\ude00', '\0', '\\', '"') });
const anything = fc.anything({
  withBigInt: true, withBoxedValues: true, withDate: true, withMap: true, withSet: true, withNullPrototype: true, withObjectString: true,
  withSparseArray: true, withTypedArray: true, maxDepth: 2,
});
const factory = fc.oneof(fc.constantFrom(...hostile), fc.oneof(anything, anyString).map((value) => () => value));

test('any returned or thrown value yields one result without a disconnect', async (t) => {
  // Silence the log but still format the values, so that their getters and inspection hooks run.
  t.mock.method(console, 'error', (...values) => void format(...values));
  let behave;
  const { connection, node } = await attachDevice(t, { actions: { odd: () => behave(), ping: () => 'pong' } });
  const ways = {
    return: (make) => make(),
    nest: (make) => ({ inner: [make()] }),
    throw: (make) => {
      throw make();
    },
    reject: (make) => Promise.reject(make()),
  };
  const examples = hostile.flatMap((make) => Object.keys(ways).map((way) => [make, way]));
  await fc.assert(fc.asyncProperty(factory, fc.constantFrom(...Object.keys(ways)), async (make, way) => {
    behave = () => ways[way](make);
    connection.call(1, 'odd');
    const { tag, error } = await connection.next('result');
    assert.equal(tag, 1);
    if (way === 'throw' || way === 'reject') assert.ok(error);
    if (error) assert.ok(error.message && Buffer.byteLength(error.message) <= 4_096 && !error.message.includes('\ufffd'), error.message);
    connection.call(2, 'ping');
    assert.equal(text((await connection.next('result')).payload), '"pong"');
  }), { seed: 1, numRuns: examples.length + 200, examples });
  assert.equal(node.connections, 1);
});

test('a thrown value is described to the caller and passed to onError', async (t) => {
  let thrown;
  const reported = [];
  const { connection } = await attachDevice(t, { actions: { fail: () => Promise.reject(thrown) }, onError: (error, { action }) => reported.push([error, action]) });
  for (const [value, message] of [
    [{ code: 7, message: 'out of paper', request: { password: 'secret' } }, 'out of paper (code 7)'],
    [Object.assign(Object.create(null), { status: 503n }), '{"status":"503"}'],
    [new Error('cut \ud83d'), 'Error: cut \\ud83d'],
    [new RangeError(`a${'😀'.repeat(2_000)}`), `RangeError: a${'😀'.repeat(252)}`],
    [undefined, 'undefined'],
  ]) {
    thrown = value;
    connection.call(1, 'fail');
    assert.equal((await connection.next('result')).error.message, message);
    assert.deepEqual(reported.splice(0), [[value, 'fail']]);
  }
});

test('a payload that cannot be decoded never reaches the handler', async (t) => {
  const { connection } = await attachDevice(t, { actions: { any: () => assert.fail() }, onError: () => {} });
  for (const [payload, contentType] of [['{', 'application/json'], [[0xff], 'text/plain'], ['a', 'text/plain; charset=none']]) {
    connection.call(1, 'any', payload, { contentType });
    assert.ok((await connection.next('result')).error.message.startsWith(`the handler was not called: TypeError: the payload is not valid ${contentType}: `));
  }
});

test('exceptions from callbacks and listeners are logged', async (t) => {
  const logged = t.mock.method(console, 'error', () => {}).mock;
  const wait = (_, { signal }) => new Promise((resolve) => {
    const removed = () => assert.fail('removed listener should not be called');
    signal.addEventListener('abort', removed);
    signal.removeEventListener('abort', removed);
    signal.addEventListener('abort', fail);
    signal.addEventListener('abort', { handleEvent: async () => fail() });
    signal.onabort = fail;
    signal.addEventListener('abort', resolve);
  });
  const { connection, device } = await attachDevice(t, { actions: { wait, fail }, onState: async () => fail(), onError: fail });
  connection.call(1, 'wait');
  connection.send({ slot: 1, cancel: { tag: 1 } });
  await connection.next('cancelled');
  connection.call(2, 'fail');
  await connection.next('result');
  void device.emit('temperature', NaN);
  await settled();
  assert.deepEqual(logged.calls.map((call) => call.arguments[1]), [
    'onState failed:', ...Array(3).fill('an abort listener failed:'), 'onError failed:', 'failed to emit an event:',
  ]);
});

test('a result is resent after WebSocket.send() throws', async (t) => {
  let isBroken = false;
  class Flaky extends WebSocket {
    send(data) {
      if (!isBroken) return super.send(data);
      isBroken = false;
      throw Object.create(null);
    }
  }
  const node = await MockNode.start(t);
  const device = new Device(node.url, { id: 'd', group: 'g', actions: { work: () => (isBroken = true) }, WebSocket: Flaky, onState: () => {} });
  t.after(() => device.close({ grace: 0 }));
  const first = await node.accept();
  await first.attach();
  first.call(1, 'work');
  const second = await node.accept();
  await second.attach({ resumed: true });
  assert.equal(text((await second.next('result')).payload), 'true');
});

test('a JSON value arrives unchanged, lone surrogates included', async () => {
  await fc.assert(fc.asyncProperty(fc.oneof(fc.jsonValue(), fc.dictionary(anyString, anyString)), async (value) => {
    const { payload, contentType } = await toPayload(value);
    // An unsafe integer arrives as a BigInt.
    const asNumber = (_, item) => (typeof item === 'bigint' ? Number(item) : item);
    assert.equal(JSON.stringify(fromPayload(payload, contentType), asNumber), JSON.stringify(value));
  }), { seed: 1 });
});

test('a value that JSON.stringify would silently discard is rejected', async () => {
  const lost = [
    new Map([[1, 2]]), new Set([1]), NaN, -Infinity, Object(NaN), new Date(NaN), /a/, new Error('a'), [1].values(), runInNewContext('new Map()'),
    Readable.from([1]),
  ];
  for (const value of lost) await assert.rejects(toPayload(value), /is not JSON-serializable/);
  for (const value of [...lost, Promise.resolve(), new ArrayBuffer(1), new Blob([])]) {
    await assert.rejects(toPayload([{ reading: value }]), /^TypeError: property "reading": .* is not JSON-serializable/);
  }
  const kept = { date: new Date(0), custom: Object.assign(new Map(), { toJSON: () => 1 }), empty: new (class {})(), absent: undefined };
  assert.equal(text((await toPayload(kept)).payload), '{"date":"1970-01-01T00:00:00.000Z","custom":1,"empty":{}}');
});

test('binary data from another realm stays binary', async () => {
  for (const code of ['Uint8Array.of(1, 2).buffer', 'Uint8Array.of(0, 1, 2).subarray(1)', 'b = new SharedArrayBuffer(2), new Uint8Array(b).set([1, 2]), b']) {
    assert.deepEqual(await toPayload(runInNewContext(code)), { payload: Uint8Array.of(1, 2), contentType: 'application/octet-stream' });
  }
});

test('text is decoded with the charset of its content type', () => {
  assert.equal(fromPayload(Uint8Array.of(0xe9), 'text/plain; charset=ISO-8859-1'), 'é');
  assert.equal(fromPayload(Uint8Array.of(0x22, 0xd6, 0xd0, 0x22), 'application/json;charset="GBK"'), '中');
});

test('a handler can copy its context and replace the signal, and a signal first read after cancellation is aborted', async (t) => {
  let resume;
  let seen;
  const wait = async (_, call) => {
    await new Promise((resolve) => (resume = resolve));
    const copy = { ...call };
    call.signal = 'replaced';
    seen = [copy.signal.aborted, call.signal, Reflect.ownKeys(copy)];
  };
  const { connection } = await attachDevice(t, { actions: { wait } });
  connection.call(1, 'wait');
  connection.send({ slot: 1, cancel: { tag: 1 } });
  connection.send({ ping: { number: 1n } });
  await connection.next('pong');
  resume();
  await connection.next('cancelled');
  assert.deepEqual(seen, [true, 'replaced', ['action', 'group', 'caller', 'requestId', 'contentType', 'metadata', 'signal']]);
});
