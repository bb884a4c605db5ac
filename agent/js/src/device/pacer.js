// Limits the large results in transit on one connection to what its link delivers in about a second.
//
// A small result cannot overtake data in a socket's send buffer, whose size JavaScript can neither
// read nor limit. The device therefore sends probes, which are `AckRequest` frames, between chunks.
// Each `Ack` shows how much has arrived, and how long that took.
/** @import { Outgoing, ResultQueue } from './result_queue.js' */
import { Queue } from '../queue.js';

/** How long data may wait in buffers, in addition to two round trips. */
const QUEUE_DELAY = 1_000;
const MIN_LIMIT = 64 * 1024;
/** Exceeds a result's first part, so that the link stays busy until the first `Ack` arrives. */
const INITIAL_LIMIT = 96 * 1024;
const MAX_LIMIT = 32 * 1024 * 1024;
const MAX_PROBE_SPACING = 1024 * 1024;

/**
 * An `AckRequest`, with the time and the byte counts at which it was sent.
 * @typedef {{ isProbe: boolean, sentAt: number, sent: number, delivered: number, received: number }} Request
 */

export class Pacer {
  /** Oldest first. @type {Queue<Request>} */
  #pending = new Queue();
  #limit = INITIAL_LIMIT;
  #sent = 0;
  #probed = 0;
  #delivered = 0;
  #received = 0;
  #targetDelay;
  #now;

  /**
   * @param {number} roundTrip the round-trip time of the idle link
   * @param {() => number} now
   */
  constructor(roundTrip, now) {
    this.#now = now;
    this.#targetDelay = QUEUE_DELAY + 2 * roundTrip;
  }

  /**
   * Returns a probe or the next frame of `queue`, if one can be sent.
   * @param {ResultQueue} queue
   * @param {boolean} isFlushing large results must not wait
   * @returns {Outgoing | undefined}
   */
  pop(queue, isFlushing) {
    const isProbe = !isFlushing && this.#sent - this.#probed >= this.#probeSpacing;
    if (isProbe) this.#probed = this.#sent;
    /** @type {Outgoing | undefined} */
    const next = isProbe ? { frame: { ackRequest: {} } } : queue.pop(isFlushing ? Infinity : this.#chunkLimit);
    this.#sent += next?.partBytes ?? 0;
    if (next?.frame.ackRequest) this.#pending.push({ isProbe, sentAt: this.#now(), sent: this.#sent, delivered: this.#delivered, received: this.#received });
    return next;
  }

  /** Records an incoming chunk of a large call. @param {number} bytes */
  chunkReceived(bytes) {
    this.#received += bytes;
  }

  /** Handles an `Ack`. Returns true if it responds to a probe. */
  acknowledge() {
    const probe = this.#pending.shift();
    if (!probe?.isProbe) return false;
    this.#delivered = probe.sent;
    const delay = Math.max(this.#now() - probe.sentAt, 1);
    const estimate = ((probe.sent - probe.delivered) * this.#targetDelay) / delay;
    // A timely `Ack` never lowers the limit, because the device may have had little to send.
    this.#limit = Math.min(Math.max(estimate, delay > this.#targetDelay ? MIN_LIMIT : this.#limit), MAX_LIMIT);
    return true;
  }

  /** The maximum size of the next chunk, or 0 if large results have to wait. */
  get #chunkLimit() {
    // An `Ack` can wait behind a large call. Meanwhile, send as much as arrives.
    const extra = this.#received - (this.#pending.peek()?.received ?? this.#received);
    return this.#sent - this.#delivered < this.#limit + extra ? this.#probeSpacing : 0;
  }

  get #probeSpacing() {
    return Math.min(Math.floor(this.#limit / 4), MAX_PROBE_SPACING);
  }
}
