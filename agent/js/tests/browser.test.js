// Tests the unbundled package in a real browser.
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'node:test';
import { gunzipSync, gzipSync } from 'node:zlib';

import { MEMBERS } from '../checks/browser_support.js';
import { MockNode } from './mock_node.js';
import { serveStreams } from './stream_node.js';

const chromium = ['chromium', 'chromium-browser', 'google-chrome'].find((name) => !spawnSync(name, ['--version']).error);
const skip = !chromium && 'NOT RUN: there is no Chromium';

/** Removes the APIs that the oldest supported browsers lack. */
const downgrade = `for (const { owner, member } of ${JSON.stringify(MEMBERS.filter(({ isSupported }) => !isSupported))}) {
  for (const object of [globalThis[owner], globalThis[owner]?.prototype]) if (object) Reflect.deleteProperty(object, member);
}`;

/** Opens a page that runs `script`. Returns a function that waits for the page's next report. */
async function open(t, script, policy) {
  const reports = [];
  let wake = () => {};
  const server = createServer(async (request, response) => {
    if (request.url.endsWith('/SubscribeEvents')) return response.write('{}\n{"event":{"topic":"tick"}}\n');
    if (request.url.startsWith('/v1/groups/')) {
      const { 'content-type': type, 'rollcall-metadata': metadata } = request.headers;
      return request.pipe(response.writeHead(200, { 'rollcall-request-id': 'r', 'content-type': type, 'rollcall-metadata': metadata }));
    }
    if (request.method === 'POST') {
      reports.push(JSON.parse(Buffer.concat(await request.toArray())));
      wake();
      return response.end();
    }
    if (request.url === '/favicon.ico' || request.url === '/v1/calls') return response.writeHead(404).end();
    if (request.url !== '/') {
      response.writeHead(200, { 'content-type': 'text/javascript' });
      return response.end(readFileSync(new URL(`..${request.url}`, import.meta.url)));
    }
    response.writeHead(200, { 'content-type': 'text/html', ...(policy && { 'content-security-policy': policy }) });
    return response.end(`<!doctype html><title>A page</title><script>${downgrade}</script><script type="module">
      import { Client, Device } from '/index.js';
      const report = (value) => fetch('/', { method: 'POST', body: JSON.stringify(value) });
      ${script}
    </script>`);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const profileDir = mkdtempSync(join(tmpdir(), 'rollcall-page-'));
  const browser = spawn(chromium, ['--headless=new', '--no-sandbox', '--disable-gpu', `--user-data-dir=${profileDir}`, `http://127.0.0.1:${server.address().port}/`], { stdio: 'ignore', detached: true });
  t.after(async () => {
    // Kill the whole process group, or the browser's children keep writing to the directory while
    // it is being removed.
    process.kill(-browser.pid, 'SIGKILL');
    await once(browser, 'close');
    server.closeAllConnections();
    server.close();
    rmSync(profileDir, { recursive: true, force: true, maxRetries: 20 });
  });
  return async () => {
    while (!reports.length) await new Promise((resolve) => (wake = resolve));
    return reports.shift();
  };
}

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

test('a connection blocked by Content-Security-Policy reports the likely causes', { skip }, async (t) => {
  const node = await MockNode.start(t);
  const script = `new Device('${node.url}', { id: 'tab-1', group: 'pages', actions: {}, onState: report });`;
  const next = await open(t, script, "connect-src 'self'");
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
