// Tests multiplexed calls against a mock node, and the cases in which calls fall back to HTTP.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import test from 'node:test';
import { setImmediate as settled } from 'node:timers/promises';
import { promisify } from 'node:util';
import { gzipSync } from 'node:zlib';

import { Client } from 'rollcall-gateway';
import { WebSocket } from 'ws';

import { Client as AnyClient } from '../src/client/client.js';
import { REASONS } from '../src/client/failure_names.js';
import { webGunzip } from '../src/gzip.js';
import { STREAM_TICK } from '../src/limits.js';
import { clientPlatform } from '../src/node/client_platform.js';
import { millis } from '../src/wire/duration.js';
import { serve } from './http_node.js';
import { project } from './scripts.js';
import { replying, serveStreams } from './stream_node.js';

const ENCODING_KEY = 'rollcall-content-encoding';

/** Returns `stream` or `http`, depending on how a call reached the mock node. */
const route = async (client, value, options) => (await client.call('g', 'a', value, options)).value;
const times = (count, run) => Promise.all(Array.from({ length: count }, run));

async function until(condition) {
  while (!condition()) await settled();
}

/**
 * Freezes the clock and the client's timers, so that a slow machine cannot trigger a timeout.
 * Returns a function that advances both.
 */
function freezeClock(t) {
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  const timers = new Set();
  const [set, clear] = [setTimeout, clearTimeout];
  t.mock.method(globalThis, 'setTimeout', (callback, ms, ...rest) => {
    // `fetch` and the mock node need real timers, because their timers outlive a single test.
    if (!new Error().stack.includes('/src/client/')) return set(callback, ms, ...rest);
    const timer = { callback, at: now + ms, unref() {} };
    timers.add(timer);
    return timer;
  });
  t.mock.method(globalThis, 'clearTimeout', (timer) => timers.delete(timer) || clear(timer));
  return (ms) => {
    for (const end = now + ms; now < end; ) {
      now = Math.min(now + STREAM_TICK, end);
      for (const timer of [...timers]) if (timer.at <= now && timers.delete(timer)) timer.callback();
    }
  };
}

/** Starts a node and a client with one call in flight, and freezes the clock. */
async function startPendingCall(t, { node: nodeOptions, client: clientOptions, call: callOptions } = {}) {
  const node = await serveStreams(t, nodeOptions);
  const advance = freezeClock(t);
  const client = new Client(node.url, clientOptions);
  const call = client.call('g', 'a', undefined, callOptions);
  // Some tests leave the call pending.
  call.catch(() => {});
  const stream = await node.accept();
  return { node, advance, client, call, stream, frame: await stream.next() };
}

test('maps call options to the request and the response to the reply', async (t) => {
  const node = await serveStreams(t);
  freezeClock(t);
  const call = new Client(node.url, { token: async () => 'secret\n', namespace: 'blue' }).call('a/b', 'add up', { a: 1 }, {
    device: 'café', timeout: 5_250, idempotent: true, requestId: 'r', labels: { site: 'hz 1' }, affinityKey: 'k', connectWait: 200,
    metadata: { userId: 'ü' }, minIndex: '9007199254740993',
  });
  const stream = await node.accept();
  const { tag, call: { payload, timeout, connectWait, ...fields } } = await stream.next();
  assert.deepEqual(fields, {
    namespace: 'blue', group: 'a/b', action: 'add up', deviceId: 'café', contentType: 'application/json', metadata: { userId: 'ü' },
    labels: { site: 'hz 1' }, affinityKey: 'k', requestId: 'r', idempotent: true, minIndex: 2n ** 53n + 1n, acceptGzip: true,
  });
  assert.deepEqual([String(Buffer.from(payload)), millis(timeout), millis(connectWait), stream.headers.authorization], ['{"a":1}', 5_250, 200, 'Bearer secret']);
  const reply = { contentType: 'application/json', metadata: { traceId: '21°' }, deviceId: 'café', node: 'n1', requestId: 'r' };
  stream.send({ tag, response: { ...reply, payload: Buffer.from('{"sum":3}'), epoch: 4n, index: 7n, timings: { total: { nanos: 5 } } } });
  const answer = await call;
  assert.deepEqual(answer, { ...reply, value: { sum: 3 }, index: '7' });
  assert.equal(answer.metadata.traceid, '21°');
});

