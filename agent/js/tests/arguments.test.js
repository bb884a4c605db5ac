// Tests that arguments are validated at the call site, and that an invalid filter never selects
// more devices than intended.
import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import test from 'node:test';

import fc from 'fast-check';
import { Client, Device } from 'rollcall-gateway';

import { baseUrls } from '../src/addresses.js';
import { metadataHeaders, readMetadata } from '../src/client/metadata_headers.js';
import { attachDevice } from './mock_node.js';

/** A client that records its requests and sends none. */
function recording(replyHeaders = {}, body = '{}') {
  const requests = [];
  const fetch = async (url, request) => {
    const isCall = url.includes('/groups/');
    requests.push({ query: new URL(url).searchParams, headers: request.headers, message: isCall ? undefined : JSON.parse(Buffer.from(request.body)) });
    return new Response(body, { headers: { 'rollcall-request-id': 'r', ...replyHeaders } });
  };
  return { client: new Client('http://127.0.0.1:1', { fetch }), requests };
}

test('an empty or ill-typed id or filter throws before anything is sent', async () => {
  const { client, requests } = recording();
  const { commands } = client;
  for (const bad of ['', '\ud83d', false, NaN, 1.5, {}, [], ['d'], Symbol('d'), () => {}]) {
    for (const options of [{ device: bad }, { deviceId: bad }]) {
      await assert.rejects(client.call('g', 'a', 1, options), TypeError);
      await assert.rejects(commands.send('g', 'a', 1, options), TypeError);
    }
    for (const filter of [{ device: bad }, { deviceId: bad }, { group: bad }, { key: bad }]) {
      assert.throws(() => commands.list(filter), TypeError);
      assert.throws(() => commands.watch(filter), TypeError);
    }
    for (const filter of [{ group: bad }, { topic: bad }, { device: bad }]) assert.throws(() => client.events(filter), TypeError);
    for (const start of [() => commands.get(bad), () => commands.cancel(bad), () => client.call(bad, 'a'), () => client.call('g', bad)]) {
      await assert.rejects(start(), TypeError);
    }
  }
  assert.throws(() => client.events({ device: 'd' }), /cannot filter by device/);
  assert.throws(() => commands.watch('key'), /must be an object/);
  assert.deepEqual(requests, []);
});

test('an invalid option is named in the error', async () => {
  const { client } = recording();
  for (const [options, message] of [
    [{ timeout: '5s' }, /timeout must be a number/], [{ timeout: NaN }, /timeout must be a number, not NaN/],
    [{ signal: new AbortController() }, /signal must be an AbortSignal/], [{ labels: 'site=hz1' }, /labels must be an object or a Map/],
    [{ labels: { site: undefined } }, /labels\["site"\] must be a string, not undefined/], [{ metadata: { a: {} } }, /metadata\["a"\]/],
    [{ metadata: { a: '\ud83d' } }, /lone surrogate/], [{ deviceId: 'b' }, /use "device"/], ['door-1', /must be an object/],
  ]) {
    await assert.rejects(client.call('g', 'a', 1, options), message);
    await assert.rejects(client.commands.send('g', 'a', 1, options), message);
  }
  await assert.rejects(client.call('g', 'a', 1, { idempotent: 'false' }), /idempotent must be true or false/);
  await assert.rejects(client.call('g', '..'), /cannot be part of a URL/);
  await assert.rejects(client.commands.send('g', 'a', 1, { ttl: Infinity }), /ttl must be a finite number/);
  for (const options of [{ token: Buffer.from('secret') }, { token: 'a\nsecret' }, { fetch: 'x' }, { timeout: {} }]) {
    assert.throws(() => new Client('http://127.0.0.1:1', options), (error) => error instanceof TypeError && !error.message.includes('secret'));
  }
  for (const options of [{ id: {} }, { id: '\ud83d' }, { group: ['g', ''] }, { labels: { a: null } }, { onState: 'log' }, { token: {} }, { actions: undefined }]) {
    assert.throws(() => new Device('ws://127.0.0.1:1', { id: 'd', group: 'g', actions: {}, ...options }), TypeError);
  }
});

test('numbers and Maps are converted', async (t) => {
  const { client, requests } = recording();
  const options = { device: 0, labels: new Map([['floor', 3], ['open', true]]) };
  await client.call('g', 'a', 1, options);
  await client.commands.send('g', 'a', 1, { ...options, ttl: 1 / 3 });
  const [{ query }, { message }] = requests;
  assert.deepEqual([query.get('device_id'), query.get('labels.floor'), query.get('labels.open')], ['0', '3', 'true']);
  assert.deepEqual([message.device_id, message.labels, message.ttl], ['0', { floor: '3', open: 'true' }, '0.001s']);
  const { attach } = await attachDevice(t, { id: 7, group: new Set(['g', 8]), labels: { length: 0 }, actions: new Map([['a', () => {}]]) });
  assert.deepEqual([attach.deviceId, attach.profile], ['7', { groups: ['g', '8'], labels: { length: '0' }, actions: ['a'], capacity: 16, descriptions: {} }]);
});

