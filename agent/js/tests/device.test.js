// Tests a device against a mock node: the frames it sends, and its recovery from lost connections.
import assert from 'node:assert/strict';
import test from 'node:test';

import { Device } from 'rollcall-gateway';

import { Acks } from '../src/device/acks.js';
import { Calls } from '../src/device/calls.js';
import { usualCauses } from '../src/device/causes.js';
import { Servers } from '../src/device/servers.js';
import * as RefusedReason from '../src/wire/refused_reason.js';
import { MockNode } from './mock_node.js';

const text = (bytes) => new TextDecoder().decode(bytes);
const tokens = (list) => list.map(text).sort();

/** Returns a promise and the function that resolves it. */
function createGate() {
  let open;
  const opened = new Promise((resolve) => (open = resolve));
  return { open, opened };
}

/** Starts a device that is closed after the test. */
function start(t, url, options) {
  const states = [];
  const device = new Device(url, { id: 'd1', group: 'g', actions: {}, onState: (state) => states.push(state), onError: () => {}, ...options });
  t.after(() => device.close({ grace: 0 }));
  return { device, states };
}

/** Runs a test with a device that is attached to a mock node. */
function withDevice(name, { attached, ...options }, run) {
  test(name, async (t) => {
    const node = await MockNode.start(t);
    const { device, states } = start(t, node.url, options);
    const connection = await node.accept();
    await run({ attach: await connection.attach(attached), node, connection, device, states });
  });
}

const plain = {
  actions: {
    echo: (value) => value,
    add: ({ a, b }) => a + b,
    fail: () => {
      throw new RangeError('no such room');
    },
    picture: () => new Blob(['<svg/>'], { type: 'image/svg+xml' }),
    context: (_, { signal, ...call }) => ({ ...call, aborted: signal.aborted }),
    nothing: () => {},
    odd: () => () => {},
  },
};

withDevice('sends its token, identity and profile when attaching', {
  ...plain, token: async () => 'secret?>\n', labels: { site: 'hz1' }, capacity: 3,
}, async ({ connection, attach, device, states }) => {
  assert.equal(connection.path, '/v1/attach');
  assert.equal(connection.headers['sec-websocket-protocol'], 'rollcall.device.v1, rollcall.bearer.c2VjcmV0Pz4');
  const { instance, ...fields } = attach;
  assert.ok(instance > 0n);
  const profile = { groups: ['g'], labels: { site: 'hz1' }, actions: Object.keys(plain.actions), capacity: 3, descriptions: {} };
  const none = new Uint8Array();
  assert.deepEqual(fields, {
    namespace: 'default', deviceId: 'd1', attachNumber: 1, profile, clusterId: '', newestEpoch: 0n, resumeToken: none,
    running: [], finished: [], gone: [], listsAll: true, stopping: false,
  });
  await device.ready();
  assert.deepEqual(states, [{ name: 'attached', node: 'n1' }]);
});

withDevice('converts payloads by content type and reports handler errors', {
  ...plain, attached: { welcome: { chunkBytes: 65_536 } },
}, async ({ connection }) => {
  const json = { contentType: 'application/json; charset=utf-8' };
  const answer = async (action, payload, fields) => {
    connection.call(1, action, payload, fields);
    const { payload: bytes, contentType, error, tag, token, epoch, payloadBytes } = await connection.next('result');
    assert.deepEqual([tag, text(token), epoch, payloadBytes], [1, 't1', 1n, bytes.length]);
    return error ? error.message : [text(bytes), contentType];
  };
  assert.deepEqual(await answer('add', '{"a":1,"b":2}', json), ['3', 'application/json']);
  assert.deepEqual(await answer('echo', 'ab\0', {}), ['ab\0', 'application/octet-stream']);
  assert.deepEqual(await answer('echo', 'abc', { contentType: 'text/plain' }), ['"abc"', 'application/json']);
  assert.deepEqual(await answer('echo'), ['', '']);
  assert.deepEqual(await answer('nothing'), ['', '']);
  assert.deepEqual(await answer('picture'), ['<svg/>', 'image/svg+xml']);
  assert.equal(await answer('fail'), 'RangeError: no such room');
  assert.match(await answer('odd'), /TypeError: a function is not JSON-serializable/);
  assert.match(await answer('echo', '{', json), /SyntaxError/);
  const given = { requestId: 'r', group: 'g', metadata: { key: 'value' }, contentType: 'text/plain' };
  assert.deepEqual(JSON.parse((await answer('context', '', given))[0]), { ...given, action: 'context', caller: '', aborted: false });
});

