import assert from 'node:assert/strict';
import test from 'node:test';
import { Pacer } from '../src/device/pacer.js';
import { ResultQueue } from '../src/device/result_queue.js';

const KIB = 1024;

/** A device's pacer and queue on a simulated link with an unlimited buffer. */
class Link {
  now = 0;
  queue = new ResultQueue();
  #idleAt = 0;
  #acks = [];

  constructor(roundTrip) {
    this.roundTrip = roundTrip;
    this.pacer = new Pacer(() => this.now);
  }

  reply(bytes, tag = 1) {
    this.queue.pushResult({ tag, payload: new Uint8Array(bytes) });
  }

  /** Sends all that the pacer allows at `rate` bytes per millisecond. Returns the number of payload bytes. */
  send({ rate = 1, isFlushing = false } = {}) {
    let total = 0;
    for (let next; (next = this.pacer.pop(this.queue, isFlushing));) {
      const bytes = (next.frame.result?.payload ?? next.frame.chunk?.data)?.length ?? 0;
      total += bytes;
      this.#idleAt = Math.max(this.#idleAt, this.now) + bytes / rate;
      if (next.frame.ackRequest) this.#acks.push(this.#idleAt + this.roundTrip);
    }
    return total;
  }

  /** Delivers a result. Returns the longest delay in the buffer, and how long the link was idle. */
  upload(bytes, rate) {
    const start = (this.now = Math.max(this.now, this.#idleAt));
    let delay = 0;
    this.reply(bytes);
    for (this.send({ rate }); this.#acks.length; this.send({ rate })) {
      delay = Math.max(delay, this.#idleAt - this.now);
      this.now = this.#acks.shift();
      assert.ok(this.pacer.acknowledge());
    }
    assert.equal(this.queue.length, 0);
    return { delay, idle: Math.round(this.#idleAt - start - bytes / rate) };
  }
}

test('keeps a slow link busy and its buffer short', () => {
  const { delay, idle } = new Link(400).upload(2_000_000, 32);
  assert.ok(delay < 4_000, `a small result would wait ${delay} ms`);
  assert.ok(idle < 2_000_000 / 32 / 30, `the link was idle for ${idle} ms`);
});

test('stops limiting a fast link, however distant', () => {
  for (const roundTrip of [1, 100, 2_000]) {
    const link = new Link(roundTrip);
    // Doubling the limit in each round trip, like TCP, would take seven of them.
    assert.ok(link.upload(16_000_000, 5_000).idle < 7 * roundTrip);
    link.upload(70_000, 5_000);
    assert.ok(link.upload(8_000_000, 5_000).idle < 1);
  }
});

test('follows a link that becomes slow', () => {
  const link = new Link(100);
  link.upload(16_000_000, 5_000);
  link.upload(400_000, 32);
  assert.ok(link.upload(2_000_000, 32).delay < 4_000);
});

test('starts again after a pause, in which the link may have become slow', () => {
  const link = new Link(100);
  link.upload(16_000_000, 5_000);
  link.now += 1_000;
  assert.ok(link.upload(2_000_000, 32).delay < 4_000);
});

test('has only a few round trips of data in transit if a fast link slows down without a pause', () => {
  const link = new Link(100);
  link.upload(16_000_000, 1_000);
  link.reply(2_000_000);
  assert.ok(link.send() < 6 * 100 * 1_000);
});

test('waits for only one round trip before it fills a distant link', () => {
  assert.ok(new Link(600).upload(1_000_000, 5_000).idle <= 600);
});

test('keeps its throughput when the round trip grows during a transfer', () => {
  const link = new Link(20);
  link.reply(70_000, 2);
  link.send({ rate: 1_000 });
  link.roundTrip = 1_500;
  const { idle } = link.upload(16_000_000, 1_000);
  assert.ok(idle < 7 * link.roundTrip, `the link was idle for ${idle} ms`);
});

test('holds back neither small results nor a flush', () => {
  const link = new Link(100);
  link.reply(1_000_000);
  const first = link.send();
  assert.ok(first < 128 * KIB);
  link.reply(10, 2);
  assert.equal(link.send(), 10);
  assert.equal(link.send({ isFlushing: true }), 1_000_000 - first);
});

test('keeps sending while a large call delays the acknowledgements', () => {
  const link = new Link(100);
  link.reply(1_000_000);
  link.send();
  link.pacer.observe({ call: { payload: new Uint8Array(48 * KIB), payloadBytes: 0 } });
  assert.equal(link.send(), 0);
  link.pacer.observe({ call: { payload: new Uint8Array(48 * KIB), payloadBytes: 240 * KIB } });
  assert.equal(link.send(), 48 * KIB);
  link.pacer.observe({ chunk: { data: new Uint8Array(192 * KIB) } });
  assert.equal(link.send(), 192 * KIB);
});

test('does not drain the link for an acknowledgement that has waited behind a large call', () => {
  const link = new Link(100);
  link.reply(1_000_000);
  link.send();
  link.now = 100;
  link.pacer.acknowledge();
  link.now = 8_000;
  link.pacer.observe({ chunk: { data: new Uint8Array(240 * KIB) } });
  link.pacer.acknowledge();
  assert.ok(link.send() > 0);
});

test('distinguishes the acknowledgements of probes from those of results', () => {
  const link = new Link(100);
  link.reply(70_000);
  link.queue.requestAck();
  link.send();
  link.reply(70_000);
  link.send();
  assert.deepEqual([1, 2, 3, 4].map(() => link.pacer.acknowledge()), [true, true, false, true]);
});
