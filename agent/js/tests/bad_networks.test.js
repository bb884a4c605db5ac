// Tests connecting over slow networks, and calls after a pause of the event loop.
import assert from 'node:assert/strict';
import dns from 'node:dns';
import { once } from 'node:events';
import { createServer } from 'node:net';
import test from 'node:test';
import { setImmediate as settled } from 'node:timers/promises';
import { promisify } from 'node:util';

import { Client, Device } from 'rollcall-gateway';

import { fromTransportError } from '../src/client/call_error.js';
import { ADDRESS_DELAY, DIAL_TIMEOUT, LOOP_PAUSE } from '../src/limits.js';
import { connect } from '../src/node/address_race.js';
import { lookup as orderedLookup } from '../src/node/host_addresses.js';
import { serve } from './http_node.js';
import { Inbox } from './mock_node.js';
import { replying, serveStreams } from './stream_node.js';

const blockLoop = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5 * LOOP_PAUSE);

test('a dial that times out names its step, and the next one gets more time', async (t) => {
  const [accepted, states] = [new Inbox(), []];
  const hung = createServer((socket) => socket.on('error', () => {}).once('data', () => accepted.push(socket))).listen(0, '127.0.0.1');
  await once(hung, 'listening');
  const timers = t.mock.method(globalThis, 'setTimeout');
  const dialTimer = (delay) => timers.mock.calls.find((call) => call.arguments[1] === delay)?.arguments[0];
  const device = new Device(`wss://127.0.0.1:${hung.address().port}`, { id: 'd1', group: 'g', actions: {}, onState: (state) => states.push(state) });
  t.after(() => device.close({ grace: 0 }).then(() => hung.close()));
  await accepted.next('a TLS handshake');
  dialTimer(DIAL_TIMEOUT)();
  await settled();
  assert.match(states[0].why, /the TLS handshake timed out/);
  await accepted.next('another TLS handshake');
  assert.ok(dialTimer(2 * DIAL_TIMEOUT));
});

test('a call avoids a stream that closed while the event loop was blocked', async (t) => {
  const node = await serveStreams(t, replying);
  const client = new Client(node.url);
  t.after(() => client.close());
  while ((await client.call('g', 'a')).value !== 'stream');
  node.streams[0].tcp.destroy();
  blockLoop();
  assert.match((await client.call('g', 'a')).value, /^(stream|http)$/);
});

test('a call avoids an HTTP connection that closed while the event loop was blocked', async (t) => {
  const node = await serve(t, (response) => response.writeHead(200, { 'rollcall-request-id': 'r' }).end());
  const client = new Client(node.url, { multiplex: false });
  for (let call = 0; call < 4; call += 1) {
    await client.call('g', 'a');
    await settled();
    node.server.closeAllConnections();
    blockLoop();
  }
  assert.equal(node.requests.length, 4);
});

test('a call whose addresses all timed out was not executed', () => {
  const timedOut = Object.assign(new Error('connect ETIMEDOUT'), { code: 'ETIMEDOUT', syscall: 'connect' });
  const outcome = (cause) => fromTransportError('http://n1', new TypeError('fetch failed', { cause })).outcome;
  assert.equal(outcome(new AggregateError([timedOut, timedOut])), 'NOT_EXECUTED');
  assert.equal(outcome({ code: 'ETIMEDOUT', syscall: 'read' }), 'UNKNOWN');
});

test('a device avoids an address whose handshake has stalled', async (t) => {
  const accepted = new Inbox();
  const listen = async (port, address) => {
    const server = createServer((socket) => socket.on('error', () => {}).once('data', () => accepted.push(address))).listen(port, address);
    t.after(() => server.close());
    await once(server, 'listening');
    return server.address().port;
  };
  const port = await listen(await listen(0, '127.0.0.2'), '127.0.0.3');
  t.mock.method(dns, 'lookup', (host, options, done) => setTimeout(done, 0, null, ['127.0.0.2', '127.0.0.3'].map((address) => ({ address, family: 4 }))));
  const timers = t.mock.method(globalThis, 'setTimeout');
  const device = new Device(`ws://node.invalid:${port}`, { id: 'd1', group: 'g', actions: {} });
  t.after(() => device.close({ grace: 0 }));
  assert.equal(await accepted.next('a handshake'), '127.0.0.2');
  timers.mock.calls.find((call) => call.arguments[1] === DIAL_TIMEOUT).arguments[0]();
  assert.equal(await accepted.next('another handshake'), '127.0.0.3');
});