const waiting = createGate();

withDevice('refuses inadmissible calls with the matching reason', {
  capacity: 1, actions: { wait: () => waiting.opened },
  attached: { epoch: 5n, welcome: { maxPayloadBytes: 100 } },
}, async ({ connection, device }) => {
  const refusal = async (fields, action = 'wait') => {
    connection.call(9, action, 'x', { epoch: 5n, ...fields });
    return (await connection.next('refused')).reason;
  };
  connection.call(1, 'wait', '', { epoch: 5n });
  assert.equal(await refusal({}), RefusedReason.BUSY);
  assert.equal(await refusal({ epoch: 4n }), RefusedReason.STALE_EPOCH);
  assert.equal(await refusal({}, 'toString'), RefusedReason.ACTION_UNKNOWN);
  assert.equal(await refusal({ remaining: { seconds: 0n, nanos: 0 } }), RefusedReason.EXPIRED);
  assert.equal(await refusal({ payloadBytes: 101 }), RefusedReason.TOO_LARGE);
  // The health call does not count against the capacity.
  connection.call(2, 'rollcall.health', '', { epoch: 5n, token: new Uint8Array() });
  assert.equal((await connection.next('result')).tag, 2);
  void device.close();
  assert.equal(await refusal({}), RefusedReason.STOPPING);
  waiting.open();
  await connection.closed.next('the close frame');
});

withDevice('the wildcard handler receives unregistered actions', {
  actions: { echo: () => 'own', '*': (_, { action }) => action },
}, async ({ connection }) => {
  const answers = { echo: '"own"', toString: '"toString"', 'rollcall.health': '' };
  for (const [at, [action, expected]] of Object.entries(answers).entries()) {
    connection.call(at + 1, action, '');
    assert.equal(text((await connection.next('result')).payload), expected);
  }
});

test('a cancelled handler is aborted and holds capacity until it returns', async (t) => {
  const started = createGate();
  const stop = createGate();
  const actions = {
    work: async (_, { signal }) => {
      started.open();
      await new Promise((resolve) => signal.addEventListener('abort', resolve));
      await stop.opened;
    },
  };
  const node = await MockNode.start(t);
  start(t, node.url, { capacity: 1, actions });
  const connection = await node.accept();
  await connection.attach();
  connection.call(1, 'work');
  await started.opened;
  connection.send({ slot: 1, cancel: { tag: 1 } });
  connection.call(2, 'work');
  assert.equal((await connection.next('refused')).reason, RefusedReason.BUSY);
  stop.open();
  assert.deepEqual(await connection.next('cancelled'), { tag: 1, executed: true, token: new Uint8Array() });
  // The deadline aborts the handler even without a `Cancel`.
  connection.call(3, 'work', '', { remaining: { seconds: 0n, nanos: 1_000_000 } });
  assert.equal((await connection.next('cancelled')).tag, 3);
});

withDevice('large payloads are chunked with credit-based flow control', plain, async ({ connection }) => {
  const long = 'abcdefghijklmnopqrstuvwxyz';
  connection.call(1, 'echo', long.slice(0, 10), { payloadBytes: 26 });
  assert.deepEqual(await connection.next('credit'), { tag: 1, bytes: 16, messages: 0 });
  connection.send({ slot: 1, chunk: { tag: 1, data: Buffer.from(long.slice(10, 20)) } });
  connection.send({ slot: 1, chunk: { tag: 1, data: Buffer.from(long.slice(20)), last: true } });
  const first = await connection.next('result');
  assert.deepEqual([text(first.payload), first.payloadBytes], [long.slice(0, 10), 26]);
  // The remaining chunks wait for credit without blocking other results.
  connection.call(2, 'echo', 'small');
  assert.equal((await connection.next('result')).tag, 2);
  connection.send({ slot: 1, credit: { tag: 1, bytes: 16 } });
  const parts = [await connection.next('chunk'), await connection.next('chunk')];
  assert.deepEqual(parts.map(({ data, last }) => [text(data), last]), [[long.slice(10, 20), false], [long.slice(20), true]]);
  // Chunks that do not add up to the announced length cause a reconnect.
  connection.call(3, 'echo', 'abc', { payloadBytes: 26 });
  await connection.next('credit');
  connection.send({ slot: 1, chunk: { tag: 3, data: Buffer.from('d'), last: true } });
  assert.equal(await connection.closed.next('the connection to close'), 4_000);
});

