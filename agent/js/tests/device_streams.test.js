// Tests a device's streamed replies against a mock node.
import assert from 'node:assert/strict';
import { EventEmitter, on } from 'node:events';
import { PassThrough, Readable } from 'node:stream';
import test from 'node:test';
import { setImmediate as settled, setTimeout as sleep } from 'node:timers/promises';

import fc from 'fast-check';

import { Cancellation } from '../src/device/cancellation.js';
import { produce } from '../src/device/pieces.js';
import { StreamBuffer } from '../src/device/stream_buffer.js';
import * as RefusedReason from '../src/wire/refused_reason.js';
import { attachDevice, Inbox } from './mock_node.js';

const KEY = 'rollcall-stream';
const ID = 'a'.repeat(32);
const text = (bytes) => Buffer.from(bytes).toString();
let lastTag = 100;

/** Sends a stream request, and returns its tag. */
function send(connection, control, action = 'run', fields = {}) {
  connection.call((lastTag += 1), 'rollcall.stream', '', { metadata: { [KEY]: control, 'rollcall-stream-action': action }, ...fields });
  return lastTag;
}

/** Returns the next result as its error message, or as its status and payload. */
async function nextReply(connection) {
  const { metadata, payload, error } = await connection.next('result');
  return error?.message ?? `${metadata[KEY]} ${text(payload)}`.trim();
}

const ask = (connection, ...request) => (send(connection, ...request), nextReply(connection));

/** Opens a stream of the action `run` with tag 1, and returns the opening result. */
async function open(connection, fields) {
  connection.call(1, 'run', '', { metadata: { [KEY]: `open ${ID}` }, ...fields });
  assert.deepEqual(await connection.next('streams'), { open: 1 });
  const result = await connection.next('result');
  assert.deepEqual(result.metadata, { [KEY]: `more ${ID}` });
  return result;
}

/** Waits until the device has handled all earlier frames. */
async function roundTrip(connection) {
  connection.send({ ping: { number: 1n } });
  await connection.next('pong');
}

/** A handler that yields what the test pushes into `pieces`, and logs how it ends. */
function scripted() {
  const emitter = new EventEmitter();
  const ended = new Inbox();
  async function* run(_, { signal }) {
    const pieces = on(emitter, 'piece', { signal });
    try {
      yield 'first';
      for await (const [piece] of pieces) {
        if (piece === null) return;
        yield piece;
      }
    } finally {
      ended.push(signal.aborted);
    }
  }
  return { run, ended, push: (piece) => emitter.emit('piece', piece) };
}

test('pieces are encoded by their type, and collected for a call that asks for no stream', async (t) => {
  let source;
  const { connection } = await attachDevice(t, { actions: { run: () => source } });
  function* reusing() {
    const buffer = new Uint8Array(1);
    for (const byte of [97, 98]) yield buffer.fill(byte);
    return 'ignored';
  }
  const from = (...pieces) => (function* () { yield* pieces; })();
  for (const [given, payload, contentType] of [
    [reusing(), 'ab', 'application/octet-stream'],
    [from('a\ud83d', '\ude00\ud83d', 1, '\ud83d'), 'a😀\ufffd1\n\ufffd', 'text/plain; charset=utf-8'],
    [from({ a: '\n' }, null, [1]), '{"a":"\\n"}\nnull\n[1]\n', 'application/x-ndjson'],
    [from(new Blob([], { type: 'text/event-stream' }), undefined, new Blob(['a']), Uint8Array.of(98).buffer), 'ab', 'text/event-stream'],
    [from(), '', ''],
    [Promise.resolve(new Response('body').body), 'body', 'application/octet-stream'],
    [Readable.from(['a', 'b']), 'ab', 'text/plain; charset=utf-8'],
    [['a', 'b'], '["a","b"]', 'application/json'],
    [Object.assign(Readable.from([]), { toJSON: () => 1 }), '1', 'application/json'],
  ]) {
    source = given;
    connection.call(1, 'run');
    const result = await connection.next('result');
    assert.deepEqual([text(result.payload), result.contentType, result.error], [payload, contentType, undefined]);
  }
});

test('openings without an ID, idempotent calls and commands are collected, and tunnels are refused', async (t) => {
  let runs = 0;
  const { connection } = await attachDevice(t, { actions: { *run(_, { metadata }) { runs += 1; yield* [metadata, 2]; } } });
  assert.ok(connection.hello.streams);
  for (const [control, fields] of [['open'], [`open ${ID}`, { idempotent: true, requestId: 'r' }], [`open ${ID}`, { reportStart: true }]]) {
    connection.call(1, 'run', '', { metadata: { [KEY]: control }, ...fields });
    if (fields?.reportStart) await connection.next('started');
    const { payload, metadata } = await connection.next('result');
    assert.deepEqual([text(payload), metadata], ['{}\n2\n', {}]);
  }
  connection.call(1, 'run', '', { metadata: { [KEY]: `tunnel ${ID}` } });
  assert.deepEqual([(await connection.next('refused')).reason, runs], [RefusedReason.ACTION_UNKNOWN, 3]);
});

