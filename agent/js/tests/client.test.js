// Tests the client against a mock of a node's HTTP API.
import assert from 'node:assert/strict';
import test from 'node:test';

import { CallError, Client } from 'rollcall-gateway';

import { fail, serve } from './http_node.js';

const reply = (response, body = '', headers = {}) => response.writeHead(200, { 'rollcall-device-id': 'd1', 'rollcall-request-id': 'r', ...headers }).end(body);

const notExecuted = { code: 'unavailable', reason: 'NO_LEADER', outcome: 'NOT_EXECUTED' };
const unknown = { code: 'aborted', reason: 'DEVICE_LOST', outcome: 'UNKNOWN' };

/** Returns the error with which a call rejects. */
async function failure(call) {
  const error = await call.then(() => assert.fail('call should have failed'), (error) => error);
  assert.ok(error instanceof CallError, error);
  return error;
}

test('maps call options to the request and response headers to the reply', async (t) => {
  const { url, requests } = await serve(t, (response) => {
    reply(response, '{"sum":3}', {
      'content-type': 'application/json', 'rollcall-device-id': 'caf%C3%A9', 'rollcall-node': 'n1', 'rollcall-request-id': 'r', 'rollcall-index': '7',
      'rollcall-meta-temp%20in': '21%C2%B0',
    });
  });
  // The node receives what is left of the timeout, and only fetching the token takes time here.
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  const client = new Client(`${url}/`, { token: async () => ((now += 300), 'secret\n'), namespace: 'blue' });
  const answer = await client.call('a/b', 'add up', { a: 1 }, {
    device: 'café', timeout: 5_000, idempotent: true, requestId: 'r', labels: { site: 'hz 1' }, affinityKey: 'k', connectWait: 200,
    metadata: { 'x(1)': 'ü' }, minIndex: '6',
  });
  assert.deepEqual(answer, { value: { sum: 3 }, contentType: 'application/json', metadata: { 'temp in': '21°' }, deviceId: 'café', node: 'n1', requestId: 'r', index: '7' });
  const [{ path, query, headers, bytes }] = requests;
  assert.equal(path, '/v1/groups/a%2Fb/actions/add%20up');
  const { timeout, ...rest } = query;
  assert.equal(timeout, '4700ms');
  assert.deepEqual(rest, {
    device_id: 'café', namespace: 'blue', idempotent: 'true', request_id: 'r', 'labels.site': 'hz 1', affinity_key: 'k', connect_wait: '200ms', min_index: '6',
  });
  assert.deepEqual([headers.authorization, headers['content-type'], headers['rollcall-metadata'], bytes.toString()], ['Bearer secret', 'application/json', 'x%281%29=%C3%BC', '{"a":1}']);
});

test('round-trips binary, empty, null and text payloads', async (t) => {
  const { url } = await serve(t, (response, { headers, bytes }) => {
    const { 'content-type': contentType } = headers;
    reply(response, bytes, contentType ? { 'content-type': contentType } : {});
  });
  const client = new Client(url);
  const echo = async (value) => (await client.call('g', 'echo', value)).value;
  assert.deepEqual(await echo(Uint8Array.of(0, 255)), Uint8Array.of(0, 255));
  assert.equal(await echo(undefined), undefined);
  assert.equal(await echo(null), null);
  assert.equal(await echo(new Blob(['plain'], { type: 'text/plain' })), 'plain');
});

test('CallError exposes the outcome and details of a failure', async (t) => {
  const errorBody = { code: 'unknown', reason: 'DEVICE_ERROR', outcome: 'EXECUTED', message: 'broken', device_id: 'd1', node: 'n2', stage: 'device', retry_after: 0.25 };
  const { url, requests } = await serve(t, (response) => fail(response, 424, errorBody));
  const error = await failure(new Client(url).call('g', 'a', undefined, { idempotent: true }));
  const { reason, outcome, retryAfter, deviceId, node, stage, message } = error;
  assert.deepEqual([reason, outcome, retryAfter, deviceId, node, stage], ['DEVICE_ERROR', 'EXECUTED', 250, 'd1', 'n2', 'device']);
  assert.equal(message, 'DEVICE_ERROR: broken (EXECUTED)');
  assert.equal(requests.length, 1);
});

