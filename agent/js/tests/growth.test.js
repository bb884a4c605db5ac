// Tests that parsers and queues use CPU time linear in their input, and a bounded amount of memory.
import assert from 'node:assert/strict';
import test from 'node:test';

import fc from 'fast-check';

import { LineReader } from '../src/client/line_reader.js';
import { Assembly } from '../src/device/assembly.js';
import { FrameScheduler } from '../src/device/frame_scheduler.js';
import { FrameReader } from '../src/node/websocket_frames.js';
import { decode, encode } from '../src/wire/codec.js';
import { AttachRequest, AttachResponse } from '../src/wire/frames.js';

const repeat = (times, step) => {
  for (let at = 0; at < times; at += 1) step(at);
};

/** The lowest CPU time of three runs, in microseconds. */
function cpuTime(run) {
  return Math.min(...Array.from({ length: 3 }, () => {
    const before = process.cpuUsage();
    run();
    const { user, system } = process.cpuUsage(before);
    return user + system;
  }));
}

const workloads = {
  'WebSocket fragments': (size) => {
    const lengths = [];
    const reader = new FrameReader(1 << 20, (_, payload) => lengths.push(payload.length));
    reader.read(Buffer.from([0x02, 0]));
    repeat(size, () => reader.read(Buffer.from([0x00, 1, 7])));
    reader.read(Buffer.from([0x80, 0]));
    assert.deepEqual(lengths, [size]);
  },
  'parts of a payload': (size) => {
    const assembly = new Assembly(new Uint8Array(), 16 * size + 1);
    repeat(size, () => assembly.push(new Uint8Array(16), false));
    assert.equal(assembly.push(new Uint8Array(1), true).length, 16 * size + 1);
  },
  'chunks of a line': (size) => {
    const reader = new LineReader(1 << 20);
    repeat(size, () => (reader.push(new Uint8Array(16)), reader.next()));
    reader.push(Uint8Array.of(10));
    assert.equal(reader.next().length, 16 * size);
  },
  'entries of a map': (size) => {
    const metadata = Object.fromEntries(Array.from({ length: size / 10 }, (_, at) => [`k${at}`, 'v']));
    assert.equal(Object.keys(decode(AttachResponse, encode(AttachResponse, { call: { metadata } })).call.metadata).length, size / 10);
  },
  'results that wait for credit': (size) => {
    const scheduler = new FrameScheduler();
    repeat(size, (key) => scheduler.pushLarge(key, 'first', Uint8Array.of(1)));
    repeat(size, (key) => scheduler.addCredit(key, 1));
    repeat(2 * size, () => scheduler.pop());
    assert.equal(scheduler.length, 0);
  },
};

for (const [name, run] of Object.entries(workloads)) {
  test(`CPU time is linear in the number of ${name}`, () => {
    // Both measurements process the same total input, so their ratio is 1 for linear work and up to
    // 100 for quadratic work. The small inputs run first to warm up the JIT compiler, whose threads
    // count as CPU time.
    const small = cpuTime(() => repeat(100, () => run(400)));
    const large = cpuTime(() => run(40_000));
    assert.ok(large < 15 * small + 50_000, `${large} µs for one large input, ${small} µs for 100 small ones`);
  });
}

test('invalid WebSocket fragments and oversized messages and lines are rejected', () => {
  const frames = new FrameReader(4);
  frames.read(Buffer.from([0x02, 3, 1, 2, 3]));
  assert.throws(() => frames.read(Buffer.from([0x00, 2, 4, 5])), /5 bytes is too large/);
  assert.throws(() => new FrameReader(4).read(Buffer.from([0x80, 0])), /out of order/);
  assert.throws(() => new FrameReader(4).read(Buffer.from([0x09, 0])), /control frame/);
  const lines = new LineReader(4);
  lines.push(Buffer.from('abc'));
  assert.equal(lines.next(), undefined);
  lines.push(Buffer.from('de'));
  assert.throws(() => lines.next(), /longer than 4 bytes/);
});

test('line parsing is independent of chunk boundaries', () => {
  const line = fc.string({ unit: 'grapheme' });
  fc.assert(fc.property(fc.array(line), fc.integer({ min: 1, max: 9 }), (lines, size) => {
    const bytes = Buffer.from(lines.map((text) => `${text}\n`).join(''));
    const reader = new LineReader(1_000);
    const read = [];
    for (let at = 0; at < bytes.length; at += size) {
      reader.push(bytes.subarray(at, at + size));
      for (let text; (text = reader.next()) !== undefined; ) read.push(text);
    }
    assert.deepEqual(read, lines);
  }), { seed: 1 });
});

test('an Attach frame can list all calls of a device with the maximum capacity', () => {
  const running = Array(65_536 + 16_384).fill(Uint8Array.of(1));
  assert.equal(decode(AttachRequest, encode(AttachRequest, { attach: { running } })).attach.running.length, running.length);
});

test('map decoding preserves the key __proto__', () => {
  const metadata = JSON.parse('{"__proto__":"kept"}');
  assert.deepEqual(Object.entries(decode(AttachResponse, encode(AttachResponse, { call: { metadata } })).call.metadata), [['__proto__', 'kept']]);
});