/** Resolves every name to `addresses`. */
function resolveTo(t, addresses) {
  t.mock.method(dns, 'lookup', (host, options, done) => setTimeout(done, 0, null, addresses.map((address) => ({ address, family: 4 }))));
}

/** Accepts connections like a frozen node, and returns them once they have sent something. */
async function frozenNode(t, address, port = 0) {
  const sockets = new Inbox();
  const server = createServer((socket) => {
    t.after(() => socket.destroy());
    socket.on('error', () => {}).once('data', () => sockets.push(socket));
  }).listen(port, address);
  t.after(() => server.close());
  await once(server, 'listening');
  return { sockets, port: server.address().port };
}

test('a client tries the next address beside a TLS handshake that is slow', async (t) => {
  const first = await frozenNode(t, '127.0.0.4');
  const second = await frozenNode(t, '127.0.0.5', first.port);
  resolveTo(t, ['127.0.0.4', '127.0.0.5']);
  const call = new Client(`https://node.invalid:${first.port}`, { multiplex: false }).call('g', 'a');
  const sockets = [await first.sockets.next('a handshake'), await second.sockets.next('another handshake')];
  assert.ok(!sockets[0].readableEnded);
  for (const socket of sockets) socket.destroy();
  await assert.rejects(call, /no response from/);
});

test('a client without TLS avoids an address that never responded', async (t) => {
  const { server } = await serve(t, (response) => response.writeHead(200, { 'rollcall-request-id': 'r' }).end());
  const { port, sockets } = await frozenNode(t, '127.0.0.6', server.address().port);
  resolveTo(t, ['127.0.0.6', '127.0.0.1']);
  const schedule = setTimeout;
  t.mock.method(globalThis, 'setTimeout', (callback, ms, ...values) => schedule(callback, ms === ADDRESS_DELAY ? DIAL_TIMEOUT : ms, ...values));
  const client = new Client(`http://node.invalid:${port}`, { multiplex: false });
  const abort = new AbortController();
  const call = client.call('g', 'a', undefined, { signal: abort.signal });
  const socket = await sockets.next('a request');
  abort.abort();
  await Promise.all([assert.rejects(call), once(socket, 'close')]);
  await client.call('g', 'a');
});

test('a connection that closes unused does not demote its address', async (t) => {
  const { port } = await frozenNode(t, '127.0.0.8');
  resolveTo(t, ['127.0.0.8']);
  const socket = await promisify(connect)({ hostname: 'node.invalid', protocol: 'http:', port });
  await once(socket.destroy(), 'close');
  dns.lookup.mock.restore();
  resolveTo(t, ['127.0.0.8', '127.0.0.9']);
  const [first] = await promisify(orderedLookup)('node.invalid', { all: true });
  assert.equal(first.address, '127.0.0.8');
});

test('a client keeps the agent that the program has configured', async (t) => {
  const { url, server } = await serve(t, (response) => response.writeHead(200, { 'rollcall-request-id': 'r' }).end());
  await fetch(url);
  const key = Symbol.for('undici.globalDispatcher.1');
  const original = globalThis[key];
  t.after(() => (globalThis[key] = original));
  resolveTo(t, ['127.0.0.7']);
  const lookup = (host, options, done) => done(null, [{ address: '127.0.0.1', family: 4 }]);
  globalThis[key] = new original.constructor({ connect: { lookup } });
  await new Client(`http://node.invalid:${server.address().port}`).call('g', 'a');
});
