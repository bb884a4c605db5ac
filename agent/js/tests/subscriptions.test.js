// Tests that subscriptions survive token expiry and work behind proxies.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:net';
import test from 'node:test';

import { Client } from 'rollcall-gateway';

import { fail, serve } from './http_node.js';

const lines = (...messages) => messages.map((message) => `${JSON.stringify(message)}\n`).join('');
const unauthenticated = { code: 'unauthenticated', reason: 'UNAUTHENTICATED' };
const expired = { error: { ...unauthenticated, outcome: 'UNKNOWN', message: 'the credential has ended' } };
const draining = { error: { code: 'unavailable', reason: 'SHUTTING_DOWN', outcome: 'NOT_EXECUTED', message: 'draining' } };
/** A message that is valid in both event and command streams. */
const item = { event: { topic: 'tick' }, command: { state: 'COMMAND_STATE_QUEUED' } };

async function first(iterable) {
  for await (const one of iterable) return one;
}

for (const [name, subscribe] of [['events()', (client) => client.events()], ['commands.watch()', (client) => client.commands.watch()]]) {
  test(`${name} reopens with a fresh token, even if the token function first fails or returns the expired token`, async (t) => {
    const { url, requests } = await serve(t, (response, { headers }, number) => {
      if (number === 1) response.end(lines({}, expired));
      else if (headers.authorization === 'Bearer old') fail(response, 401, unauthenticated);
      else response.write(lines(item));
    });
    const broken = () => Promise.reject(Object.create(null));
    const tokens = [broken, () => 'old', broken, () => 'old', () => 'new'];
    assert.ok(await first(subscribe(new Client(url, { token: () => tokens.shift()() }))));
    assert.deepEqual(requests.map(({ headers }) => headers.authorization), ['Bearer old', 'Bearer old', 'Bearer new']);
  });

  test(`${name} ends when return() is called while next() is pending`, async (t) => {
    let closed;
    const { url } = await serve(t, (response) => {
      closed = once(response, 'close');
      response.write(lines({}, item));
    });
    const iterator = subscribe(new Client(url))[Symbol.asyncIterator]();
    await iterator.next();
    const pending = iterator.next();
    await iterator.return();
    assert.equal((await pending).done, true);
    await closed;
  });
}

test('return() closes an event stream that was never read', async (t) => {
  let closed;
  const { url } = await serve(t, (response) => {
    closed = once(response, 'close');
    response.write(lines({}));
  });
  const events = new Client(url).events();
  await events.ready();
  await events[Symbol.asyncIterator]().return();
  await closed;
});

test('a subscription fails on a permanent authentication or permission error', async (t) => {
  const denied = { code: 'permission_denied', reason: 'PERMISSION_DENIED' };
  for (const [token, refusal, count] of [['fixed', unauthenticated, 2], [() => 'any', denied, 2], [() => 'revoked', unauthenticated, 8]]) {
    const { url, requests } = await serve(t, (response, _, number) => (number === 1 ? response.end(lines({}, expired)) : fail(response, 403, refusal)));
    await assert.rejects(first(new Client(url, { token }).events()), { reason: refusal.reason });
    assert.equal(requests.length, count);
  }
});

test('reads a close-delimited response incrementally', async (t) => {
  const server = createServer((socket) => socket.on('error', () => {}).once('data', () => socket.write(`HTTP/1.0 200 OK\r\n\r\n${lines({}, item)}`)));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  assert.equal((await first(new Client(`http://127.0.0.1:${server.address().port}`).events())).topic, 'tick');
});

test('events() overlaps its streams when a node announces the end, and reports gaps', async (t) => {
  const event = (topic) => ({ event: { topic } });
  let previous;
  const { url } = await serve(t, (response, _, number) => {
    if (number === 1) return (previous = response).write(lines({}, event('a'), { ending: true }));
    previous.end(lines(event('b'), event('c'), draining));
    response.write(lines({}, event('c'), event('d'), { gap: true }, event('e')));
  });
  let seen = '';
  for await (const { topic, isAfterGap } of new Client(url).events()) {
    seen += `${isAfterGap ? '~' : ''}${topic}`;
    if (topic === 'e') break;
  }
  assert.equal(seen, 'abcd~e');
});

for (const [name, messages, count] of [['a loss', [{ lost: '3' }], 3], ['a gap', [{ gap: true }]], ['a reconnect', [draining]]]) {
  test(`events() reports ${name} without a further event`, async (t) => {
    const { url } = await serve(t, (response, _, number) => response.write(lines({}, ...(number === 1 ? messages : []))));
    const onMissed = (missed) => Promise.reject({ missed });
    await assert.rejects(first(new Client(url).events({ onMissed })), { missed: count });
  });
}

test('events() reports a handover without proof of an overlap, and then continues', async (t) => {
  const responses = [];
  const { url } = await serve(t, (response, _, number) => {
    responses.push(response);
    response.write(number === 1 ? lines({}, { ending: true }, draining) : lines({}));
  });
  // With a stopped clock, the subscriber has not waited for the end of the first stream.
  t.mock.method(performance, 'now', () => 0);
  const onMissed = t.mock.fn(() => responses[1].write(lines(item)));
  assert.ok((await first(new Client(url).events({ onMissed }))).isAfterGap);
  assert.deepEqual([onMissed.mock.callCount(), responses.length], [1, 2]);
});

test('events() logs missed events by default, and marks the next event', async (t) => {
  const warn = t.mock.method(console, 'warn', () => {});
  const { url } = await serve(t, (response) => response.write(lines({}, { lost: '3' }, { gap: true }, { ...item, lost: '1' })));
  const { lost, isAfterGap } = await first(new Client(url).events());
  assert.deepEqual([lost, isAfterGap], [4, true]);
  const warnings = warn.mock.calls.map((call) => call.arguments[0]);
  assert.deepEqual(warnings, ['rollcall: a subscription has lost 3 events', 'rollcall: a subscription may have missed events']);
});
