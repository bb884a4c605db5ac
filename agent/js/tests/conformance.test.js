// Tests conformance with the fixtures that all implementations of the device protocol share: golden
// scripts, released frames and the table of close codes.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import test from 'node:test';

import { advised, DIAL, MINUTE, pause, REFUSED } from '../src/backoff.js';
import { Assembly } from '../src/device/assembly.js';
import { closeCode } from '../src/device/close_codes.js';
import { FrameScheduler } from '../src/device/frame_scheduler.js';
import { callDigest, IdempotencyTable } from '../src/device/idempotency.js';
import { ReceiveCredit } from '../src/device/receive_credit.js';
import { ResultQueue } from '../src/device/result_queue.js';
import { OUT_OF_ORDER, StreamBuffer } from '../src/device/stream_buffer.js';
import { parseRequest } from '../src/stream_control.js';
import { decode, encode } from '../src/wire/codec.js';
import { AttachRequest, AttachResponse } from '../src/wire/frames.js';
import { runScript, project } from './scripts.js';

const repeat = (times, run) => Array.from({ length: Number(times) }, run);

test('FrameScheduler matches the golden script', () => {
  const frames = new FrameScheduler();
  frames.chunkBytes = 10;
  const missing = runScript('frame_scheduler.txt', {
    control: (name) => frames.pushControl(name),
    small: (name, times = 1) => void repeat(times, () => frames.pushSmall(name)),
    payload: (name, bytes) => frames.pushLarge(name, undefined, new Uint8Array(bytes)),
    large: (name, bytes) => frames.pushLarge(name, name, new Uint8Array(bytes)),
    window: (bytes) => void (frames.windowBytes = Number(bytes)),
    drop: (name) => `${frames.discard(name)} bytes`,
    credit: (name, bytes) => frames.addCredit(name, Number(bytes)),
    pop: () => {
      const sent = [];
      for (let next; (next = frames.pop()); ) sent.push(next.frame ?? `${next.key}+${next.data.length}${next.last ? '.' : ''}`);
      return sent.join(' ') || 'nothing';
    },
  });
  assert.deepEqual(missing, []);
});

test('ResultQueue matches the golden script', () => {
  const queue = new ResultQueue();
  queue.setChunkBytes(10);
  const missing = runScript('result_queue.txt', {
    pong: (times = 1) => void repeat(times, () => queue.push({ pong: { number: 1n } })),
    // This package uses a single slot.
    result: (slot, tag, bytes) => {
      const result = { tag: Number(tag), payload: new Uint8Array(Number(bytes)) };
      queue.pushResult(result, result.tag ? () => {} : undefined);
    },
    cancel: (slot, tag) => queue.cancel(Number(tag)),
    'ack-request': () => queue.requestAck(),
    window: (bytes) => queue.setWindow(Number(bytes)),
    credit: (slot, tag, bytes) => queue.addCredit(Number(tag), Number(bytes)),
    send: () => {
      const sent = [];
      for (let next; (next = queue.pop()); ) {
        const { result, chunk, cancelled } = next.frame;
        const name = cancelled ? `x${cancelled.tag}` : result ? `r${result.tag}` : chunk ? `${chunk.last ? 'l' : 'c'}${chunk.tag}` : next.frame.ackRequest ? 'a' : 'p';
        sent.push(name + (next.done ? '!' : ''));
      }
      return sent.join(' ');
    },
  });
  assert.deepEqual(missing, ['discard'], 'only the multi-device discard command should be skipped');
});

test('ReceiveCredit matches the golden script', () => {
  const granted = [];
  const credit = new ReceiveCredit(10, (name, bytes) => granted.push(`${name} ${bytes}`));
  const missing = runScript('receive_credit.txt', {
    begin: (name, bytes) => (credit.begin(name, Number(bytes)), granted.splice(0)),
    end: (name) => (credit.end(name), granted.splice(0)),
  });
  assert.deepEqual(missing, ['pass', 'take'], 'only the node-side pass and take commands should be skipped');
});

test('IdempotencyTable matches the golden script', () => {
  const table = new IdempotencyTable({ bytes: 100, names: 3, age: 1_000, waiters: 3 });
  const executions = {};
  const joined = {};
  const end = (now, key, answer, bytes) => `answers [${table.end(executions[key], answer, Number(bytes), Number(now)).join(' ')}]`;
  const missing = runScript('idempotency.txt', {
    call: (now, waiter, key, payload) => {
      const begun = table.begin(key, payload, waiter, Number(now));
      if (begun.refused) return `${waiter} is refused: ${begun.refused}`;
      if (begun.answer) return `${waiter} gets the ${begun.answer}`;
      joined[waiter] = executions[key] = begun.execute ?? begun.joined;
      return begun.execute ? `execute ${key}` : `${waiter} joins`;
    },
    started: () => {},
    executed: (now, key, bytes) => end(now, key, `answer of ${key}`, bytes),
    void: (now, key) => end(now, key, undefined, 0),
    leave: (now, waiter) => {
      const { waiters, key } = joined[waiter];
      if (waiters.size < 2) return waiters.has(waiter) ? `stop ${key}` : 'too late';
      waiters.delete(waiter);
      return `${waiter} leaves the others`;
    },
    vanish: (now, waiter) => (joined[waiter].waiters.delete(waiter), `${waiter} is gone`),
  }, (words) => words.splice(1, 1)[0]);
  assert.deepEqual(missing, ['find'], 'only the node-side find command should be skipped');
});

