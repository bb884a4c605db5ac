// Tests the WebSockets on which a browser sends the requests that must not be repeated.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { gzipSync } from 'node:zlib';

import { Client } from '../src/client/client.js';
import { REQUEST_SOCKETS } from '../src/limits.js';
import { clientPlatform } from '../src/node/client_platform.js';
import { serve } from './http_node.js';
import { byHttp, serveSockets } from './request_node.js';

const browserClient = (url, options) => new Client(url, { multiplex: false, ...options }, { ...clientPlatform, resendsRequests: true });
const call = async (client, options, value) => (await client.call('g', 'a', value, options)).value;

test('calls reuse a socket unless they are idempotent or have another token', async (t) => {
  const node = await serveSockets(t);
  let token = 'first';
  const client = browserClient(node.url, { token: () => token });
  for (token of ['first', 'first', 'second']) {
    const value = call(client, {}, new Uint8Array(200_000));
    const request = await node.requests.next('a request');
    assert.deepEqual([request.bytes, request.headers.authorization], [200_000, undefined]);
    request.reply(gzipSync('socket'), { 'content-encoding': 'gzip' });
    assert.equal(await value, 'socket');
  }
  assert.deepEqual(node.handshakes.map(({ authorization }) => authorization), ['Bearer first', 'Bearer second']);
  assert.equal(await call(client, { idempotent: true }), 'http');
});

test('a broken socket gives an unknown outcome to each kind of request', async (t) => {
  const node = await serveSockets(t);
  const client = browserClient(node.url);
  for (const send of [() => call(client), () => client.broadcast('g', 'a'), () => client.rollouts.resume('r')]) {
    const rejected = assert.rejects(send(), { outcome: 'UNKNOWN' });
    (await node.requests.next('a request')).socket.terminate();
    await rejected;
  }
  assert.equal(node.handshakes.length, 3);
});

test('calls beyond the limit wait for a socket, and are not executed if they give up', async (t) => {
  const node = await serveSockets(t);
  const client = browserClient(node.url);
  const values = Array.from({ length: REQUEST_SOCKETS + 1 }, () => call(client));
  const running = [];
  while (running.length < REQUEST_SOCKETS) running.push(await node.requests.next('a request'));
  await assert.rejects(call(client, { timeout: 50 }), { reason: 'DEADLINE', outcome: 'NOT_EXECUTED' });
  for (const request of running) request.reply('socket');
  (await node.requests.next('the waiting request')).reply('socket');
  assert.deepEqual(new Set(await Promise.all(values)), new Set(['socket']));
  assert.equal(node.handshakes.length, REQUEST_SOCKETS);
});

test('if a proxy refuses WebSockets, a call fails over, and uses HTTP only with a custom fetch', async (t) => {
  const { url, requests } = await serve(t, byHttp);
  await assert.rejects(call(browserClient(url)), { outcome: 'NOT_EXECUTED', message: /cannot open a WebSocket/ });
  const node = await serveSockets(t);
  const client = browserClient([url, node.url]);
  const values = [call(client), call(client)];
  for (let left = values.length; left > 0; left -= 1) (await node.requests.next('a request')).reply('socket');
  assert.deepEqual([await Promise.all(values), requests], [['socket', 'socket'], []]);
  assert.equal(await call(browserClient(url, { fetch })), 'http');
});

test('a call of more than five minutes avoids the timeout of fetch in Node.js', async (t) => {
  const { url } = await serve(t, byHttp);
  let uses = 0;
  const endlessFetch = (...request) => ((uses += 1), clientPlatform.endlessFetch(...request));
  const client = new Client(url, { multiplex: false }, { ...clientPlatform, endlessFetch });
  assert.deepEqual([await call(client), uses], ['http', 0]);
  assert.deepEqual([await call(client, { timeout: 1_200_000 }), uses], ['http', 1]);
});
