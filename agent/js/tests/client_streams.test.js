// Tests a client's reading of streamed replies against mock nodes.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import test from 'node:test';

import fc from 'fast-check';
import { Client } from 'rollcall-gateway';

import { fail, serve } from './http_node.js';
import { Inbox } from './mock_node.js';

const ID = 'a'.repeat(32);

/**
 * Starts a node whose device opens a stream with the output `first`, and replies to reads with
 * `script`: a status and payload, or a failure. Reads beyond the script are held.
 */
async function serveStream(t, script = [], first = '', opening = `more ${ID}`) {
  const controls = [];
  const seen = new Inbox();
  const node = await serve(t, (response, { headers }) => {
    const control = decodeURIComponent(headers['rollcall-meta-rollcall-stream']).replace(` ${ID}`, '');
    controls.push(control);
    seen.push(control);
    const step = control === 'open' ? [opening, first] : control.startsWith('read') ? script.shift() : ['done'];
    if (!step) return;
    if (step.reason) return fail(response, 503, { code: 'unavailable', outcome: 'NOT_EXECUTED', ...step });
    response.writeHead(200, {
      'rollcall-request-id': 'r', 'rollcall-device-id': 'd1', 'rollcall-index': '7', 'content-type': 'application/json', 'rollcall-meta-rollcall-stream': step[0],
    }).end(step[1]);
  });
  const reaches = async (prefix) => {
    while (!(await seen.next(prefix)).startsWith(prefix));
  };
  return { ...node, controls, reaches, client: new Client(node.url, { multiplex: false }) };
}

async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

test('reads are repeated after wait and after failures, and the stream is closed before the loop ends', async (t) => {
  const { client, controls, requests } = await serveStream(t, [['wait'], { reason: 'NOT_CONNECTED' }, ['data', 'b'], ['last', 'c']], 'a');
  const reply = await client.streamReply('g', 'a', 1, { labels: { site: 'hz1' }, affinityKey: 'k', metadata: { user: 'u' } });
  assert.deepEqual([reply.deviceId, reply.contentType, reply.metadata], ['d1', 'application/json', {}]);
  assert.equal(String(Buffer.concat(await collect(reply))), 'abc');
  assert.deepEqual(controls, ['open', 'read 0 0 65536', 'read 0 0 65536', 'read 0 0 65536', 'read 1 1 65536', 'close']);
  const { query, headers, bytes } = requests[1];
  assert.deepEqual([{ ...query, timeout: '' }, headers['rollcall-meta-user'], bytes.length], [{ device_id: 'd1', request_id: 'r', min_index: '7', affinity_key: 'k', timeout: '' }, 'u', 0]);
  assert.throws(() => reply.lines(), /only once/);
});

test('a part that is late on a slow network gets more time', async (t) => {
  const { client, requests } = await serveStream(t, [{ reason: 'DEADLINE', stage: 'device' }, ['data', 'a'], ['last', 'b']]);
  assert.equal(String(Buffer.concat(await collect(await client.streamReply('g', 'a')))), 'ab');
  assert.deepEqual(requests.slice(1, 4).map(({ query }) => parseInt(query.timeout, 10) > 60_000), [false, true, false]);
});

test('lines do not depend on where the parts end', async (t) => {
  const script = [];
  const { client } = await serveStream(t, script);
  const bytes = Buffer.from('"😀"\r\n\n{"é":1}\n"中"');
  await fc.assert(fc.asyncProperty(fc.array(fc.nat(bytes.length), { maxLength: 4 }), fc.boolean(), async (cuts, isJson) => {
    const ends = [0, ...cuts.sort((one, other) => one - other), bytes.length];
    script.push(...ends.slice(1).map((end, at) => ['data', bytes.subarray(ends[at], end)]), ['last']);
    const reply = await client.streamReply('g', 'a');
    assert.deepEqual(await collect(isJson ? reply.jsonLines() : reply.lines()), isJson ? ['😀', { é: 1 }, '中'] : ['"😀"', '', '{"é":1}', '"中"']);
  }), { seed: 1, numRuns: 20 });
});

test('JSON lines keep a 64-bit integer', async (t) => {
  const { client } = await serveStream(t, [['last']], '1234567890123456789\n');
  assert.deepEqual(await collect((await client.streamReply('g', 'a')).jsonLines()), [1234567890123456789n]);
});

test('a cut stream throws after its complete lines', async (t) => {
  for (const [step, reason] of [
    [['gone'], 'DEVICE_LOST'], [['unknown'], 'DEVICE_LOST'], [{ reason: 'PERMISSION_DENIED' }, 'PERMISSION_DENIED'], [['data', '{\n'], ''],
  ]) {
    const { client, controls } = await serveStream(t, [step], '1\n2');
    const values = (await client.streamReply('g', 'a')).jsonLines();
    assert.equal((await values.next()).value, 1);
    await assert.rejects(values.next(), { name: 'CallError', reason, outcome: 'EXECUTED', message: /\(EXECUTED\)$/ });
    await assert.rejects(values.next(), { reason });
    assert.equal(controls.includes('close'), step[0] !== 'gone');
  }
});