test('StreamBuffer matches the golden script', () => {
  let buffer;
  let now;
  const show = (bytes) => `[${Buffer.from(bytes)}]`;
  const describe = ([name, reply]) => {
    if (reply.error) return `${name} ${reply === OUT_OF_ORDER ? 'out-of-order' : `failed ${reply.error}`}`;
    return `${name} ${reply.status}${reply.payload ? ` ${show(reply.payload)}` : ''}`;
  };
  const commands = {
    new: () => void ([buffer, now] = [new StreamBuffer(10), 0]),
    push: (text) => buffer.push(Buffer.from(text)),
    take: (bytes) => show(buffer.take(Number(bytes))),
    end: () => buffer.end(),
    fail: (message) => buffer.end(message),
    read: (name, part, received, bytes, seconds) => {
      const request = parseRequest(`read ${'0'.repeat(32)} ${part} ${received} ${bytes}`);
      if (!request) return `${name} malformed`;
      const immediate = buffer.read(name, request.read, 1_000 * seconds, now);
      return immediate && describe(immediate);
    },
    cancel: (name) => buffer.remove(name),
    pass: (seconds) => void (now += 1_000 * seconds),
    room: () => (buffer.hasRoom ? 'room' : 'full'),
  };
  const withReplies = (command) => (...words) => {
    const effects = [command(...words)];
    for (let next; (next = buffer.nextReply(now)); ) effects.push(describe(next));
    return effects;
  };
  assert.deepEqual(runScript('stream.txt', Object.fromEntries(Object.entries(commands).map(([name, command]) => [name, withReplies(command)]))), []);
});

test('the call digest depends on both action and payload', () => {
  const bytes = (text) => new TextEncoder().encode(text);
  assert.equal(callDigest('a', bytes('xyz')), callDigest('a', bytes('xyz')));
  const all = [['a', 'xyz'], ['b', 'xyz'], ['a', 'xzy'], ['a', 'xy'], ['ab', 'c'], ['a', 'bc'], ['a', '']];
  assert.equal(new Set(all.map(([action, payload]) => callDigest(action, bytes(payload)))).size, all.length);
});

test('a chunked payload must match its announced length', () => {
  const part = (text) => new TextEncoder().encode(text);
  const assembly = new Assembly(part('abc'), 9);
  assert.equal(assembly.push(part('def'), false), undefined);
  assert.deepEqual(assembly.push(part('ghi'), true), part('abcdefghi'));
  for (const [expected, last] of [[9, true], [6, false], [5, true]]) {
    assert.throws(() => new Assembly(part('abc'), expected).push(part('def'), last), /do not add up/);
  }
});

test('close code handling matches the protocol documentation', () => {
  const document = readFileSync(new URL('docs/devices/protocol.md', project), 'utf8');
  const rows = document.slice(document.indexOf('\n| code | why | do | how |')).split('\n\n')[0].trim().split('\n').slice(2);
  const meaning = (what, how) => {
    if (what === '**do not**') return how.startsWith('not for a minute') ? 'minute' : how.startsWith('stop: ') && 'never';
    if (how.startsWith('slowly')) return 'slowly';
    return how.startsWith('on another ') ? 'elsewhere' : 'retry';
  };
  const table = rows.map((row) => {
    const [code, , what, how] = row.split('|').slice(1, -1).map((cell) => cell.trim());
    return [code.replaceAll('`', ''), meaning(what, how)];
  });
  assert.deepEqual(table.map((_, code) => [...closeCode(code)]), table);
  assert.equal(table.length, 14);
  assert.deepEqual(closeCode(99), closeCode(0), 'unknown close code should be treated as UNSPECIFIED');
});

test('backoff delays stay within the documented bounds', () => {
  const range = (of, failures) => [0, 1].map((random) => pause(of, failures, random));
  assert.deepEqual([0, 1, 2, 99].map((failures) => range(DIAL, failures)), [[100, 200], [200, 400], [400, 800], [15_000, 30_000]]);
  assert.deepEqual([0, 1, 99].map((failures) => range(REFUSED, failures)), [[1_000, 2_000], [2_000, 4_000], [30_000, 60_000]]);
  assert.deepEqual(range(MINUTE, 9), [60_000, 90_000]);
  assert.deepEqual([advised(1_000, 0), advised(1_000, 1)], [1_000, 1_100]);
});