test('a failure on a stream has the same fields as one over HTTP', async (t) => {
  const { call, stream, frame: { tag } } = await startPendingCall(t);
  stream.send({ tag, failure: { code: 2, reason: 13, outcome: 3, message: 'broken', deviceId: 'd1', node: 'n2', retryAfter: { nanos: 250e6 } } });
  await assert.rejects(call, {
    name: 'CallError', message: 'DEVICE_ERROR: broken (EXECUTED)', reason: 'DEVICE_ERROR', outcome: 'EXECUTED', retryAfter: 250, deviceId: 'd1', node: 'n2', stage: undefined,
  });
});

test('the failure reason names match failure.proto', () => {
  const proto = readFileSync(new URL('proto/rollcall/v1/failure.proto', project), 'utf8');
  const declared = [...proto.matchAll(/^ {2}REASON_(\w+) = (\d+);/gm)].map(([, name, number]) => [Number(number), name]);
  assert.deepEqual([...REASONS.entries()].slice(1), declared.slice(1));
});

test('calls made in one event loop iteration are batched into size-limited messages, and results may arrive in any order', async (t) => {
  const { client, call, stream, frame } = await startPendingCall(t);
  const calls = times(50, (_, at) => route(client, new Uint8Array(1_000).fill(at)));
  const frames = await times(50, () => stream.next());
  assert.equal(stream.messages.length, 3);
  assert.ok(stream.messages.every(({ bytes }) => bytes <= 32 * 1024));
  stream.send(...frames.reverse().map(({ tag, call: { payload } }) => ({ tag, response: { payload: payload.subarray(0, 1) } })));
  assert.deepEqual((await calls).map(([at]) => at), [...Array(50).keys()]);
  stream.reply(frame);
  await call;
});

test('retries on a stream follow the same rules as over HTTP', async (t) => {
  for (const [failure, idempotent, attempts] of [
    [{ code: 14, reason: 19, outcome: 1 }, false, 4], [{ code: 8, reason: 7, outcome: 1 }, false, 1],
    [{ code: 10, reason: 12, outcome: 2 }, false, 1], [{ code: 10, reason: 12, outcome: 2 }, true, 4],
  ]) {
    let seen = 0;
    const node = await serveStreams(t, { onCall: (stream, { tag }) => ((seen += 1), stream.send({ tag, failure })) });
    const client = new Client(node.url);
    t.mock.method(performance, 'now', () => 0);
    await assert.rejects(client.call('g', 'a', 1, { idempotent }), { reason: REASONS[failure.reason] });
    assert.equal(seen, attempts);
  }
});

test('an aborted call is cancelled on the node, unless it was not written yet', async (t) => {
  const abort = new AbortController();
  const { client, call, stream, frame } = await startPendingCall(t, { call: { signal: abort.signal } });
  const unwritten = client.call('g', 'a', 1, { signal: abort.signal });
  abort.abort();
  await Promise.all([assert.rejects(call, { reason: 'CANCELLED', outcome: 'UNKNOWN' }), assert.rejects(unwritten, { reason: 'CANCELLED', outcome: 'NOT_EXECUTED' })]);
  assert.deepEqual(await stream.next(), { tag: frame.tag, call: undefined, cancel: {} });
  assert.equal(stream.frames.length, 0);
});

test('a call without a result fails shortly after its deadline', async (t) => {
  const { advance, call, stream } = await startPendingCall(t, { call: { timeout: 500 } });
  advance(1_500);
  await assert.rejects(call, { reason: 'DEADLINE', outcome: 'UNKNOWN' });
  assert.ok((await stream.next()).cancel);
});