test('retries transient NOT_EXECUTED failures only', async (t) => {
  const { url, requests } = await serve(t, (response, _, number) => (number < 3 ? fail(response, 503, notExecuted) : reply(response)));
  await new Client(url).call('g', 'a');
  assert.equal(requests.length, 3);
  const busy = { code: 'resource_exhausted', reason: 'DEVICE_BUSY', outcome: 'NOT_EXECUTED' };
  for (const [errorBody, times] of [[busy, 1], [{ ...busy, retry_after: 0.01 }, 4], [notExecuted, 4], [{ ...notExecuted, code: 'failed_precondition' }, 1]]) {
    const node = await serve(t, (response) => fail(response, 429, errorBody));
    assert.equal((await failure(new Client(node.url).call('g', 'a'))).outcome, 'NOT_EXECUTED');
    assert.equal(node.requests.length, times, JSON.stringify(errorBody));
  }
});

test('retries an UNKNOWN outcome only if idempotent, with the same request id', async (t) => {
  const answers = (response, _, number) => fail(response, 424, number === 1 ? unknown : { ...notExecuted, code: 'failed_precondition' });
  const { url, requests } = await serve(t, answers);
  // The outcome is never NOT_EXECUTED, because the first attempt may have run.
  assert.equal((await failure(new Client(url).call('g', 'a', undefined, { idempotent: true }))).outcome, 'UNKNOWN');
  assert.equal(requests.length, 2);
  assert.ok(requests[0].query.request_id);
  assert.equal(requests[0].query.request_id, requests[1].query.request_id);
  const once = await serve(t, answers);
  assert.equal((await failure(new Client(once.url).call('g', 'a'))).reason, 'DEVICE_LOST');
  assert.equal(once.requests.length, 1);
});

test('accepts a reply without a device id, as produced by a group policy rule', async (t) => {
  const { url } = await serve(t, (response) => reply(response, 'no reader is here', { 'rollcall-device-id': '', 'content-type': 'text/plain' }));
  const { value, deviceId } = await new Client(url).call('g', 'a');
  assert.deepEqual([value, deviceId], ['no reader is here', '']);
});

test('rejects a response that is not from a Rollcall node', async (t) => {
  const proxy = await serve(t, (response) => response.writeHead(503).end('<h1>Service Unavailable</h1>'));
  const error = await failure(new Client(proxy.url).call('g', 'a'));
  assert.deepEqual([error.outcome, error.reason, proxy.requests.length], ['UNKNOWN', '', 1]);
  assert.match(error.message, /unexpected HTTP 503 response from .*, not from a Rollcall node/);
  const website = await serve(t, (response) => response.writeHead(200).end('<h1>Welcome</h1>'));
  assert.match((await failure(new Client(website.url).call('g', 'a'))).message, /is not a Rollcall node/);
});

test('skips an unreachable node and probes it later', async (t) => {
  const { url, requests } = await serve(t, (response) => reply(response));
  const gone = 'http://gone.example:7400';
  let dials = 0;
  // The error as Node.js reports it.
  const refused = () => {
    dials += 1;
    throw new TypeError('fetch failed', { cause: Object.assign(new Error('connect ECONNREFUSED'), { code: 'ECONNREFUSED' }) });
  };
  const options = { fetch: (target, request) => (target.startsWith(gone) ? refused() : fetch(target, request)) };
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  const client = new Client([gone, url], options);
  for (let call = 0; call < 4; call += 1) await client.call('g', 'a');
  assert.deepEqual([requests.length, dials], [4, 1]);
  now = 2_000;
  for (let call = 0; call < 2; call += 1) await client.call('g', 'a');
  assert.deepEqual([requests.length, dials], [6, 2], 'unreachable node should be retried after the redial interval');
  const { outcome, message } = await failure(new Client(gone, options).call('g', 'a', undefined, { timeout: 300 }));
  assert.deepEqual([outcome, message], ['NOT_EXECUTED', `no response from ${gone}: connect ECONNREFUSED (NOT_EXECUTED)`]);
});

