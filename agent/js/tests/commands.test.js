// Tests device commands and event subscriptions against a mock node that sends protobuf JSON.
import assert from 'node:assert/strict';
import test from 'node:test';

import { CallError, Client } from 'rollcall-gateway';

import { fail, serve } from './http_node.js';

const base64 = (text) => Buffer.from(text).toString('base64');
const answer = (response, message) => response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(message));
const writeLine = (response, message) => response.write(`${JSON.stringify(message)}\n`);
const unavailable = { code: 'unavailable', message: 'no leader' };

const stored = {
  command_id: 'c1', namespace: 'default', group: 'boards', device_id: 'board-1', action: 'update', key: 'k', state: 'COMMAND_STATE_QUEUED',
  max_attempts: 10, create_time: '2026-12-21T10:00:00.123456789Z', expire_time: '2026-12-22T10:00:00Z',
};
const succeeded = {
  ...stored, state: 'COMMAND_STATE_SUCCEEDED', attempts: 2, end_time: '2026-12-21T10:01:00Z',
  response: { payload: base64('{"ok":true}'), content_type: 'application/json', device_id: 'board-1', node: 'n1', index: '9' },
};
const failed = {
  ...stored, state: 'COMMAND_STATE_FAILED', attempts: 1,
  failure: { code: 2, reason: 'REASON_DEVICE_ERROR', outcome: 'OUTCOME_EXECUTED', message: 'no room', device_id: 'board-1' },
};

test('send() retries with the same command key', async (t) => {
  const { url, requests } = await serve(t, (response, _, number) => {
    if (number === 1) return fail(response, 503, unavailable);
    return answer(response, { command: stored, key: 'k', commands: '1', index: '7', cluster_id: 'c' });
  });
  const client = new Client(url, { namespace: 'blue', token: 'secret' });
  const sent = await client.commands.send('boards', 'update', { version: 7 }, { device: 'board-1', ttl: 90_000, idempotent: true, maxAttempts: 3, timeout: 1_500, metadata: { by: 'shop' } });
  assert.equal(requests.length, 2);
  const [first, second] = requests.map(({ bytes }) => JSON.parse(bytes));
  const { key, ...message } = second;
  assert.ok(key);
  assert.deepEqual(first, second);
  assert.deepEqual(message, {
    namespace: 'blue', group: 'boards', action: 'update', device_id: 'board-1', payload: base64('{"version":7}'), content_type: 'application/json',
    metadata: { by: 'shop' }, ttl: '90s', idempotent: true, max_attempts: 3, timeout: '1.5s',
  });
  const [{ path, headers }] = requests;
  assert.deepEqual([path, headers['content-type'], headers.authorization], ['/rollcall.v1.CommandService/SendCommand', 'application/json', 'Bearer secret']);
  assert.match(headers['connect-timeout-ms'], /^(30000|29\d\d\d)$/);
  const { command, ...rest } = sent;
  assert.deepEqual(rest, { key, count: 1, refused: 0, index: '7' });
  assert.deepEqual([command.id, command.state, command.attempts, command.deviceId], ['c1', 'QUEUED', 0, 'board-1']);
  assert.deepEqual([command.createTime, command.endTime], [new Date('2026-12-21T10:00:00.123Z'), undefined]);
});

test('get() and cancel() decode the result of a command', async (t) => {
  const { url, requests } = await serve(t, (response, { path }) => {
    if (path.endsWith('/CancelCommand')) return answer(response, { command: failed, index: '8' });
    return answer(response, { command: succeeded, payload: base64('abc'), content_type: 'text/plain', metadata: { by: 'shop' } });
  });
  const { commands } = new Client(url);
  const { answer: reply, value, metadata, attempts } = await commands.get('c1', { minIndex: '7' });
  assert.deepEqual([reply.value, reply.node, value, metadata, attempts], [{ ok: true }, 'n1', 'abc', { by: 'shop' }, 2]);
  const { error, answer: none } = await commands.cancel('c1');
  assert.ok(error instanceof CallError);
  assert.deepEqual([error.reason, error.outcome, error.deviceId, none], ['DEVICE_ERROR', 'EXECUTED', 'board-1', undefined]);
  assert.deepEqual(requests.map(({ bytes }) => JSON.parse(bytes)), [{ command_id: 'c1', min_index: '7' }, { command_id: 'c1' }]);
});

test('list() follows page tokens', async (t) => {
  const { url, requests } = await serve(t, (response, _, number) => {
    return answer(response, number === 1 ? { commands: [stored, succeeded], next_page_token: 'more' } : { commands: [failed] });
  });
  const states = [];
  for await (const { state } of new Client(url).commands.list({ group: 'boards', states: ['QUEUED', 'FAILED'] })) states.push(state);
  assert.deepEqual(states, ['QUEUED', 'SUCCEEDED', 'FAILED']);
  const filter = { group: 'boards', states: ['COMMAND_STATE_QUEUED', 'COMMAND_STATE_FAILED'] };
  assert.deepEqual(requests.map(({ bytes }) => JSON.parse(bytes)), [{ ...filter, page_token: '' }, { ...filter, page_token: 'more' }]);
});