for (const [name, end] of [
  ['a lost connection', (stream) => stream.tcp.destroy()],
  ['an expired token', (stream) => stream.end({ code: 'unauthenticated', reason: 'UNAUTHENTICATED', outcome: 'NOT_EXECUTED' })],
  ['a shutdown error without an outcome', (stream) => stream.end({ code: 'unavailable', reason: 'SHUTTING_DOWN' })],
  ['a malformed message', (stream) => stream.socket.send(Uint8Array.of(0x12, 9))],
]) {
  test(`after ${name}, pending calls have an UNKNOWN outcome and only idempotent ones are retried`, async (t) => {
    const { node, advance, client, call, stream } = await startPendingCall(t);
    const repeatable = route(client, 1, { idempotent: true });
    const first = await stream.next();
    advance(1_500);
    end(stream);
    await assert.rejects(call, { reason: '', outcome: 'UNKNOWN', message: /^no response from http:/ });
    advance(100);
    const next = await node.accept();
    const second = await next.next();
    next.reply(second);
    assert.deepEqual([await repeatable, second.call.requestId], ['stream', first.call.requestId]);
  });
}

test('calls refused by a draining node are resent on a new stream without counting as retries, while running calls finish', async (t) => {
  const { node, advance, client, call, stream, frame } = await startPendingCall(t);
  advance(1_500);
  // These are more calls than the retry budget allows, and a backoff would never end because the
  // timers are frozen.
  const calls = times(200, () => route(client));
  for (const refused of await times(200, () => stream.next())) stream.refuse(refused);
  const next = await node.accept();
  for (const resent of await times(200, () => next.next())) next.reply(resent);
  assert.deepEqual(new Set(await calls), new Set(['stream']));
  stream.reply(frame, 'finished');
  assert.equal((await call).value, 'finished');
  assert.equal(await stream.closed.next('the stream to close'), 1_000);
});

test('calls are resent after a shutdown error with the outcome NOT_EXECUTED', async (t) => {
  const { node, advance, call, stream } = await startPendingCall(t);
  advance(1_500);
  stream.end({ code: 'unavailable', reason: 'SHUTTING_DOWN', outcome: 'NOT_EXECUTED' });
  const next = await node.accept();
  next.reply(await next.next());
  assert.equal((await call).value, 'stream');
});

test('the client falls back to HTTP if a node refuses every call on a stream', async (t) => {
  const node = await serveStreams(t, { onCall: (stream, frame) => stream.refuse(frame) });
  freezeClock(t);
  const client = new Client(node.url);
  assert.deepEqual([await route(client), await route(client), node.streams.length], ['http', 'http', 1]);
});

test('calls to a node without stream support use HTTP, and the handshake is retried with backoff', async (t) => {
  const { url, handshakes } = await serve(t, (response) => response.writeHead(200, { 'rollcall-request-id': 'r' }).end());
  const advance = freezeClock(t);
  let opened = 0;
  let failed = 0;
  const openSocket = (...options) => {
    opened += 1;
    const socket = clientPlatform.openSocket(...options);
    const close = socket.close.bind(socket);
    return Object.assign(socket, { close: () => ((failed += 1), close()) });
  };
  const client = new AnyClient(url, {}, { ...clientPlatform, openSocket });
  const seen = [];
  for (const ms of [0, 0, 1_250, 1_250, 1_250]) {
    advance(ms);
    await times(3, () => client.call('g', 'a'));
    await until(() => failed === opened);
    seen.push(handshakes.length);
  }
  assert.deepEqual(seen, [1, 1, 2, 2, 3]);
});

test('a WebSocket handshake that gets no response delays only the first calls, and only for part of their timeout', async (t) => {
  const node = await serveStreams(t, { ignoresHandshake: true });
  const advance = freezeClock(t);
  const client = new Client(node.url);
  const [short, long] = [route(client, 1, { timeout: 1_000 }), route(client)];
  await until(() => node.upgrades.length);
  advance(250);
  assert.equal(await short, 'http');
  advance(750);
  assert.deepEqual([await long, await route(client)], ['http', 'http']);
  advance(10_000);
  assert.equal(await route(client), 'http');
});

test('a call fails over to another node if the WebSocket handshake gets no response', async (t) => {
  const [working, silent] = [await serveStreams(t, replying), await serveStreams(t, { ignoresHandshake: true })];
  const advance = freezeClock(t);
  const client = new Client([working.url, silent.url]);
  const calls = [route(client), route(client)];
  await Promise.race(calls);
  advance(1_000);
  assert.deepEqual([await Promise.all(calls), silent.requests.length], [['stream', 'stream'], 0]);
});

