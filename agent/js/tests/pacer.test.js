import assert from 'node:assert/strict';
import test from 'node:test';
import { Pacer } from '../src/device/pacer.js';
import { ResultQueue } from '../src/device/result_queue.js';

const KIB = 1024;
const CLOCK_OFFSET = 86_400_000;

/** A device's pacer and queue on a simulated link with an unlimited buffer. */
class Link {
  now = 0;
  queue = new ResultQueue();
  /** How long an `Ack` waits behind a large call. */
  ackQueue = 0;
  #idleAt = 0;
  /** When the pending probes reach the node. */
  #arrivals = [];

  constructor(roundTrip) {
    this.roundTrip = roundTrip;
    this.queue.setWindow(Infinity);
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
      if (next.frame.ackRequest) this.#arrivals.push(this.#idleAt + this.roundTrip / 2);
    }
    return total;
  }

  /** Delivers a result. Returns the longest delay in the buffer, and how long the link was idle. */
  upload(bytes, rate) {
    const start = (this.now = Math.max(this.now, this.#idleAt));
    let delay = 0;
    this.reply(bytes);
    for (this.send({ rate }); this.#arrivals.length; this.send({ rate })) {
      delay = Math.max(delay, this.#idleAt - this.now);
      const arrival = this.#arrivals.shift();
      this.now = arrival + this.roundTrip / 2 + this.ackQueue;
      if (this.ackQueue) this.pacer.callChunkReceived();
      assert.ok(this.pacer.acknowledge(Math.floor(arrival) + CLOCK_OFFSET));
    }
    assert.equal(this.queue.length, 0);
    return { delay, idle: Math.round(this.#idleAt - start - bytes / rate) };
  }
}

test('keeps a slow link busy and its buffer short', () => {
  for (const [rate, maxDelay] of [[4, 9_000], [32, 2_000]]) {
    const { delay, idle } = new Link(400).upload(2_000_000, rate);
    assert.ok(delay < maxDelay, `a small result would wait ${delay} ms`);
    assert.ok(idle < 2_000_000 / rate / 30, `the link was idle for ${idle} ms`);
  }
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
  assert.ok(first < 48 * KIB);
  link.reply(10, 2);
  assert.equal(link.send(), 10);
  assert.equal(link.send({ isFlushing: true }), 1_000_000 - first);
});

test('neither slows a fast link nor floods a slow one while a large call delays the acknowledgements', () => {
  for (const [bytes, rate] of [[16_000_000, 256], [1_000_000, 16]]) {
    const link = new Link(100);
    link.upload(70_000, rate);
    link.ackQueue = 4_000;
    const { delay, idle } = link.upload(bytes, rate);
    assert.ok(delay < 9_000, `a small result would wait ${delay} ms`);
    assert.ok(idle < 4 * link.ackQueue, `the link was idle for ${idle} ms`);
  }
});

test('distinguishes the acknowledgements of probes from those of results', () => {
  const link = new Link(100);
  link.queue.requestAck();
  link.send();
  link.reply(70_000);
  link.send();
  assert.deepEqual([1, 2].map(() => link.pacer.acknowledge(0)), [false, true]);
});