test('frame encoding matches the released golden frames', () => {
  const text = (bytes) => new TextEncoder().encode(bytes);
  const duration = { seconds: 70_000n, nanos: 500_000_000 };
  const profile = { groups: ['sign', 'hz'], labels: { site: 'hz1' }, actions: ['echo', 'show'], capacity: 65_536, descriptions: {} };
  // As in proto/session/src/released_frames.rs.
  const frames = {
    agent: {
      Hello: { protocolMin: 1, protocolMax: 2, agent: 'agent/0.1.0', credit: true, windowBytes: 0, heartbeatInterval: undefined, streams: false, resends: false, acks: false },
      Attach: {
        namespace: 'blue', deviceId: 'phone-1', instance: 2n ** 64n - 1n, attachNumber: 3, profile, clusterId: 'k', newestEpoch: 1n << 40n,
        resumeToken: text('resume'), running: [text('runs'), text('runs too')], finished: [text('finished')], gone: [text('gone')], listsAll: true, stopping: false,
      },
      Update: { updateNumber: 4, profile },
      Detach: { reason: 'stopping' },
      Result: {
        tag: 5, token: text('call'), epoch: 6n, payload: text('first part'), payloadBytes: 70_000, contentType: 'text/plain',
        metadata: { key: 'value' }, error: { message: 'broken', code: '', rejected: false },
      },
      Chunk: { tag: 5, data: text('part'), last: true },
      Credit: { tag: 5, bytes: 70_000, messages: 1 },
      Cancelled: { tag: 5, executed: true, token: text('call') },
      Refused: { tag: 5, reason: 8, message: 'given up' },
      Pong: { number: 7n },
      // `contentType`, like some fields below, was added after these frames were recorded.
      Event: { name: 'door', payload: text('open'), contentType: '', number: 0, gap: false },
      Credentials: { token: 'secret' },
      Started: { tag: 5 },
      Streams: { open: 2 },
      Ack: { clockMillis: 70_000 },
      AckRequest: {},
      Missing: { tokens: [text('call')], epoch: 6n },
      Stopping: {},
    },
    node: {
      Welcome: {
        protocol: 1, node: 'n1', clusterId: 'k', heartbeatInterval: duration, maxPayloadBytes: 2 ** 34, chunkBytes: 65_536, maxSlots: 1_024,
        deviceAddrs: ['n1:7401', 'n2:7401'], resumeWindow: duration, credit: true, events: false, streams: false, acks: false,
      },
      Attached: { clusterId: 'k', epoch: 1n << 40n, resumeToken: text('resume'), resumed: true, replay: true, nextEvent: 0 },
      AttachRefused: { code: 7, message: 'full', retryAfter: duration, tryAddrs: ['n2:7401'] },
      Call: {
        tag: 5, token: text('call'), epoch: 6n, action: 'echo', requestId: 'r', remaining: duration, payload: text('first part'),
        payloadBytes: 70_000, contentType: 'text/plain', metadata: { key: 'value' }, idempotent: true, group: 'sign', reportStart: false,
        acceptGzip: false, caller: '',
      },
      Chunk: { tag: 5, data: text('part'), last: true },
      Credit: { tag: 5, bytes: 70_000, messages: 1 },
      Cancel: { tag: 5, token: text('call') },
      Ping: { number: 7n },
      Superseded: { winnerEpoch: 8n, sameInstance: true },
      Reauth: { within: duration },
      GoAway: { code: 1, reconnectAfter: duration, preferAddrs: ['n2:7401'], message: 'drain' },
      Closed: { code: 13, message: 'does not read', retryAfter: duration },
      Updated: { updateNumber: 4 },
      Window: { bytes: 70_000 },
      Ack: { clockMillis: 70_000 },
      AckRequest: {},
      Resend: { tokens: [text('call')], epoch: 6n },
    },
  };
  const released = readFileSync(new URL('proto/session/released/frames.txt', project), 'utf8').trim().split('\n');
  for (const line of released) {
    const [side, name, hex] = line.split(' ');
    const table = side === 'agent' ? AttachRequest : AttachResponse;
    const field = name[0].toLowerCase() + name.slice(1);
    const frame = frames[side][name];
    const bytes = new Uint8Array(Buffer.from(hex, 'hex'));
    const read = decode(table, bytes);
    assert.deepEqual(read[field], frame, `${side} ${name} decodes differently from the released frame`);
    assert.equal(read.slot, 300);
    assert.equal(
      Buffer.from(encode(table, { slot: 300, [field]: frame })).toString('hex'),
      hex,
      `${side} ${name} encodes differently from the released frame`,
    );
  }
  assert.equal(
    released.length,
    Object.values(frames).flatMap(Object.keys).length,
    'frames.txt should have one line per frame',
  );
});

test('the decoder rejects malformed frames and skips unknown fields', () => {
  const read = (...bytes) => decode(AttachResponse, Uint8Array.from(bytes));
  assert.equal(read(0x08, 0x05).slot, 5);
  assert.equal(
    read(0xa0, 0x06, 0x01, 0xa9, 0x06, 1, 2, 3, 4, 5, 6, 7, 8, 0xad, 0x06, 1, 2, 3, 4, 0x08, 0x05).slot,
    5,
    'unknown fields should be skipped',
  );
  for (const bytes of [[0x08], [0x08, 0x80], [0x2a, 0x05, 0x01], [0x0a, 0x00], [0x0b], [0x08, ...Array(11).fill(0xff)], [0x12, 0x03, 0x12, 0x01, 0xff]]) {
    assert.throws(() => read(...bytes), `${bytes}`);
  }
});