test('no WebSocket is opened with multiplex: false, or by default with a custom fetch', async (t) => {
  const node = await serveStreams(t, replying);
  freezeClock(t);
  const routes = [];
  for (const options of [{ multiplex: false }, { fetch }, { fetch, multiplex: true }]) routes.push(await route(new Client(node.url, options)));
  assert.deepEqual([routes, node.upgrades.length], [['http', 'http', 'stream'], 1]);
  for (const name of ['multiplex', 'compression']) assert.throws(() => new Client(node.url, { [name]: 'no' }), /must be true or false/);
});

test('oversized calls and calls with an invalid minIndex fall back to HTTP', async (t) => {
  const [usual, small] = [await serveStreams(t, replying), await serveStreams(t, { ...replying, messageBytes: 2_000 })];
  freezeClock(t);
  const routes = (node, sizes) => Promise.all(sizes.map((size) => route(new Client(node.url), new Uint8Array(size))));
  assert.deepEqual(await routes(usual, [1_000_000, 1_100_000]), ['stream', 'http']);
  assert.deepEqual(await routes(small, [1_000, 2_000]), ['stream', 'http']);
  assert.equal(await route(new Client(small.url), 1, { metadata: { a: 'é'.repeat(1_000) } }), 'http');
  assert.equal(await route(new Client(usual.url), 1, { minIndex: '-1' }), 'http');
});

test('calls that exceed the memory limit of a stream fall back to HTTP', async (t) => {
  const { client, stream } = await startPendingCall(t, { node: { messageBytes: 10_000 } });
  const calls = Array.from({ length: 5 }, () => route(client, new Uint8Array(9_000)));
  assert.equal(await calls[4], 'http');
  for (const frame of await times(4, () => stream.next())) stream.reply(frame);
  assert.deepEqual(new Set(await Promise.all(calls.slice(0, 4))), new Set(['stream']));
  assert.ok(stream.messages.every(({ bytes }) => bytes <= 10_000));
});

test('a new stream is opened when the current one reaches its limit on calls in flight', async (t) => {
  const { node, client, stream } = await startPendingCall(t);
  for (let calls = 1; calls < 10_000; calls += 1) client.call('g', 'a').catch(() => {});
  const beyond = route(client);
  const next = await node.accept();
  next.reply(await next.next());
  assert.equal(await beyond, 'stream');
  await until(() => stream.frames.length === 9_999);
});

test('a new token opens a new stream, and the old one finishes its calls', async (t) => {
  let token = 'one';
  const { node, advance, client, call, stream, frame } = await startPendingCall(t, { client: { token: () => token } });
  token = 'two';
  assert.equal(await route(client), 'http', 'a token that changes constantly should not cause a handshake per call');
  advance(1_000);
  const later = route(client);
  const next = await node.accept();
  next.reply(await next.next());
  stream.reply(frame);
  await Promise.all([call, later, stream.closed.next('the stream to close')]);
  assert.deepEqual([stream.headers.authorization, next.headers.authorization], ['Bearer one', 'Bearer two']);
});

test('a call that could outlive its token falls back to HTTP', async (t) => {
  const node = await serveStreams(t, replying);
  freezeClock(t);
  const claims = Buffer.from(JSON.stringify({ sub: 'ü>>>???', exp: Date.now() / 1_000 + 600 })).toString('base64url');
  const client = new Client(node.url, { token: `header.${claims}.signature` });
  assert.deepEqual([await route(client), await route(client, 1, { timeout: 600_000 })], ['stream', 'http']);
});

test('an unresponsive stream is pinged and then gets no new calls, but its pending calls can still complete', async (t) => {
  const { node, advance, client, call, stream, frame } = await startPendingCall(t);
  advance(2_500);
  assert.equal(await stream.texts.next('a ping'), '{"ping":{}}');
  advance(3_000);
  const later = route(client);
  const next = await node.accept();
  next.reply(await next.next());
  stream.reply(frame, 'late');
  assert.deepEqual([await later, (await call).value], ['stream', 'late']);
});

/**
 * Like `startPendingCall`. `deliver` writes raw bytes to the stream, and waits until the client has
 * read them.
 */
