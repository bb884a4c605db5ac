// Tests broadcasts and the listing of devices against a mock node.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import test from 'node:test';

import { Client } from 'rollcall-gateway';

import { fail, serve } from './http_node.js';

const lines = (...messages) => messages.map((message) => `${JSON.stringify(message)}\n`).join('');
const bodies = (requests) => requests.map(({ bytes }) => JSON.parse(bytes));
const start = { start: { targets: '2', request_id: 'r' } };
const replied = { result: { device_id: 'a', response: { payload: btoa('{"ok":true}'), content_type: 'application/json' } } };
const failed = { result: { device_id: 'b', failure: { reason: 'REASON_DEVICE_ERROR', outcome: 'OUTCOME_EXECUTED', message: 'jam' } } };
const complete = lines(start, replied, failed, { summary: { targets: '2' } });

async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

test('a broadcast yields a result for each device', async (t) => {
  const { url, requests } = await serve(t, (response, _, number) => (number === 1 ? fail(response, 503, { code: 'unavailable' }) : response.end(complete)));
  const options = { labels: { site: 1 }, timeout: 60_000, deviceTimeout: 500, inFlight: 2, requestId: 'r' };
  const broadcast = await new Client(url, { namespace: 'blue' }).broadcast('g', 'a', 1, options);
  const results = (await collect(broadcast)).map(({ deviceId, answer, error }) => [deviceId, answer?.value, error?.outcome]);
  assert.deepEqual([broadcast.targets, broadcast.requestId, results], [2, 'r', [['a', { ok: true }, undefined], ['b', undefined, 'EXECUTED']]]);
  const request = {
    namespace: 'blue', group: 'g', action: 'a', payload: btoa('1'), content_type: 'application/json', labels: { site: '1' }, request_id: 'r',
    idempotent: false, timeout: '60s', device_timeout: '0.5s', in_flight: 2,
  };
  assert.deepEqual(bodies(requests), [request, request]);
});

for (const [name, respond] of [
  ['breaks before its start', (response) => response.destroy()],
  ['ends without a summary', (response) => response.end(lines(start, replied))],
  ['ends with an error', (response) => response.end(lines(start, { error: { code: 'unavailable', message: 'stopping' } }))],
  ['stays silent beyond its timeout', (response) => response.write(lines(start))],
]) {
  test(`a broadcast that ${name} has an unknown outcome and is not repeated`, async (t) => {
    const { url, requests } = await serve(t, respond);
    await assert.rejects(new Client(url).broadcast('g', 'a', undefined, { timeout: 1 }).then(collect), { outcome: 'UNKNOWN' });
    assert.equal(requests.length, 1);
  });
}

test('an idempotent broadcast is repeated with the same request id', async (t) => {
  const { url, requests } = await serve(t, (response, _, number) => (number === 1 ? response.destroy() : response.end(complete)));
  await collect(await new Client(url).broadcast('g', 'a', undefined, { idempotent: true }));
  const [first, second] = bodies(requests);
  assert.ok(first.request_id && first.request_id === second.request_id);
});

test('leaving the loop or aborting the signal cancels a broadcast', async (t) => {
  let closed;
  const { url } = await serve(t, (response) => {
    closed = once(response, 'close');
    response.write(lines(start, replied));
  });
  const left = await new Client(url).broadcast('g', 'a');
  for await (const { deviceId } of left) if (deviceId) break;
  await closed;
  const abort = new AbortController();
  const aborted = await new Client(url).broadcast('g', 'a', undefined, { signal: abort.signal });
  abort.abort();
  await assert.rejects(collect(aborted), { reason: 'CANCELLED', outcome: 'UNKNOWN' });
  await closed;
});

test('a broadcast needs a group or labels, and cannot name a device', async () => {
  const client = new Client('http://127.0.0.1:1');
  await assert.rejects(client.broadcast(undefined, 'a', 1, { labels: {} }), /needs a group or labels/);
  await assert.rejects(client.broadcast('g', 'a', 1, { device: 'd' }), /cannot name a device/);
});

test('devices are listed across pages', async (t) => {
  const online = { device_id: 'a', session: { node: 'n1', actions: ['x'] }, health: 'DEVICE_HEALTH_READY' };
  const pages = [{ devices: [online], next_page_token: '1' }, { next_page_token: '2' }, { devices: [{ device_id: 'b' }] }];
  const { url, requests } = await serve(t, (response) => response.end(JSON.stringify(pages.shift())));
  const devices = await collect(new Client(url).devices({ group: 'g', connected: false }));
  const seen = devices.map(({ deviceId, connected, node, actions, health }) => [deviceId, connected, node, actions, health]);
  assert.deepEqual(seen, [['a', true, 'n1', ['x'], 'READY'], ['b', false, undefined, [], undefined]]);
  assert.deepEqual(bodies(requests).map((body) => [body.group, body.disconnected_only, body.page_token]), ['', '1', '2'].map((token) => ['g', true, token]));
});

test('a broadcast reports the offline devices, if the node names any', async (t) => {
  const skipping = lines({ start: { offline: { count: '1200', device_ids: ['c', 'd'] } } }, { summary: {} });
  const { url } = await serve(t, (response, _, number) => response.end(number === 1 ? skipping : complete));
  for (const expected of [{ count: 1_200, deviceIds: ['c', 'd'] }, undefined]) {
    const broadcast = await new Client(url).broadcast('g', 'a');
    await collect(broadcast);
    assert.deepEqual(broadcast.offline, expected);
  }
});

test('a listed device has its agent and its last disconnect', async (t) => {
  const [time, seen] = ['2027-01-02T03:04:05Z', '2027-01-02T03:03:00Z'];
  const end = { time, reason: 'DISCONNECT_REASON_CONNECTION_LOST', message: 'reset', node: 'n2', last_seen_time: seen };
  const devices = [{ device_id: 'a', agent: 'rollcall-js/1', last_disconnect: end }, { device_id: 'b' }];
  const { url } = await serve(t, (response) => response.end(JSON.stringify({ devices })));
  assert.deepEqual((await collect(new Client(url).devices())).map(({ agent, lastDisconnect }) => [agent, lastDisconnect]), [
    ['rollcall-js/1', { time: new Date(time), reason: 'CONNECTION_LOST', message: 'reset', node: 'n2', lastSeenTime: new Date(seen) }],
    [undefined, undefined],
  ]);
});