test('a reader gives up after 60 s without a reply, and leaves the retry budget to other calls', async (t) => {
  const unreachable = { reason: 'NOT_CONNECTED' };
  const { client, controls } = await serveStream(t, Array(200).fill(unreachable));
  const reply = await client.streamReply('g', 'a');
  // Each request takes a second, and backoff takes no time.
  t.mock.method(performance, 'now', () => 1_000 * controls.length);
  const schedule = setTimeout;
  t.mock.method(globalThis, 'setTimeout', (callback, ms) => schedule(callback, ms < 2_500 ? 0 : ms));
  await assert.rejects(collect(reply), ({ reason, outcome, cause }) => reason === 'DEVICE_LOST' && outcome === 'EXECUTED' && cause.reason === 'NOT_CONNECTED');
  assert.equal(controls.filter((control) => control.startsWith('read')).length, 60);
  await assert.rejects(client.call('g', 'a', 1, { metadata: { 'rollcall-stream': 'read plain' } }), unreachable);
  assert.equal(controls.filter((control) => control === 'read plain').length, 4);
});

test('a signal, return() and close() end a silent stream', async (t) => {
  for (const stop of [({ abort }) => abort.abort(), ({ pieces }) => pieces.return(), ({ reply }) => reply.close(), ({ client }) => client.close()]) {
    const { client, controls, reaches } = await serveStream(t);
    const abort = new AbortController();
    const reply = await client.streamReply('g', 'a', 1, { signal: abort.signal });
    const pieces = reply[Symbol.asyncIterator]();
    const rejected = assert.rejects(pieces.next(), { reason: 'CANCELLED', outcome: 'EXECUTED' });
    await reaches('read');
    await Promise.all([stop({ abort, pieces, reply, client }), rejected]);
    assert.deepEqual(controls, ['open', 'read 0 0 65536', 'close']);
  }
});

test('parts grow while they arrive quickly, and shrink while they do not', async (t) => {
  const sizes = [64, 128, 256, 512, 512, 128].map((kib) => kib * 1_024);
  const { client, controls } = await serveStream(t, sizes.map((size, at) => [at < 5 ? 'data' : 'last', Buffer.alloc(size)]));
  // The fifth read takes four seconds.
  t.mock.method(performance, 'now', () => (controls.length > 5 ? 4_000 : 0));
  await collect(await client.streamReply('g', 'a'));
  assert.deepEqual(controls.slice(1, -1).map((control) => Number(control.split(' ')[3])), sizes);
});

test('a paused reader keeps its stream open, but not its process', async (t) => {
  const { client, controls, reaches, url } = await serveStream(t);
  const schedule = setTimeout;
  t.mock.method(globalThis, 'setTimeout', (callback, ms, ...values) => schedule(callback, ms === 15_000 ? 1 : ms, ...values));
  const reply = await client.streamReply('g', 'a');
  await reaches('keep');
  await reaches('keep');
  await reply.close();
  assert.deepEqual([...new Set(controls)], ['open', 'keep', 'close']);
  const code = `import { Client } from 'rollcall-gateway'; await new Client('${url}').streamReply('g', 'a');`;
  const child = spawn(process.execPath, ['--input-type=module', '--eval', code], { cwd: new URL('..', import.meta.url), stdio: 'inherit' });
  t.after(() => child.kill());
  assert.deepEqual(await once(child, 'exit'), [0, null]);
});

test('options that a stream cannot honour are refused before anything is sent', async (t) => {
  const { client, controls } = await serveStream(t);
  await assert.rejects(client.streamReply('g', 'a', 1, { idempotent: true }), /^TypeError: .*cannot be idempotent/);
  await assert.rejects(client.streamReply('g', 'a', 1, { metadata: { 'rollcall-stream': 'x' } }), /^TypeError: .*reserved/);
  await assert.rejects(client.streamReply('g', 'a', 1, { signal: AbortSignal.abort() }), { reason: 'CANCELLED', outcome: 'NOT_EXECUTED' });
  assert.deepEqual(controls, []);
});

test('an opening reply that announces more output never counts as the whole reply', async (t) => {
  const tunnel = await serveStream(t, [['last', 'b']], 'a', `more ${ID} 65536`);
  assert.deepEqual(await collect((await tunnel.client.streamReply('g', 'a')).lines()), ['ab']);
  const malformed = await serveStream(t, [], 'a', `more ${ID.toUpperCase()}`);
  await assert.rejects(collect(await malformed.client.streamReply('g', 'a')), { reason: 'DEVICE_LOST', outcome: 'EXECUTED' });
});