async function startRawStream(t) {
  const node = await serveStreams(t);
  const advance = freezeClock(t);
  let socket;
  const client = new AnyClient(node.url, {}, { ...clientPlatform, openSocket: (...options) => (socket = clientPlatform.openSocket(...options)) });
  client.call('g', 'a').catch(() => {});
  const stream = await node.accept();
  await stream.next();
  const deliver = async (...bytes) => {
    const total = socket.bytesReceived + bytes.length;
    stream.tcp.write(Uint8Array.from(bytes));
    await until(() => socket.bytesReceived >= total);
  };
  return { node, advance, client, stream, deliver };
}

/** Like `route`, for a node whose test reads the calls. */
async function routeOn(stream, client) {
  const call = route(client);
  const { length } = stream.messages;
  let isSettled = false;
  call.then(() => (isSettled = true), () => (isSettled = true));
  await until(() => isSettled || stream.messages.length > length);
  return isSettled ? call : 'stream';
}

test('a stream that is slowly receiving a message is not treated as unresponsive', async (t) => {
  const { node, advance, client, stream, deliver } = await startRawStream(t);
  for (const byte of [0x81, 6, 0, 0, 0, 0, 0, 0]) {
    await deliver(byte);
    advance(1_000);
  }
  client.call('g', 'a').catch(() => {});
  await stream.next();
  assert.deepEqual([node.streams.length, stream.texts.length], [1, 0]);
});

for (const [name, start, middle, end] of [
  ['a frame header', [0x81], [126], [0, 1, 32]],
  ['a payload', [0x81, 3, 32], [32], [32]],
  ['a fragmented message', [0x01, 1, 32], [0x8a, 0], [0x80, 1, 32]],
]) {
  test(`new calls use HTTP while ${name} arrives slowly`, async (t) => {
    const { advance, client, stream, deliver } = await startRawStream(t);
    const routes = [];
    // The third step completes one message and starts the next, which restarts the timing.
    for (const [bytes, ms] of [[start, 60], [middle, 60], [[...end, ...start], 60], [middle, 60], [end, 500]]) {
      await deliver(...bytes);
      advance(ms);
      routes.push(await routeOn(stream, client));
    }
    assert.deepEqual(routes, ['stream', 'http', 'stream', 'http', 'stream']);
  });
}

test('with a standard WebSocket, new calls use HTTP while a ping gets no response', async (t) => {
  const node = await serveStreams(t);
  const advance = freezeClock(t);
  const client = new AnyClient(node.url, {}, { ...clientPlatform, openSocket: (url, protocol) => new WebSocket(url, protocol) });
  const call = route(client);
  const stream = await node.accept();
  const frame = await stream.next();
  advance(2_000);
  await stream.texts.next('a ping');
  const routes = [await routeOn(stream, client)];
  advance(STREAM_TICK);
  routes.push(await routeOn(stream, client));
  stream.reply(frame);
  await call;
  routes.push(await routeOn(stream, client));
  assert.deepEqual(routes, ['stream', 'http', 'stream']);
});

test('an idle stream is closed', async (t) => {
  const { advance, call, stream, frame } = await startPendingCall(t);
  stream.reply(frame);
  await call;
  advance(3_000);
  assert.equal(await stream.closed.next('the stream to close'), 1_000);
});

test('close() lets calls finish and closes the stream', async (t) => {
  const { client, call, stream, frame } = await startPendingCall(t);
  const closed = client.close();
  assert.equal(await Promise.race([closed, settled('open')]), 'open');
  stream.reply(frame);
  await Promise.all([call, closed]);
  assert.equal(await stream.closed.next('the stream to close'), 1_000);
});

test('a stream keeps a process alive only while it has calls', async (t) => {
  const node = await serveStreams(t, { onCall: (stream, frame) => setTimeout(() => stream.reply(frame), 300) });
  // If the socket or a timer kept the process alive, the stream would first be closed as idle.
  const program = `
    import { Client } from 'rollcall-gateway';
    const client = new Client('${node.url}');
    while ((await client.call('g', 'a')).value !== 'stream');
    console.log('replied');`;
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', program], { cwd: new URL('..', import.meta.url) });
  assert.deepEqual([stdout, await node.streams.at(-1).closed.next('the stream to close')], ['replied\n', 1_006]);
});

