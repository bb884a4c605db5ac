// Tests devices and callers against real nodes.
// cluster-tests/tests/integration/libraries/javascript.rs starts the nodes and passes their
// comma-separated addresses in ROLLCALL_API (http://…) and ROLLCALL_DEVICES (ws://…).
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import test from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { Client, Device } from 'rollcall-gateway';

const { ROLLCALL_API: api = '', ROLLCALL_DEVICES: devices = '' } = process.env;
const skip = !api && 'NOT RUN: ROLLCALL_API is not set';
const [apis, ports] = [api.split(','), devices.split(',')];

/** How long calls wait for a device's registration to reach all nodes, in milliseconds. */
const connectWait = 20_000;

/** Attaches a device that is closed after the test. */
async function attach(t, urls, options) {
  const device = new Device(urls, options);
  t.after(() => device.close({ grace: 0 }));
  await device.ready();
  return device;
}

/**
 * A proxy in front of a node's port, which counts the bytes in both directions and can cut its
 * connections.
 */
async function startProxy(t, url) {
  const { protocol, hostname, port } = new URL(url);
  const open = new Set();
  const cut = () => open.forEach((socket) => socket.destroy());
  const traffic = { bytes: 0, connections: 0 };
  const server = createServer((device) => {
    traffic.connections += 1;
    const node = connect(Number(port), hostname);
    for (const [from, to] of [[device, node], [node, device]]) {
      open.add(from);
      from.on('data', ({ length }) => (traffic.bytes += length)).pipe(to);
      from.on('error', () => {});
      from.on('close', () => (open.delete(from), to.destroy()));
    }
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => (cut(), server.close()));
  return { url: `${protocol}//127.0.0.1:${server.address().port}`, cut, traffic };
}

/** Returns a client behind a proxy, once `echo` of `group` is callable and a stream is open. */
async function multiplexing(t, group) {
  const proxy = await startProxy(t, apis[0]);
  const byHttp = t.mock.fn(fetch);
  const client = new Client(proxy.url, { fetch: byHttp, multiplex: true });
  // On a slow machine, the first calls use HTTP while the handshake continues.
  do {
    byHttp.mock.resetCalls();
    await client.call(group, 'echo', undefined, { connectWait });
  } while (byHttp.mock.callCount());
  return { client, ...proxy };
}

/** Attaches a device, and waits until every node lets it stream, which takes feature level 9. */
async function attachStreaming(t, urls, id, actions, options) {
  // The reply of `probe` has two pieces if it is streamed, and one if it is collected.
  const device = await attach(t, urls, { id, group: id, actions: { ...actions, *probe() { yield* 'ab'; } }, ...options });
  for (const api of apis) {
    const client = new Client(api);
    while ((await collect(await client.streamReply(id, 'probe', undefined, { connectWait }))).length < 2) await sleep(50);
  }
  return device;
}

async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

test('1,000 concurrent calls each receive their own reply', { skip }, async (t) => {
  // Delay the first half of the calls, so that replies arrive out of order.
  const actions = {
    double: async (number) => {
      await new Promise((resolve) => setTimeout(resolve, number < 500 ? 200 : 10));
      return { number, double: 2 * number };
    },
  };
  for (const [at, port] of ports.entries()) await attach(t, port, { id: `js-many-${at}`, group: 'js-many', capacity: 1_000, actions });
  const client = new Client(apis);
  await client.call('js-many', 'double', 0, { connectWait });
  const numbers = Array.from({ length: 1_000 }, (_, number) => number);
  const answers = await Promise.all(numbers.map(async (number) => (await client.call('js-many', 'double', number)).value));
  assert.deepEqual(answers, numbers.map((number) => ({ number, double: 2 * number })));
});

test('a running call completes after its device reconnects', { skip }, async (t) => {
  const { url, cut } = await startProxy(t, ports[0]);
  let finish;
  let begun;
  const hasBegun = new Promise((resolve) => (begun = resolve));
  const finished = new Promise((resolve) => (finish = resolve));
  let runs = 0;
  const states = [];
  const actions = { wait: async () => (begun(), (runs += 1), await finished, 'after the cut') };
  await attach(t, url, { id: 'js-cut', group: 'js-cut', actions, onState: ({ name }) => states.push(name) });
  const call = new Client(apis).call('js-cut', 'wait', undefined, { connectWait });
  await hasBegun;
  cut();
  while (states.length < 2) await new Promise((resolve) => setTimeout(resolve, 10));
  finish();
  assert.equal((await call).value, 'after the cut');
  assert.deepEqual([states.slice(0, 2), states.at(-1), runs], [['attached', 'waiting'], 'attached', 1]);
});

test('round-trips a 16 MiB payload', { skip }, async (t) => {
  await attach(t, ports, { id: 'js-large', group: 'js-large', actions: { reverse: (bytes) => bytes.reverse() } });
  const bytes = new Uint8Array(16 * 1024 * 1024).map((_, at) => (at * 7 + (at >> 12)) % 256);
  const { value, deviceId } = await new Client(apis).call('js-large', 'reverse', bytes, { connectWait });
  assert.equal(deviceId, 'js-large');
  assert.ok(Buffer.from(value).equals(Buffer.from(bytes).reverse()));
});

test('failures report their reason and outcome', { skip }, async (t) => {
  // Aborting the call must abort the handler.
  const abort = new AbortController();
  const stopped = new Promise((resolve) => {
    const actions = {
      fail: () => Promise.reject(new RangeError('no such room')),
      wait: (_, { signal }) => new Promise((end) => (signal.addEventListener('abort', () => resolve(end())), abort.abort())),
    };
    void attach(t, ports, { id: 'js-fail', group: 'js-fail', actions });
  });
  const client = new Client(apis);
  const failure = (...call) => client.call(...call).then(
    () => assert.fail('call should have failed'),
    ({ reason, outcome, message }) => ({ reason, outcome, message }),
  );
  assert.deepEqual(await failure('js-fail', 'fail', undefined, { connectWait }), {
    reason: 'DEVICE_ERROR', outcome: 'EXECUTED', message: 'DEVICE_ERROR: RangeError: no such room (EXECUTED)',
  });
  const { reason, outcome } = await failure('js-fail', 'nonsense', undefined, { connectWait });
  assert.deepEqual([reason, outcome], ['ACTION_UNKNOWN', 'NOT_EXECUTED']);
  assert.equal((await failure('js-nobody', 'a')).reason, 'NO_DEVICE');
  assert.equal((await failure('js-fail', 'wait', undefined, { connectWait, signal: abort.signal })).reason, 'CANCELLED');
  await stopped;
});

test('calls have the same results on a stream and over HTTP', { skip }, async (t) => {
  const actions = {
    echo: (value) => value,
    context: (_, { group, metadata, contentType }) => ({ group, metadata, contentType }),
    fail: () => Promise.reject(new Error('broken')),
    hang: (_, { signal }) => once(signal, 'abort'),
  };
  await attach(t, ports[0], { id: 'js-same', group: 'js-same', labels: { site: 'hz1' }, actions, onError: () => {} });
  const calls = [
    ['echo'], ['echo', new Uint8Array(500_000).fill(7)], ['context', 1, { metadata: { userId: 'ü' }, labels: { site: 'hz1' } }], ['fail'], ['nonsense'],
    ['echo', 1, { device: 'nobody' }], ['echo', 1, { minIndex: 'x' }], ['echo', 1, { affinityKey: 'k', minIndex: '1' }],
  ];
  const [multiplexed, plain] = [await multiplexing(t, 'js-same'), new Client(apis[0], { multiplex: false })];
  for (const [action, value, options] of calls) {
    const [one, other] = await Promise.all([multiplexed.client, plain].map((client) => (
      client.call('js-same', action, value, { requestId: 'r', ...options }).then(
        ({ index, ...answer }) => ({ ...answer, hasIndex: /^[1-9]\d*$/.test(index) }),
        (error) => ({ ...error, message: error.message }),
      )
    )));
    assert.deepEqual(one, other);
  }
  await assert.rejects(multiplexed.client.call('js-same', 'hang', 1, { timeout: 2_000 }), { reason: 'DEADLINE', outcome: 'UNKNOWN' });
});

test('concurrent calls share a connection, and fail with an UNKNOWN outcome when it is lost', { skip }, async (t) => {
  let running = 0;
  const hang = async (_, { signal }) => ((running += 1), await once(signal, 'abort'), (running -= 1));
  await attach(t, ports[0], { id: 'js-shared', group: 'js-shared', capacity: 100, actions: { echo: () => {}, hang } });
  const { client, cut, traffic } = await multiplexing(t, 'js-shared');
  const before = traffic.connections;
  const calls = Array.from({ length: 50 }, () => client.call('js-shared', 'hang').catch(({ outcome }) => outcome));
  while (running < 50) await sleep(10);
  assert.ok(traffic.connections - before <= 1, `${traffic.connections - before} new connections`);
  cut();
  assert.deepEqual(new Set(await Promise.all(calls)), new Set(['UNKNOWN']));
  // Losing the stream cancels its calls.
  while (running) await sleep(10);
});

test('replies are compressed from the device to the caller', { skip }, async (t) => {
  const rows = Array.from({ length: 10_000 }, (_, id) => ({ id, name: 'a row of a table', isOpen: true }));
  const [uplink, downlink] = [await startProxy(t, ports[0]), await startProxy(t, apis.at(-1))];
  await attach(t, uplink.url, { id: 'js-gzip', group: 'js-gzip', heartbeat: 300_000, actions: { rows: () => rows } });
  for (const [multiplex, compression] of [[true, true], [true, false], [false, true], [false, false]]) {
    uplink.traffic.bytes = downlink.traffic.bytes = 0;
    const { value, metadata, contentType } = await new Client(downlink.url, { multiplex, compression }).call('js-gzip', 'rows', undefined, { connectWait });
    assert.deepEqual([value, metadata, contentType], [rows, {}, 'application/json']);
    assert.deepEqual([uplink.traffic.bytes < 100_000, downlink.traffic.bytes < 100_000], [compression, compression]);
  }
});

test('a queued command runs when its device connects', { skip }, async (t) => {
  // Use a single node, because other nodes may apply the command's completion slightly later.
  const { commands } = new Client(apis[0]);
  // Attach and close the device, so that it is registered but offline.
  const first = new Device(ports[0], { id: 'js-late', group: 'js-late', actions: {} });
  await first.ready();
  await first.close();
  const { command, count, key } = await commands.send('js-late', 'double', 21, { device: 'js-late', metadata: { by: 'test' } });
  assert.deepEqual([command.state, count, command.deviceId], ['QUEUED', 1, 'js-late']);
  assert.equal(
    (await commands.send('js-late', 'double', 21, { device: 'js-late', key })).command.id,
    command.id,
    'resending a key should return the same command',
  );
  const states = [];
  const ended = (async () => {
    for await (const { state, endTime } of commands.watch({ key })) {
      states.push(state);
      if (endTime) return;
    }
  })();
  const runs = [];
  const double = async (value, { metadata }) => {
    runs.push(metadata);
    // Run long enough for the watch to observe the RUNNING state.
    await new Promise((resolve) => setTimeout(resolve, 2_000));
    return 2 * value;
  };
  await attach(t, ports.at(-1), { id: 'js-late', group: 'js-late', actions: { double } });
  await ended;
  assert.deepEqual([states.at(-1), states.includes('RUNNING')], ['SUCCEEDED', true], `${states}`);
  const { answer, value, startTime, attempts } = await commands.get(command.id);
  assert.deepEqual([answer.value, value, attempts, runs], [42, 21, 1, [{ by: 'test' }]]);
  assert.ok(startTime >= command.createTime);
  const listed = [];
  for await (const { id } of commands.list({ group: 'js-late', key, states: ['SUCCEEDED'] })) listed.push(id);
  assert.deepEqual(listed, [command.id]);
  assert.equal((await commands.count({ key })).succeeded, 1);
  const all = await commands.cancelAll(key);
  assert.deepEqual([all.cancelled, all.count], [0, 1]);
});

test('device events reach subscribers on other nodes', { skip }, async (t) => {
  const events = new Client(apis.at(-1)).events({ group: 'js-news', topic: 'door*' });
  await events.ready();
  const device = await attach(t, ports[0], { id: 'js-news', group: 'js-news', actions: {} });
  // Emit repeatedly, because the subscription takes a moment to reach the device's node.
  const emitting = setInterval(() => void device.emit('door/1', { open: true }), 100);
  t.after(() => clearInterval(emitting));
  for await (const { topic, value, deviceId, groups } of events) {
    assert.deepEqual([topic, value, deviceId, groups], ['door/1', { open: true }, 'js-news', ['js-news']]);
    break;
  }
});

test('an action added after attaching is callable and can close the device', { skip }, async (t) => {
  const device = await attach(t, ports[0], { id: 'js-update', group: 'js-update', actions: {} });
  assert.equal(await device.action('quit', async () => (await device.close({ grace: 600_000 }), 'bye')), true);
  assert.equal((await new Client(apis[0]).call('js-update', 'quit', undefined, { connectWait })).value, 'bye');
  await device.close();
  assert.equal(device.state.name, 'stopped');
});

test('calls and commands preserve metadata names', { skip }, async (t) => {
  await attach(t, ports[0], { id: 'js-names', group: 'js-names', actions: { names: (_, { metadata }) => metadata } });
  const client = new Client(apis[0]);
  const metadata = { plain: '', userId: '1', userid: '2', user_id: 'a=b, c+d', 'Größe': '😀' };
  assert.deepEqual((await client.call('js-names', 'names', undefined, { metadata, connectWait })).value, metadata);
  const { key } = await client.commands.send('js-names', 'names', undefined, { metadata, device: 'js-names' });
  for await (const { answer, endTime } of client.commands.watch({ key })) {
    if (endTime) return assert.deepEqual(answer.value, metadata);
  }
});

test('a streamed reply arrives intact while the connections of both ends are cut', { skip }, async (t) => {
  const [uplink, downlink] = [await startProxy(t, ports[0]), await startProxy(t, apis.at(-1))];
  const [sent, received] = [createHash('sha256'), createHash('sha256')];
  function* file() {
    for (let count = 0; count < 200; count += 1) {
      const piece = randomBytes(100_000);
      sent.update(piece);
      yield piece;
    }
  }
  await attachStreaming(t, uplink.url, 'js-file', { file }, { onState: () => {} });
  const faults = [uplink.cut, downlink.cut, uplink.cut];
  let bytes = 0;
  for await (const piece of await new Client(downlink.url).streamReply('js-file', 'file')) {
    received.update(piece);
    bytes += piece.length;
    // The timer lets the next read start first.
    if (faults.length && bytes > (4 - faults.length) * 4_000_000) setTimeout(faults.shift(), 1);
  }
  assert.deepEqual([bytes, received.digest('hex'), faults], [20_000_000, sent.digest('hex'), []]);
});

test('a device of capacity 1 is free after its stream has ended, failed or been left', { skip }, async (t) => {
  let stopped = 0;
  const actions = {
    plain: () => ({ isPlain: true }),
    *count() {
      yield* [{ n: 1 }, { n: 2 }];
    },
    *fail() {
      yield 'whole\npartial';
      throw new Error('out of paper');
    },
    async *follow(_, { signal }) {
      try {
        yield 'first\n';
        await sleep(600_000, undefined, { signal });
      } finally {
        stopped += 1;
      }
    },
  };
  await attachStreaming(t, ports[0], 'js-one', actions, { capacity: 1, onError: () => {} });
  for (const multiplex of [true, false]) {
    const client = new Client(apis, { multiplex });
    const open = (action) => client.streamReply('js-one', action);
    const counted = await open('count');
    assert.deepEqual([counted.deviceId, counted.contentType, counted.metadata], ['js-one', 'application/x-ndjson', {}]);
    assert.deepEqual(await collect(counted.jsonLines()), [{ n: 1 }, { n: 2 }]);
    const lines = (await open('fail')).lines();
    assert.equal((await lines.next()).value, 'whole');
    await assert.rejects(lines.next(), { reason: 'DEVICE_ERROR', outcome: 'EXECUTED', message: /out of paper/ });
    for await (const line of (await open('follow')).lines()) if (line === 'first') break;
    assert.deepEqual(await collect((await open('plain')).jsonLines()), [{ isPlain: true }]);
    assert.equal(String(Buffer.from((await client.call('js-one', 'count')).value)), '{"n":1}\n{"n":2}\n');
  }
  assert.equal(stopped, 2);
});

test('an endless reply is too large for a plain call, and is cut when its device restarts', { skip }, async (t) => {
  function* endless() {
    for (const piece = new Uint8Array(100_000); ; ) yield piece;
  }
  const device = await attachStreaming(t, ports[0], 'js-endless', { endless });
  const client = new Client(apis);
  await assert.rejects(client.call('js-endless', 'endless'), { reason: 'PAYLOAD_TOO_LARGE', outcome: 'EXECUTED' });
  const reply = await client.streamReply('js-endless', 'endless');
  await device.close({ grace: 0 });
  await attachStreaming(t, ports.at(-1), 'js-endless', { endless });
  await assert.rejects(collect(reply), { reason: 'DEVICE_LOST', outcome: 'EXECUTED' });
});

/** Attaches the devices `GROUP-1` to `GROUP-4`, and returns a client that uses all nodes in turn. */
async function attachFleet(t, group, install) {
  for (const number of [1, 2, 3]) await attach(t, ports[number % ports.length], { id: `${group}-${number}`, group, labels: { site: 'a' }, actions: { install } });
  await attach(t, ports[0], { id: `${group}-4`, group, actions: { install } });
  return new Client(apis);
}

test('a rollout pauses at a failure, and is resumed and retried', { skip }, async (t) => {
  let runs = 0;
  const { rollouts, commands } = await attachFleet(t, 'js-waves', () => {
    runs += 1;
    if (runs <= 2) throw new Error('disk full');
  });
  const options = { key: 'v1', allDevices: true, waves: [25, 50, 100], waveWait: 0 };
  const { rollout: { id, devices, waves, waveWait, maxFailed }, refused } = await rollouts.start('js-waves', 'install', 1, options);
  assert.deepEqual([devices, waves, waveWait, maxFailed, refused], [4, [25, 50, 100], 0, 0, 0]);
  const paused = await rollouts.wait(id);
  assert.deepEqual([paused.state, paused.pauseReason, paused.failed, paused.notSent, runs], ['PAUSED', 'TOO_MANY_FAILURES', 1, 3, 1]);
  assert.deepEqual([await rollouts.get(id), await rollouts.list({ group: 'js-waves', key: 'v1' })], [paused, [paused]]);
  const [failed] = await collect(commands.list({ group: 'js-waves', states: ['FAILED'], minIndex: paused.revision }));
  assert.deepEqual([failed.rolloutId, failed.sender, failed.idempotent], [id, paused.sender, false]);

  assert.equal((await rollouts.resume(id)).retried, 0);
  assert.deepEqual([(await rollouts.wait(id)).failed, runs], [2, 2]);
  assert.equal((await rollouts.resume(id, { retryFailed: true })).retried, 2);
  const last = (await collect(rollouts.watch(id))).at(-1);
  assert.deepEqual([last.state, last.succeeded, last.failed, last.pauseReason, runs], ['COMPLETED', 4, 0, undefined, 6]);
});

test('a scheduled rollout is followed over a cut connection until it is cancelled', { skip }, async (t) => {
  const { rollouts } = await attachFleet(t, 'js-night', () => {});
  const startTime = new Date(Date.now() + 3_600_000);
  const options = { key: 'v1', labels: { site: 'a' }, maxFailedPercent: 2.5, startTime };
  const { rollout } = await rollouts.start('js-night', 'install', 1, options);
  assert.deepEqual(
    [rollout.state, rollout.devices, rollout.maxFailed, rollout.maxFailedPercent, rollout.waveWait, rollout.startTime],
    ['SCHEDULED', 3, undefined, 2.5, 120_000, startTime],
  );
  await assert.rejects(rollouts.start('js-night', 'install', 1, { key: 'v2', labels: { site: '' } }), { reason: 'NO_DEVICE' });
  await assert.rejects(rollouts.wait(rollout.id, { signal: AbortSignal.timeout(300) }), { reason: 'CANCELLED' });
  const proxy = await startProxy(t, apis[0]);
  const changes = new Client(proxy.url).rollouts.watch(rollout.id, { minIndex: rollout.revision });
  assert.equal((await changes.next()).value.state, 'SCHEDULED');
  const rest = collect(changes);
  proxy.cut();
  assert.equal((await rollouts.cancel(rollout.id)).cancelled, 3);
  assert.equal((await rest).at(-1).state, 'CANCELLED');
  await assert.rejects(rollouts.resume(rollout.id), { reason: 'ROLLOUT_ENDED' });
  await assert.rejects(rollouts.wait('999999'), { reason: 'UNKNOWN_ROLLOUT' });
});

test("the JavaScript examples in the documentation work", { skip }, async (t) => {
  const page = (section) => readFileSync(new URL(`../../../docs/${section}/javascript.md`, import.meta.url), 'utf8');
  // cluster_enrolment.test.js runs the examples that enrol.
  const manual = page('devices').replace(/^## Enrolment$.*?(?=^## )/ms, '') + page('calling');
  const [device, generator, caller, broadcaster, reader, command, rollout, subscriber] = [...manual.matchAll(/^```js\n(.*?)^```/gms)].map(([, code]) =>
    code.replaceAll('ws://127.0.0.1:7401', ports[0]).replaceAll('http://127.0.0.1:7400', apis.at(-1)),
  );
  assert.ok(
    device.trimEnd().split('\n').length <= 12 && caller.trimEnd().split('\n').length <= 5,
    'device example should fit in 12 lines and caller example in 5',
  );
  // Run in the package directory, from which `--eval` resolves the package's name.
  const run = (code) => {
    const running = spawn(process.execPath, ['--input-type=module', '--eval', code], { cwd: new URL('..', import.meta.url), stdio: ['ignore', 'pipe', 'inherit'] });
    t.after(() => running.kill());
    return running;
  };
  const outputOf = async (code) => Buffer.concat(await run(code).stdout.toArray()).toString();
  run(device);
  run(generator);
  // Wait until the device is reachable through every node, because the examples may use any of
  // them.
  for (const api of apis) {
    await new Client([api]).call('boards', 'add', { a: 0, b: 0 }, { connectWait });
    await new Client([api]).call('printers', 'print', { pages: 0 }, { connectWait });
  }
  assert.equal(await outputOf(caller), '3 board-1\n');
  assert.match(await outputOf(broadcaster), /^board-1 \[ 'add'.*\]\nboard-1 3\n$/);
  assert.equal(await outputOf(reader), 'printer-1 1\nprinter-1 2\nprinter-1 3\n');
  assert.match(await outputOf(command), /SUCCEEDED 3\n$/);
  assert.equal(await outputOf(rollout), 'COMPLETED 1 0\n');
  const board = await attach(t, ports[0], { id: 'board-2', group: 'boards', actions: {} });
  const emitting = setInterval(() => void board.emit('door', 'open'), 100);
  t.after(() => clearInterval(emitting));
  const [first] = await once(run(subscriber).stdout, 'data');
  assert.match(first.toString(), /^door board-2 open\n/);
});