test('an oversized reply fails with an error that reports its size', async (t) => {
  const node = await MockNode.start(t);
  start(t, node.url, { actions: { large: () => new Uint8Array(101) } });
  const connection = await node.accept();
  await connection.attach({ welcome: { maxPayloadBytes: 100 } });
  connection.call(1, 'large');
  const { payload, payloadBytes, error } = await connection.next('result');
  assert.deepEqual([payload.length, payloadBytes], [0, 101]);
  assert.match(error.message, /101 bytes; the node's limit is 100/);
});

test('small frames overtake the chunks of a large result', async (t) => {
  const bytes = new Uint8Array(16 * 1024 * 1024).map((_, at) => at % 251);
  const node = await MockNode.start(t);
  start(t, node.url, { actions: { large: () => bytes } });
  const connection = await node.accept();
  await connection.attach({ welcome: { chunkBytes: 65_536 } });
  connection.send({ window: { bytes: bytes.length } });
  connection.call(1, 'large');
  const parts = [(await connection.next('result')).payload];
  connection.send({ ping: { number: 7n } });
  let pongAt = 0;
  for (let last = false; !last; ) {
    const part = await connection.any();
    if (part.pong) pongAt = parts.length;
    else parts.push(part.chunk.data);
    last = !!part.chunk?.last;
  }
  assert.ok(
    pongAt > 0 && pongAt < parts.length / 2,
    `Pong should overtake the result, but arrived after ${pongAt} of ${parts.length} chunks`,
  );
  assert.ok(Buffer.concat(parts).equals(bytes));
});

test('reconnects and delivers results on the new connection', async (t) => {
  const gates = { running: createGate(), late: createGate() };
  const node = await MockNode.start(t);
  const wait = async (name, { signal }) => {
    signal.addEventListener('abort', gates[name].open);
    await gates[name].opened;
    return name;
  };
  const actions = { done: () => 'done', wait };
  const { states } = start(t, node.url, { actions });
  const json = { contentType: 'application/json' };
  let connection = await node.accept();
  const { instance } = await connection.attach();
  connection.call(1, 'done');
  connection.call(2, 'wait', '"running"', json);
  connection.call(3, 'wait', '"late"', json);
  connection.call(4, 'done', 'part', { payloadBytes: 99 });
  // The result of the first call and credit for the last one, in any order.
  assert.deepEqual([await connection.any(), await connection.any()].map(({ result, credit }) => (result ?? credit).tag).sort(), [1, 4]);
  connection.cut();
  connection = await node.accept();
  gates.running.open();
  const attach = await connection.attach({ resumed: true, replay: true });
  assert.deepEqual([attach.instance, attach.attachNumber, attach.newestEpoch, text(attach.resumeToken)], [instance, 2, 1n, 'resume']);
  // The handler of t2 may or may not have ended before the Attach. Calls that never started are not
  // listed.
  assert.deepEqual(tokens([...attach.running, ...attach.finished]), ['t1', 't2', 't3']);
  assert.ok(tokens(attach.running).includes('t3') && tokens(attach.finished).includes('t1'));
  assert.deepEqual([attach.gone, attach.listsAll], [[], true]);
  const answers = [await connection.next('result'), await connection.next('result')];
  assert.deepEqual(answers.map(({ tag, token, payload }) => [tag, text(token), text(payload)]).sort(), [[0, 't1', '"done"'], [0, 't2', '"running"']]);
  // A call from an earlier connection is cancelled by its token.
  connection.send({ slot: 1, cancel: { token: Buffer.from('t3') } });
  assert.deepEqual(await connection.next('cancelled'), { tag: 0, executed: true, token: new Uint8Array(Buffer.from('t3')) });
  assert.deepEqual(states.map(({ name }) => name), ['attached', 'waiting', 'attached']);
});

test('Attach lists a call that finished during a disconnect, as long as its caller may still be waiting', async (t) => {
  const gate = createGate();
  const node = await MockNode.start(t);
  const clock = performance.now.bind(performance);
  let clockOffset = 0;
  t.mock.method(performance, 'now', () => clock() + clockOffset);
  const { device } = start(t, node.url, { actions: { wait: async () => (await gate.opened, 'done') } });
  let connection = await node.accept();
  // With these settings, a node waits up to 100 s for the result of a disconnected device.
  const welcome = { resumeWindow: { seconds: 40n, nanos: 0 } };
  await connection.attach({ welcome });
  connection.call(1, 'wait');
  connection.send({ ping: { number: 1n } });
  await connection.next('pong');
  connection.cut();
  while (device.state.name !== 'waiting') await new Promise((resolve) => setTimeout(resolve, 1));
  gate.open();
  await new Promise((resolve) => setTimeout(resolve, 1));
  clockOffset = 90_000;
  connection = await node.accept();
  const attach = await connection.attach({ welcome });
  assert.deepEqual([tokens(attach.finished), attach.listsAll], [['t1'], true]);
});

test('an idempotent call runs once', async (t) => {
  const gate = createGate();
  let runs = 0;
  const node = await MockNode.start(t);
  start(t, node.url, { capacity: 1, actions: { work: async () => (await gate.opened, (runs += 1)) } });
  const connection = await node.accept();
  await connection.attach();
  const same = { idempotent: true, requestId: 'r' };
  for (const [tag, payload] of [[1, 'x'], [2, 'x'], [3, 'y']]) connection.call(tag, 'work', payload, same);
  assert.equal((await connection.next('refused')).reason, RefusedReason.REQUEST_ID_CONFLICT);
  // One waiter can cancel without affecting the others.
  connection.send({ slot: 1, cancel: { tag: 1 } });
  assert.equal((await connection.next('cancelled')).tag, 1);
  connection.call(4, 'work');
  assert.equal(
    (await connection.next('refused')).reason,
    RefusedReason.BUSY,
    'shared execution should still count against capacity',
  );
  gate.open();
  const answers = [await connection.next('result')];
  connection.call(5, 'work', 'x', same);
  answers.push(await connection.next('result'));
  assert.deepEqual(answers.map(({ tag, token, payload }) => [tag, text(token), text(payload)]), [[2, 't2', '1'], [5, 't5', '1']]);
  assert.equal(runs, 1);
  connection.call(6, 'work', 'x', { ...same, caller: 'token:other' });
  assert.equal(text((await connection.next('result')).payload), '2', 'another caller should not get the stored reply');
});

test('after GoAway, the device attaches to another node before closing the old connection', async (t) => {
  const gate = createGate();
  const [one, other] = [await MockNode.start(t), await MockNode.start(t)];
  const actions = { wait: async () => (await gate.opened, 'done'), now: () => 'now' };
  const { states } = start(t, one.url, { actions });
  const old = await one.accept();
  await old.attach();
  old.call(1, 'wait');
  old.send({ goAway: { code: 1, reconnectAfter: { seconds: 0n, nanos: 1_000_000 }, preferAddrs: [other.host] } });
  const connection = await other.accept();
  old.call(2, 'now');
  assert.equal((await old.next('result')).tag, 2, 'old connection should serve calls until the new one is attached');
  const attach = await connection.attach({ epoch: 2n });
  assert.deepEqual([tokens(attach.running), attach.listsAll], [['t1'], false]);
  connection.call(1, 'now', '', { epoch: 2n });
  await connection.next('result');
  old.call(3, 'now');
  assert.equal(
    (await old.next('refused')).reason,
    RefusedReason.STALE_EPOCH,
    'old connection should refuse calls once the new one is attached',
  );
  old.send({ slot: 1, superseded: { winnerEpoch: 2n, sameInstance: true } });
  gate.open();
  assert.equal(text((await old.next('result')).payload), '"done"');
  assert.equal(await old.closed.next('the connection to close'), 1_000);
  assert.deepEqual(states.map(({ name }) => name), ['attached', 'attached']);
});

withDevice('responds to Reauth with a fresh token', { actions: {}, token: (() => {
  let number = 0;
  return () => `token ${(number += 1)}`;
})() }, async ({ connection }) => {
  connection.send({ reauth: { within: { seconds: 60n, nanos: 0 } } });
  assert.deepEqual(await connection.next('credentials'), { token: 'token 2' });
});

test('a permanent refusal stops the device with the reason', async (t) => {
  const node = await MockNode.start(t);
  const { device } = start(t, node.url);
  const connection = await node.accept();
  await connection.next('hello');
  connection.send({ welcome: { protocol: 1 } });
  await connection.next('attach');
  connection.send({ slot: 1, attachRefused: { code: 8, message: 'groups: too long' } });
  await assert.rejects(device.ready(), /groups: too long/);
  assert.deepEqual(device.state, { name: 'stopped', why: 'groups: too long', code: 'INVALID' });
});

test('a rejected token is retried with a long backoff', async (t) => {
  const node = await MockNode.start(t);
  const waiting = createGate();
  start(t, node.url, { onState: waiting.open });
  const connection = await node.accept();
  connection.send({ goAway: { code: 9, message: 'the token has expired' } });
  const { retryIn, ...state } = await waiting.opened;
  assert.deepEqual(state, { name: 'waiting', why: 'the token has expired', code: 'UNAUTHENTICATED' });
  assert.ok(retryIn >= 1_000 && retryIn <= 2_000, `${retryIn}`);
});

withDevice('reconnects after a heartbeat timeout', {
  actions: {}, attached: { welcome: { heartbeatInterval: { seconds: 0n, nanos: 50_000_000 } } },
}, async ({ node, connection, states }) => {
  assert.equal(await connection.closed.next('the connection to close'), 4_000);
  await (await node.accept()).attach();
  assert.match(states[1].why, /heartbeat timeout: no frame received for two heartbeat intervals/);
});

test('retries a failing token function', async (t) => {
  const node = await MockNode.start(t);
  const answers = [() => Promise.reject(new TypeError('Failed to fetch')), () => ({ token: 'in an object' }), () => 'secret'];
  const { states } = start(t, node.url, { token: () => answers.shift()() });
  const connection = await node.accept();
  assert.match(connection.headers['sec-websocket-protocol'], /rollcall\.bearer\.c2VjcmV0$/);
  // A token failure is not treated as a refusal, so a page reconnects soon after its network
  // returns.
  assert.deepEqual(states.map(({ name, code }) => [name, code]), Array(2).fill(['waiting', 'UNSPECIFIED']));
  assert.match(states[0].why, /^failed to get a token: TypeError: Failed to fetch$/);
  assert.match(states[1].why, /^failed to get a token: TypeError: token must be a string, not a value of type Object$/);
});

test('a hanging token function times out and is retried', async (t) => {
  const node = await MockNode.start(t);
  t.mock.timers.enable({ apis: ['setTimeout'] });
  let asked = 0;
  const { device } = start(t, node.url, { token: () => ((asked += 1), new Promise(() => {})) });
  t.mock.timers.tick(60_000);
  assert.match(device.state.why, /failed to get a token/);
  t.mock.timers.tick(1_000);
  assert.equal(asked, 2);
});

test('close() delivers pending results before detaching', async (t) => {
  const gate = createGate();
  const node = await MockNode.start(t);
  const { device } = start(t, node.url, { actions: { wait: async () => (await gate.opened, 'done') } });
  const connection = await node.accept();
  await connection.attach();
  connection.call(1, 'wait');
  connection.send({ ping: { number: 1n } });
  await connection.next('pong');
  const closed = device.close();
  gate.open();
  assert.equal(text((await connection.next('result')).payload), '"done"');
  await connection.next('detach');
  assert.equal(await connection.closed.next('the connection to close'), 1_000);
  await closed;
  assert.deepEqual(device.state, { name: 'stopped' });
});

test('the constructor rejects invalid addresses and options', () => {
  const options = { id: 'd1', group: 'g', actions: {} };
  const bad = [
    ['ftp://h:1', {}], ['h:7401', {}], ['ws://h:1/?token=secret', {}], [[], {}],
    ['ws://h:1', { id: '' }], ['ws://h:1', { group: [] }], ['ws://h:1', { actions: { a: 'b' } }],
    ['ws://h:1', { capacity: 0 }], ['ws://h:1', { capacity: Infinity }],
  ];
  for (const [url, invalid] of bad) assert.throws(() => new Device(url, { ...options, ...invalid }), TypeError, `${url}`);
});

test('a call is listed once after each interrupted upload of its large reply', (t) => {
  let time = 0;
  t.mock.method(performance, 'now', () => time);
  const connect = () => ({ acks: new Acks(() => {}), calls: new Map(), streamRequests: new Map(), maxPayload: 2 ** 20, reply() {}, release() {}, signalLiveness() {}, flush() {} });
  const calls = new Calls({ handler: () => () => new Uint8Array(100_000) }, 1, () => undefined, {});
  const listed = () => [calls.lists().finished, calls.lists().gone].map(tokens);
  const [first, second] = [connect(), connect()];
  calls.take(first, { tag: 1, token: Buffer.from('t1'), epoch: 1n, action: 'a', payload: new Uint8Array(), payloadBytes: 0, contentType: '', metadata: {} }, 1n);
  time += 600_000;
  calls.lost(first);
  assert.deepEqual(listed(), [['t1'], []]);
  calls.replay(second);
  time += 600_000;
  // Later results evict this one.
  second.acks.removeAll();
  calls.lost(second);
  assert.deepEqual(listed(), [[], ['t1']]);
});

test('dials preferred nodes, then the node of the last successful attach, then the rest', () => {
  const servers = new Servers(['wss://a:1', 'https://b:1/', 'wss://c:1/rollcall'], true);
  const next = (times) => Array.from({ length: times }, () => servers.next(0).slice(6));
  assert.deepEqual(next(3), ['a:1/v1/attach', 'b:1/v1/attach', 'c:1/rollcall/v1/attach']);
  servers.good('wss://b:1/v1/attach');
  servers.prefer(['x:9', 'http://c:1', 'no address']);
  assert.deepEqual(next(4), ['x:9/v1/attach', 'c:1/rollcall/v1/attach', 'b:1/v1/attach', 'a:1/v1/attach']);
  servers.heartbeatTimedOut('wss://b:1/v1/attach');
  assert.ok(servers.timeout('wss://b:1/v1/attach') < servers.timeout('wss://a:1/v1/attach'));
  assert.equal(servers.timeout('wss://b:1/v1/attach'), servers.timeout('wss://a:1/v1/attach'), 'only the first dial should be short');
  servers.avoid('wss://b:1/v1/attach');
  assert.deepEqual(next(3).at(-1), 'b:1/v1/attach');
  servers.learn(['a:1', 'd:1']);
  assert.equal(servers.size, 4);
  // A page connects only to its configured addresses.
  const inPage = new Servers('wss://a:1', false);
  inPage.prefer(['10.0.0.1:7401']);
  inPage.learn(['10.0.0.1:7401']);
  assert.deepEqual([inPage.next(), inPage.next()], Array(2).fill('wss://a:1/v1/attach'));
});

test('usualCauses() lists the browser restrictions that apply to a URL', () => {
  const causes = (url, protocol, hostname) => usualCauses(url, { protocol, hostname });
  assert.equal(usualCauses('ws://h:1', undefined), '');
  assert.match(causes('wss://h:1', 'https:', 'h'), /Content-Security-Policy.*certificate is not trusted$/);
  assert.match(causes('ws://h:1', 'https:', 'h'), /may open only wss:/);
  assert.match(causes('ws://192.168.1.2:1', 'http:', 'example.com'), /local address$/);
  assert.doesNotMatch(causes('ws://localhost:1', 'http:', 'localhost'), /local address/);
});