for (const [name, gunzip] of [['zlib', clientPlatform.gunzip], ['DecompressionStream', webGunzip()]]) {
  test(`${name} decompresses replies, and a corrupt or oversized one fails only its call`, async (t) => {
    const onCall = (stream, { tag, call: { payload } }) => stream.send({ tag, response: { payload, contentType: 'text/plain', metadata: { [ENCODING_KEY]: 'gzip', a: 'b' } } });
    const node = await serveStreams(t, { onCall, messageBytes: 500_000 });
    t.mock.method(performance, 'now', () => 0);
    const client = new AnyClient(node.url, {}, { ...clientPlatform, gunzip });
    const beyondTrailer = Buffer.concat([gzipSync(Buffer.alloc(9_000)), gzipSync('small')]);
    for (const bad of [beyondTrailer, Buffer.from('not gzip'), gzipSync('cut short').subarray(0, -4), gzipSync(Buffer.alloc(600_000)), gzipSync(Buffer.alloc(9_000_000))]) {
      await assert.rejects(client.call('g', 'a', bad), { outcome: 'EXECUTED', message: /failed to decompress the reply/ });
    }
    for (const text of ['short', [...Array(50_000).keys()].join()]) {
      const { value, metadata } = await client.call('g', 'a', gzipSync(text));
      assert.deepEqual([value, metadata], [text, { a: 'b' }]);
    }
  });
}

test('with compression: false, calls on a stream do not request gzip', async (t) => {
  const { frame } = await startPendingCall(t, { client: { compression: false } });
  assert.equal(frame.call.acceptGzip, false);
});

test('replies over HTTP are compressed unless compression is false', async (t) => {
  const { url, requests } = await serve(t, (response, { bytes }) => {
    response.writeHead(200, { 'rollcall-request-id': 'r', 'content-type': 'text/plain', 'content-encoding': 'gzip' }).end(bytes);
  });
  const client = new Client(url, { multiplex: false });
  const { value, metadata } = await client.call('g', 'a', gzipSync('text'));
  assert.deepEqual([value, metadata], ['text', {}]);
  await assert.rejects(client.call('g', 'a', Buffer.from('not gzip')), { outcome: 'EXECUTED' });
  await new Client(url, { multiplex: false, compression: false }).call('g', 'a', gzipSync(''));
  assert.match(requests[0].headers['accept-encoding'], /gzip/);
  assert.equal(requests.at(-1).headers['accept-encoding'], 'identity');
});

test('a truncated gzip reply over HTTP fails with REPLY_LOST', async (t) => {
  const { url } = await serve(t, (response, { bytes }) => response.writeHead(200, {
    'rollcall-request-id': 'r', 'rollcall-device-id': 'd1', 'content-type': 'text/plain', 'content-encoding': 'gzip',
    'rollcall-uncompressed-bytes': bytes.readUInt32LE(bytes.length - 4),
  }).end(bytes));
  const client = new Client(url, { multiplex: false });
  const text = `é${[...Array(30_000).keys()]}`;
  for (const whole of ['', text]) assert.equal(await route(client, gzipSync(whole)), whole);
  for (const missing of [1, 8, 30_000]) {
    await assert.rejects(route(client, gzipSync(text).subarray(0, -missing)), { reason: 'REPLY_LOST', outcome: 'EXECUTED', deviceId: 'd1' });
  }
});

for (const [when, isPending, ticks] of [['right after a call', false, 0], ['and its timer has run', false, 1], ['during a call', true, 0]]) {
  test(`a stream is replaced if the process was frozen ${when}`, async (t) => {
    const { node, advance, client, call, stream, frame } = await startPendingCall(t);
    if (!isPending) await (stream.reply(frame), call);
    // Only the wall clock advances while a machine is suspended.
    const wallClock = Date.now;
    t.mock.method(Date, 'now', () => wallClock() + 3_600_000);
    advance(ticks * STREAM_TICK);
    const thawed = route(client);
    const fresh = await node.accept();
    fresh.reply(await fresh.next());
    assert.equal(await thawed, 'stream');
    if (isPending) await (stream.reply(frame), call);
  });
}