test('a permanent error is reported without a retry', async (t) => {
  const { url, requests } = await serve(t, (response) => fail(response, 404, { code: 'not_found', reason: 'NO_DEVICE', message: 'nobody knows it' }));
  const client = new Client(url);
  await assert.rejects(client.commands.send('g', 'a', 1, { device: 'd' }), { reason: 'NO_DEVICE', outcome: 'NOT_EXECUTED', message: 'NO_DEVICE: nobody knows it (NOT_EXECUTED)' });
  await assert.rejects(client.events().ready(), { reason: 'NO_DEVICE' });
  assert.equal(requests.length, 2);
  const website = await serve(t, (response) => response.writeHead(200).end('<h1>Welcome</h1>\n'));
  await assert.rejects(new Client(website.url).events().ready(), /is not a Rollcall node/);
});

test('watch() yields changes and reconnects after a disconnect', async (t) => {
  const { url } = await serve(t, (response, _, number) => {
    writeLine(response, { command: number === 1 ? stored : succeeded });
    // The end of the initial snapshot.
    writeLine(response, {});
    if (number === 1) setTimeout(() => response.destroy(), 10);
  });
  const states = [];
  for await (const { state, answer: reply } of new Client(url).commands.watch({ key: 'k' })) {
    states.push(state);
    if (reply) break;
  }
  assert.deepEqual(states, ['QUEUED', 'SUCCEEDED']);
});

const event = (topic, more = {}) => ({
  namespace: 'default', device_id: 'd1', topic, payload: base64('{"open":true}'), content_type: 'application/json', time: '2026-12-21T10:00:00Z', node: 'n1', epoch: '5',
  groups: ['doors'], ...more,
});

test('events report lost counts and gaps', async (t) => {
  let hangUp;
  const hungUp = new Promise((resolve) => (hangUp = resolve));
  const { url, requests } = await serve(t, (response, _, number) => {
    writeLine(response, {});
    if (number === 2) return response.destroy();
    if (number === 3) {
      response.on('close', hangUp);
      return writeLine(response, { event: event('rollcall.disconnected', { payload: undefined, content_type: undefined, disconnect_reason: 'DISCONNECT_REASON_CLOSED' }) });
    }
    writeLine(response, { lost: '2' });
    writeLine(response, { event: event('door/1'), lost: '3' });
    writeLine(response, { event: event('door/2', { payload: base64('{') }) });
    return response.end(`${JSON.stringify({ error: { code: 'unavailable', reason: 'SHUTTING_DOWN', message: 'it stops' } })}\n`);
  });
  const client = new Client(url, { namespace: 'blue' });
  const events = client.events({ group: 'doors', labels: { site: 'hz1' }, topic: 'door/*', queue: 'log' });
  await events.ready();
  const seen = [];
  for await (const one of events) {
    seen.push(one);
    if (seen.length === 3) break;
  }
  assert.deepEqual(seen[0], {
    deviceId: 'd1', topic: 'door/1', value: { open: true }, contentType: 'application/json', time: new Date('2026-12-21T10:00:00Z'), node: 'n1', epoch: '5',
    groups: ['doors'], reason: undefined, lost: 5, isAfterGap: false,
  });
  // A payload that is declared as JSON but is invalid is returned as bytes.
  assert.deepEqual(seen[1].value, Uint8Array.of(123));
  assert.deepEqual(seen.map(({ lost, isAfterGap }) => [lost, isAfterGap]), [[5, false], [0, false], [0, true]]);
  assert.deepEqual([seen[2].reason, seen[2].value], ['CLOSED', undefined]);
  await hungUp;
  assert.deepEqual(JSON.parse(requests[2].bytes), { namespace: 'blue', group: 'doors', labels: { site: 'hz1' }, topic: 'door/*', queue: 'log', announce_end: true });
  assert.equal(requests[0].headers['connect-timeout-ms'], undefined, 'stream should have no deadline');
});

test('a subscription fails on abort or when no node is available', async (t) => {
  const { url } = await serve(t, (response, _, number) => (number === 1 ? writeLine(response, {}) : fail(response, 503, unavailable)));
  const abort = new AbortController();
  const events = new Client(url).events({ signal: abort.signal });
  await events.ready();
  setTimeout(() => abort.abort(new Error('enough')), 10);
  await assert.rejects(events[Symbol.asyncIterator]().next(), { reason: 'CANCELLED' });
  // Freeze the clock so that no attempt times out. Retries end once the backoff exceeds the
  // timeout.
  t.mock.method(performance, 'now', () => 0);
  await assert.rejects(new Client(url).events({ timeout: 100 }).ready(), /no leader/);
});

test('count() and cancelAll() send their filters and convert the counts', async (t) => {
  const { url, requests } = await serve(t, (response, _, number) => answer(response, number === 1 ? { queued: '2', active: '1', index: '7' } : { cancelled: '2', commands: '3', running: '1', index: '8' }));
  const { commands } = new Client(url, { namespace: 'blue' });
  const none = { sent: 0, running: 0, succeeded: 0, failed: 0, expired: 0, cancelled: 0, unanswered: 0 };
  assert.deepEqual(await commands.count({ key: 'k', device: 'board-1', minIndex: '7' }), { ...none, queued: 2, active: 1, index: '7' });
  assert.deepEqual(await commands.cancelAll('k', { group: 'boards' }), { cancelled: 2, count: 3, running: 1, index: '8' });
  await assert.rejects(commands.cancelAll(''), TypeError);
  await assert.rejects(commands.cancelAll('k', { device: 'board-1' }), /cannot filter by device/);
  assert.deepEqual(requests.map(({ path, bytes }) => [path.split('/')[2], JSON.parse(bytes)]), [
    ['CountCommands', { namespace: 'blue', device_id: 'board-1', key: 'k', min_index: '7' }],
    ['CancelCommands', { namespace: 'blue', group: 'boards', key: 'k' }],
  ]);
});