test('skips a node after an opaque browser network error', async (t) => {
  const { url } = await serve(t, (response) => reply(response));
  const gone = 'http://gone.example:7400';
  // The error as browsers report it, which does not reveal whether the request was sent.
  const lost = () => Promise.reject(new TypeError('Failed to fetch'));
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  const client = new Client([gone, url], { fetch: (target, request) => (target.startsWith(gone) ? lost() : fetch(target, request)) });
  const failures = async () => {
    const outcomes = [];
    for (let call = 0; call < 6; call += 1) outcomes.push(await client.call('g', 'a').then(() => 'ok', ({ outcome }) => outcome));
    return outcomes.filter((outcome) => outcome !== 'ok');
  };
  assert.deepEqual(await failures(), ['UNKNOWN']);
  now = 2_000;
  // One of these two calls probes the node. A cancelled call does not mark it as reachable.
  for (let call = 0; call < 2; call += 1) await failure(client.call('g', 'a', undefined, { signal: AbortSignal.abort() }));
  assert.deepEqual(await failures(), []);
});

test('an untrusted certificate fails the call as NOT_EXECUTED', async (t) => {
  // Freeze the clock so that no attempt times out. Retries end once the backoff exceeds the
  // timeout.
  t.mock.method(performance, 'now', () => 0);
  const rejectCertificate = () => {
    throw new TypeError('fetch failed', { cause: Object.assign(new Error('self-signed certificate'), { code: 'DEPTH_ZERO_SELF_SIGNED_CERT' }) });
  };
  const { outcome, message } = await failure(new Client('https://h:1', { fetch: rejectCertificate }).call('g', 'a', undefined, { timeout: 100 }));
  assert.equal(outcome, 'NOT_EXECUTED');
  assert.match(message, /self-signed certificate/);
});

test('timeout and abort interrupt a hanging token function', async () => {
  const client = new Client('http://h:1', { token: () => new Promise(() => {}) });
  const late = await failure(client.call('g', 'a', undefined, { timeout: 10 }));
  assert.deepEqual([late.reason, late.outcome], ['DEADLINE', 'NOT_EXECUTED']);
  assert.match(late.message, /while waiting for the token/);
  const given = await failure(client.call('g', 'a', undefined, { signal: AbortSignal.timeout(10) }));
  assert.deepEqual([given.reason, given.outcome], ['CANCELLED', 'NOT_EXECUTED']);
});

test('timeout and abort end a pending call', async (t) => {
  const { url, requests } = await serve(t, () => {});
  const client = new Client(url, { timeout: 2_000 });
  const late = await failure(client.call('g', 'a'));
  assert.deepEqual([late.reason, late.outcome], ['DEADLINE', 'UNKNOWN']);
  const abort = new AbortController();
  const call = failure(client.call('g', 'a', undefined, { timeout: 60_000, signal: abort.signal }));
  while (requests.length < 2) await new Promise((resolve) => setTimeout(resolve, 5));
  abort.abort(new Error('enough'));
  const { reason, outcome, cause } = await call;
  assert.deepEqual([reason, outcome, cause.message], ['CANCELLED', 'UNKNOWN', 'enough']);
  assert.equal((await failure(client.call('g', 'a', undefined, { signal: abort.signal }))).outcome, 'NOT_EXECUTED');
  assert.equal(requests.length, 2);
});

test('the constructor rejects invalid node addresses', () => {
  for (const url of ['h:7400', 'ws://h:7400', 'http://user@h', 'http://h/?a', []]) assert.throws(() => new Client(url), TypeError);
});

test('stops retrying when the retry budget is exhausted', async (t) => {
  const { url, requests } = await serve(t, (response) => fail(response, 503, notExecuted));
  const client = new Client(url);
  await Promise.all(Array.from({ length: 60 }, () => failure(client.call('g', 'a'))));
  const requestsBefore = requests.length;
  await failure(client.call('g', 'a'));
  assert.equal(requests.length, requestsBefore + 1);
});