test('collecting stops the handler as soon as the payload limit is exceeded', async (t) => {
  const seen = { pieces: 0 };
  function* run(_, { signal }) {
    try {
      for (;;) yield ((seen.pieces += 1), new Uint8Array(1 << 20));
    } finally {
      seen.isAborted = signal.aborted;
    }
  }
  const { connection } = await attachDevice(t, { actions: { run } });
  connection.call(1, 'run');
  const { payloadBytes, error } = await connection.next('result');
  assert.deepEqual([payloadBytes, seen], [17 << 20, { pieces: 17, isAborted: true }]);
  assert.match(error.message, /exceeds the node's limit/);
});

test('a stream uses capacity until it is closed, and its requests use none', async (t) => {
  const { run, push, ended } = scripted();
  const { connection } = await attachDevice(t, { capacity: 1, actions: { run, '*': () => 'other' } });
  assert.equal(text((await open(connection)).payload), 'first');
  send(connection, `read ${ID} 0 0 9`);
  await roundTrip(connection);
  push('second');
  assert.equal(await nextReply(connection), 'data second');
  assert.equal(await ask(connection, `read ${ID} 1 1 9`, 'run', { remaining: { seconds: 0n, nanos: 20_000_000 } }), 'wait');
  assert.equal(await ask(connection, `read ${ID} 1 1 9`, 'another'), 'gone');
  assert.equal(await ask(connection, `keep ${ID}`), 'done');
  assert.match(await ask(connection, `write ${ID} 0`), /not a tunnel/);
  assert.match(await ask(connection, 'read'), /not a valid stream request/);
  send(connection, `write ${ID} 0`, 'run', { payloadBytes: 100_000 });
  await connection.next('refused');
  push(null);
  assert.equal(await ended.next('the end'), false);
  assert.equal(await ask(connection, `read ${ID} 1 1 9`), 'last');
  connection.call(2, 'other');
  assert.equal((await connection.next('refused')).reason, RefusedReason.BUSY);
  send(connection, `close ${ID}`);
  assert.deepEqual([await connection.next('streams'), await nextReply(connection)], [{ open: 0 }, 'done']);
  assert.equal(await ask(connection, `keep ${ID}`), 'gone');
  connection.call(2, 'other');
  assert.equal(text((await connection.next('result')).payload), '"other"');
});

test('the opening reply is limited and uncompressed, and its deadline ends with it', async (t) => {
  async function* run() {
    yield 'a'.repeat(8_193);
    // Longer than the deadline and its slack.
    await sleep(600);
    yield 'b';
  }
  const { connection } = await attachDevice(t, { actions: { run } });
  assert.equal((await open(connection, { acceptGzip: true, remaining: { seconds: 0n, nanos: 1_000_000 } })).payload.length, 8_192);
  assert.equal(await ask(connection, `read ${ID} 0 0 1`), 'data a');
  assert.match(await ask(connection, `read ${ID} 1 1 9`), /^(data|last) b$/);
});

test('a failure is an ordinary result before the first piece, and follows the output after it', async (t) => {
  let pieces = [new Map()];
  const errors = [];
  const { connection } = await attachDevice(t, { actions: { *run() { yield* pieces; } }, onError: (error) => errors.push(error) });
  connection.call(1, 'run', '', { metadata: { [KEY]: `open ${ID}` } });
  assert.match(await nextReply(connection), /a Map is not JSON-serializable/);
  pieces = ['a', 'b', NaN];
  await open(connection);
  assert.equal(await ask(connection, `read ${ID} 0 0 9`), 'data b');
  assert.match(await ask(connection, `read ${ID} 1 1 9`), /NaN is not JSON-serializable/);
  assert.equal(errors.length, 2);
});

test('a handler is paused while 4 MiB are unacknowledged', async (t) => {
  let pieces = 0;
  const { connection } = await attachDevice(t, { actions: { *run() { for (;;) yield ((pieces += 1), new Uint8Array(65_536)); } } });
  await open(connection);
  for (const [part, expected] of [[0, 65], [1, 65], [2, 66]]) {
    while (pieces < expected) await settled();
    await roundTrip(connection);
    assert.equal(pieces, expected);
    await ask(connection, `read ${ID} ${part} ${part} 65536`);
  }
});

test('a handler that never waits does not block the event loop', async (t) => {
  const { connection } = await attachDevice(t, { actions: { async *run() { for (;;) yield ''; } } });
  connection.call(1, 'run');
  await roundTrip(connection);
  connection.send({ slot: 1, cancel: { tag: 1 } });
  assert.equal((await connection.next('cancelled')).tag, 1);
});

test('close, Cancel and expiry abort the signal and run finally blocks', async (t) => {
  const { run, ended } = scripted();
  const { connection } = await attachDevice(t, { actions: { run } });
  const timers = t.mock.method(globalThis, 'setTimeout').mock;
  const expire = () => timers.calls.findLast(({ arguments: [callback, ms] }) => ms === 60_000 && /close/.test(callback)).arguments[0]();
  for (const stop of [
    async () => {
      send(connection, `read ${ID} 0 0 9`);
      assert.deepEqual([await ask(connection, `close ${ID}`), await nextReply(connection)], ['gone', 'done']);
    },
    () => connection.send({ slot: 1, cancel: { tag: 1 } }),
    () => connection.send({ slot: 1, cancel: { token: Buffer.from('t1') } }),
    expire,
  ]) {
    await open(connection);
    await stop();
    assert.deepEqual([await ended.next('the end'), await connection.next('streams')], [true, { open: 0 }]);
  }
});

test('closing a stream releases a source that is silent', async (t) => {
  const released = [];
  const nodeStream = new PassThrough().on('close', () => released.push('node'));
  nodeStream.write('a');
  const sources = [nodeStream, new ReadableStream({ start: (controller) => controller.enqueue('a'), cancel: () => void released.push('web') })];
  const { connection } = await attachDevice(t, { actions: { run: () => sources.shift() } });
  while (sources.length) {
    await open(connection);
    assert.equal(await ask(connection, `close ${ID}`), 'done');
    assert.deepEqual(await connection.next('streams'), { open: 0 });
  }
  assert.deepEqual(released, ['node', 'web']);
});

test('a Node.js stream that fails after its call was cancelled raises no unhandled error', async () => {
  const [source, cancellation] = [new PassThrough(), new Cancellation()];
  cancellation.abort();
  source.destroy(new Error('no such file'));
  await produce(source, () => assert.fail('nothing should be written'), cancellation, (callback) => callback());
  await settled();
  assert.equal(source.errored.message, 'no such file');
});

test('a stream survives a reconnect, and its requests are neither listed nor replayed', async (t) => {
  const { run, push } = scripted();
  const { connection, node } = await attachDevice(t, { actions: { run } });
  await open(connection);
  push('a');
  assert.equal(await ask(connection, `read ${ID} 0 0 9`), 'data a');
  connection.send({ slot: 1, cancel: { tag: send(connection, `read ${ID} 1 0 9`) } });
  await connection.next('cancelled');
  send(connection, `read ${ID} 1 0 1`);
  await roundTrip(connection);
  connection.cut();
  const second = await node.accept();
  push('bc');
  const { running, finished, gone } = await second.attach();
  assert.deepEqual([running, finished.map(text), gone, await second.next('streams')], [[], ['t1'], [], { open: 1 }]);
  assert.deepEqual([await ask(second, `read ${ID} 0 0 9`), await ask(second, `read ${ID} 1 1 9`)], ['data a', 'data bc']);
});

test('a stopping device serves its streams until they end or the grace period does', async (t) => {
  for (const grace of [600_000, 0]) {
    const { run, push, ended } = scripted();
    const { connection, device } = await attachDevice(t, { actions: { run } });
    await open(connection);
    const closed = device.close({ grace });
    if (grace) {
      push(null);
      assert.equal(await ask(connection, `read ${ID} 0 0 9`), 'last');
      send(connection, `close ${ID}`);
      assert.deepEqual([await connection.next('streams'), await nextReply(connection)], [{ open: 0 }, 'done']);
      await connection.next('detach');
    }
    await closed;
    assert.equal(await ended.next('the end'), !grace);
  }
});

test('close() waits for the finally block of a generator, but not indefinitely', async (t) => {
  for (const hangs of [false, true]) {
    let onState;
    const stopped = new Promise((resolve) => (onState = ({ name }) => name === 'stopped' && resolve()));
    let isCleanedUp = false;
    async function* run() {
      try {
        for (;;) yield new Uint8Array(65_536);
      } finally {
        await stopped;
        // Enough promise jobs for `close()` to resolve first if it does not wait. No timer can
        // fire between them.
        for (let job = 0; job < 100; job += 1) await undefined;
        if (hangs) await new Promise((resolve) => t.after(resolve));
        isCleanedUp = true;
      }
    }
    const { connection, device } = await attachDevice(t, { actions: { run }, onState });
    await open(connection);
    await device.close({ grace: 0 });
    assert.equal(isCleanedUp, !hangs);
  }
});

test('a generator can await close() and finish its stream', async (t) => {
  async function* run() {
    yield 'stopping';
    await device.close({ grace: 600_000 });
    yield 'bye';
  }
  const { connection, device } = await attachDevice(t, { actions: { run } });
  await open(connection);
  assert.match(await ask(connection, `read ${ID} 0 0 9`), /^(data|last) bye$/);
  send(connection, `close ${ID}`);
  await connection.closed.next('the close frame');
});

test('the buffer returns its input whatever the sizes of pieces and parts', () => {
  fc.assert(fc.property(fc.array(fc.oneof(fc.uint8Array({ maxLength: 40 }), fc.nat(40)), { maxLength: 60, size: 'max' }), (steps) => {
    const buffer = new StreamBuffer(16);
    const taken = [...steps, Infinity].map((step) => (typeof step === 'number' ? buffer.take(step) : buffer.push(step)));
    assert.deepEqual(Buffer.concat(taken.filter(Boolean)), Buffer.concat(steps.filter((step) => typeof step !== 'number')));
  }), { seed: 1 });
});
