// Tests the unbundled package in a real browser.
import assert from 'node:assert/strict';
import test from 'node:test';
import { gunzipSync, gzipSync } from 'node:zlib';

import { MockNode } from './mock_node.js';
import { open, skip } from './page.js';
import { serveSockets } from './request_node.js';
import { serveStreams } from './stream_node.js';

test('a browser device serves calls and reconnects', { skip }, async (t) => {
  const node = await MockNode.start(t);
  await open(t, `new Device('${node.url}', {
    id: 'tab-1', group: 'pages', token: 'secret', actions: { title: () => document.title, reverse: (bytes) => bytes.reverse() },
  });`);
  const connection = await node.accept();
  assert.equal(connection.headers['sec-websocket-protocol'], 'rollcall.device.v1, rollcall.bearer.c2VjcmV0');
  assert.equal((await connection.attach()).deviceId, 'tab-1');
  connection.call(1, 'title');
  assert.equal(Buffer.from((await connection.next('result')).payload).toString(), '"A page"');
  connection.call(2, 'reverse', 'abc');
  assert.equal(Buffer.from((await connection.next('result')).payload).toString(), 'cba');
  // The device reconnects after the connection drops without a close frame.
  connection.cut();
  assert.deepEqual((await (await node.accept()).attach()).finished.length, 2);
});

test('a browser device streams a ReadableStream, and cancels it when the stream is closed', { skip }, async (t) => {
  const node = await MockNode.start(t);
  const next = await open(t, `
    delete ReadableStream.prototype[Symbol.asyncIterator];
    const start = (controller) => ['a', 'b'].forEach((piece) => controller.enqueue(piece));
    new Device('${node.url}', { id: 'tab-1', group: 'pages', actions: { tail: () => new ReadableStream({ start, cancel: () => report('cancelled') }) } });`);
  const connection = await node.accept();
  await connection.attach();
  const id = '1'.repeat(32);
  const request = (tag, control) => connection.call(tag, 'rollcall.stream', '', { metadata: { 'rollcall-stream': control, 'rollcall-stream-action': 'tail' } });
  connection.call(1, 'tail', '', { metadata: { 'rollcall-stream': `open ${id}` } });
  await connection.next('streams');
  assert.equal(Buffer.from((await connection.next('result')).payload).toString(), 'a');
  request(2, `read ${id} 0 0 9`);
  assert.equal(Buffer.from((await connection.next('result')).payload).toString(), 'b');
  request(3, `close ${id}`);
  assert.equal(await next(), 'cancelled');
});

test('a connection blocked by Content-Security-Policy reports the likely causes', { skip }, async (t) => {
  const node = await MockNode.start(t);
  const script = `new Device('${node.url}', { id: 'tab-1', group: 'pages', actions: {}, onState: report });`;
  const next = await open(t, script, { policy: "connect-src 'self'" });
  const { name, why } = await next();
  assert.equal(name, 'waiting');
  assert.match(why, /cannot connect to ws:.*the page's Content-Security-Policy does not allow the address/);
});

test('calls and subscriptions work without the APIs that the oldest supported browsers lack', { skip }, async (t) => {
  const next = await open(t, `
    const client = new Client(location.origin, { token: async () => 'secret' });
    const abort = new AbortController();
    const seen = [typeof URL.canParse];
    try {
      const { value, metadata } = await client.call('g', 'echo', [1], { idempotent: true, metadata: { userId: 7 }, signal: abort.signal });
      seen.push(value, metadata);
      for await (const { topic } of client.events({ signal: abort.signal })) (seen.push(topic), abort.abort());
    } catch (error) {
      report([...seen, error.reason ?? String(error)]);
    }`);
  assert.deepEqual(await next(), ['undefined', [1], { userId: '7' }, 'tick', 'CANCELLED']);
});

test('a browser client multiplexes calls, and asks for gzip only if it can decompress', { skip }, async (t) => {
  const onCall = (stream, { tag, call: { payload, acceptGzip } }) => stream.send({
    tag,
    response: { contentType: 'application/json', ...(acceptGzip ? { payload: gzipSync(payload), metadata: { 'rollcall-content-encoding': 'gzip' } } : { payload, node: 'plain' }) },
  });
  const node = await serveStreams(t, { onCall });
  const next = await open(t, `
    const echo = async () => {
      const client = new Client('${node.url}', { token: 'secret' });
      // The mock node allows no cross-origin HTTP, so this fails until the handshake has finished.
      while (!(await client.call('g', 'echo', 0).catch(() => false)));
      const answers = await Promise.all(Array.from({ length: 50 }, (_, at) => client.call('g', 'echo', at)));
      return [answers.every(({ value }, at) => value === at), answers[0].metadata, answers[0].node];
    };
    const modern = await echo();
    delete globalThis.DecompressionStream;
    report([modern, await echo()]);`);
  assert.deepEqual(await next(), [[true, {}, ''], [true, {}, 'plain']]);
  const { headers, messages } = node.streams.at(-1);
  assert.equal(headers['sec-websocket-protocol'], 'rollcall.invoke.v1, rollcall.bearer.c2VjcmV0');
  assert.deepEqual(messages.map(({ frames }) => frames), [1, 50]);
});

test('a browser device compresses replies, and sends a Pong before running a blocking handler', { skip }, async (t) => {
  const node = await MockNode.start(t);
  // The handler `block` never returns.
  await open(t, `new Device('${node.url}', { id: 'tab-1', group: 'pages', actions: { large: () => 'a'.repeat(1e6), block() { for (;;); } } });`);
  const connection = await node.accept();
  await connection.attach({ welcome: { chunkBytes: 65_536 } });
  connection.call(1, 'large', '', { acceptGzip: true });
  const { payload, metadata } = await connection.next('result');
  assert.deepEqual([gunzipSync(payload).length, metadata, connection.unsolicitedPongs], [1_000_002, { 'rollcall-content-encoding': 'gzip' }, 1]);
  connection.call(2, 'block');
  while (connection.unsolicitedPongs < 2) await new Promise((resolve) => setTimeout(resolve, 10));
});

test('a large call whose connection breaks is not resent by the browser', { skip }, async (t) => {
  const node = await serveSockets(t);
  const next = await open(t, `
    const client = new Client('${node.url}');
    const call = () => client.call('g', 'a', new Uint8Array(2_000_000)).then(() => 'success', (error) => error.outcome);
    report([await call(), await call()]);`);
  (await node.requests.next('the first call')).reply('done');
  (await node.requests.next('the second call')).socket.terminate();
  assert.deepEqual([await next(), node.handshakes.length], [['success', 'UNKNOWN'], 1]);
});
