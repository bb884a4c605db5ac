import assert from 'node:assert/strict';
import test from 'node:test';
import { Pacer, SHORT_QUEUE } from '../src/device/pacer.js';
import { ResultQueue } from '../src/device/result_queue.js';
import { runScript } from './scripts.js';

const CLOCK_OFFSET = 86_400_000;
/** The profile of the Rust and Python libraries, for which `pacer.txt` is written. */
const DEVICE = { allowedDelay: (roundTrip) => 500 + Math.min(3 * roundTrip, 3_000), restartDelay: () => 20_000 };

/** The simulated link of `pacer.txt`. Times are in milliseconds. */
class Link {
  now = 0;
  rate = 1;
  roundTrip = 0;
  ackDelay = 0;
  queue = new ResultQueue();
  /** When the link's buffer will be empty, in microseconds. */
  #emptyAt = 0;
  /** For each pending probe: when it reaches the node, and when its `Ack` returns. */
  #acks = [];
  #probes = 0;

  constructor(profile = SHORT_QUEUE) {
    this.queue.setWindow(Infinity);
    this.pacer = new Pacer(profile, () => this.now);
  }

  reply(bytes, tag = 1) {
    this.queue.pushResult({ tag, payload: new Uint8Array(bytes) });
  }

  /** Runs for `time`, or until no probe is pending. */
  run(time = Infinity) {
    const start = this.now;
    let bytes = 0;
    let longestQueue = 0;
    this.#probes = 0;
    for (;;) {
      bytes += this.send();
      longestQueue = Math.max(longestQueue, Math.ceil(this.#emptyAt / 1000) - this.now);
      if (!this.#acks.length || this.#acks[0].at > start + time) break;
      const { arrival, at } = this.#acks.shift();
      this.now = Math.max(this.now, at);
      if (this.ackDelay) this.pacer.callChunkReceived();
      assert.ok(this.pacer.acknowledge(arrival + CLOCK_OFFSET));
    }
    if (time < Infinity) this.now = start + time;
    return `${this.now - start} ms: ${bytes} bytes, ${this.#probes} probes, longest queue ${longestQueue} ms`;
  }

  /** Sends all that the pacer allows, and returns the number of payload bytes. */
  send({ isFlushing = false } = {}) {
    let total = 0;
    this.#emptyAt = Math.max(this.#emptyAt, this.now * 1000);
    for (let next; (next = this.pacer.pop(this.queue, isFlushing));) {
      const bytes = (next.frame.result?.payload ?? next.frame.chunk?.data)?.length ?? 0;
      total += bytes;
      this.#emptyAt += Math.floor((bytes * 1000) / this.rate);
      if (next.frame.ackRequest) {
        const arrival = Math.ceil(this.#emptyAt / 1000) + this.roundTrip / 2;
        this.#acks.push({ arrival, at: arrival + this.roundTrip / 2 + this.ackDelay });
        this.#probes += 1;
      }
    }
    return total;
  }
}

for (const [script, profile] of [['pacer.txt', DEVICE], ['pacer_short_queue.txt', SHORT_QUEUE]]) {
  test(`follows ${script}`, () => {
    let link;
    const unknown = runScript(script, {
      connect: () => void (link = new Link(profile)),
      link: (rate, roundTrip) => void Object.assign(link, { rate: Number(rate), roundTrip: Number(roundTrip) }),
      call: (delay) => void (link.ackDelay = Number(delay)),
      reply: (bytes) => link.reply(Number(bytes)),
      pause: (time) => void (link.now += Number(time)),
      run: (time) => link.run(Number(time)),
      finish: () => link.run(),
    });
    assert.deepEqual(unknown, []);
  });
}

test('holds back neither small results nor a flush', () => {
  const link = new Link();
  link.reply(1_000_000);
  const first = link.send();
  assert.ok(first < 50_000);
  link.reply(10, 2);
  assert.equal(link.send(), 10);
  assert.equal(link.send({ isFlushing: true }), 1_000_000 - first);
});

test('distinguishes the acknowledgements of probes from those of results', () => {
  const link = new Link();
  link.queue.requestAck();
  link.send();
  link.reply(70_000);
  link.send();
  assert.deepEqual([1, 2].map(() => link.pacer.acknowledge(0)), [false, true]);
});