test('an unknown option produces one warning', async (t) => {
  const warned = t.mock.method(console, 'warn', () => {}).mock;
  const { client } = recording();
  for (let time = 0; time < 2; time += 1) await client.call('g', 'a', 1, { timout: 5 });
  await attachDevice(t, { lables: {}, actions: new (class { method() {} })() });
  const expected = [/call\(\) ignores the unknown option "timout"/, /"lables"/, /class methods are not registered/];
  assert.equal(warned.callCount(), expected.length);
  expected.forEach((pattern, at) => assert.match(warned.calls[at].arguments[0], pattern));
});

test('an unknown option that looks like a selection of devices is an error', async () => {
  const { client } = recording();
  for (const options of [{ devise: 'd' }, { devices: ['d'] }, { label: { a: 'b' } }, { id: 'd' }]) {
    await assert.rejects(client.call('g', 'a', 1, options), /has no option/);
    await assert.rejects(async () => client.broadcast('g', 'a', 1, options), /has no option/);
  }
});

test('normalizes node addresses and rejects invalid ones', () => {
  const parse = (urls) => baseUrls(urls, ['wss']);
  for (const one of [' WSS://Node:1/\n', new URL('wss://node:1'), 'wss://node:1/v1/attach/']) assert.deepEqual(parse(one), ['wss://node:1']);
  for (const two of ['wss://a:1, wss://[::1]:2/x', new Set(['wss://a:1', new URL('wss://[::1]:2/x')])]) assert.deepEqual(parse(two), ['wss://a:1', 'wss://[::1]:2/x']);
  for (const bad of ['wss://:secret@a', 'wss://a?token=secret', 'wss://a,b', '', undefined]) {
    assert.throws(() => parse(bad), (error) => error instanceof TypeError && !error.message.includes('secret'));
  }
});

test('calls that share a signal use one listener and remove it afterwards', async () => {
  const abort = new AbortController();
  let started = 0;
  const fetch = (_, { signal }) => new Promise((_, reject) => {
    signal.addEventListener('abort', reject);
    if ((started += 1) === 30) queueMicrotask(() => (listeners = getEventListeners(abort.signal, 'abort').length, abort.abort()));
  });
  let listeners;
  const client = new Client('http://127.0.0.1:1', { fetch });
  const reasons = await Promise.all(Array.from({ length: 30 }, () => client.call('g', 'a', 1, { signal: abort.signal }).catch(({ reason }) => reason)));
  assert.deepEqual([listeners, new Set(reasons), getEventListeners(abort.signal, 'abort')], [1, new Set(['CANCELLED']), []]);
});

test('sends each metadata item once, in a form that preserves its name', () => {
  assert.deepEqual(metadataHeaders({}), [['rollcall-metadata', '']]);
  assert.deepEqual(Object.fromEntries(new Headers(metadataHeaders({ plain: '1', user_Id: 'a b+', key: '2', KEY: '3' }))), {
    'rollcall-meta-plain': '1', 'rollcall-metadata': 'user_Id=a%20b%2B,key=2,KEY=3',
  });
});

test('rollcall-metadata preserves any name and value', () => {
  const name = fc.oneof(fc.string({ unit: 'binary', minLength: 1 }), fc.constantFrom('__proto__', 'a', 'A', ',', '=', ' '));
  fc.assert(fc.property(fc.dictionary(name, fc.string({ unit: 'binary' })), (metadata) => {
    const behindProxy = metadataHeaders(metadata).filter(([header]) => /^[a-z0-9-]+$/.test(header));
    assert.deepEqual(Object.entries(readMetadata(new Headers(behindProxy))).sort(), Object.entries(metadata).sort());
  }), { seed: 1 });
});

test('metadata can be read by lower-case name', async (t) => {
  const { metadata } = await recording({ 'rollcall-metadata': 'traceId=a%2Cb+ , other=' }).client.call('g', 'a');
  assert.deepEqual([metadata, metadata.traceid], [{ traceId: 'a,b+', other: '' }, 'a,b+']);
  const { connection } = await attachDevice(t, { actions: { read: (_, call) => [call.metadata, call.metadata.userid] } });
  connection.call(1, 'read', '', { metadata: { userId: '7' } });
  assert.deepEqual(JSON.parse(Buffer.from((await connection.next('result')).payload)), [{ userId: '7' }, '7']);
});

test('a reply with invalid text rejects with the raw payload', async () => {
  const { client } = recording({ 'content-type': 'text/plain' }, Uint8Array.of(0xed, 0xa0, 0xbd));
  await assert.rejects(client.call('g', 'a'), { outcome: 'EXECUTED', payload: Uint8Array.of(0xed, 0xa0, 0xbd) });
});
