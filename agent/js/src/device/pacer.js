// Limits the large results in transit on one connection to what its link delivers in about a second.
//
// A small result cannot overtake data in a socket's send buffer, whose size JavaScript can neither
// read nor limit. The device therefore sends probes, which are `AckRequest` frames, between chunks.
// Each `Ack` shows how much has arrived, and how long that took.
//
// A late `Ack` can also mean that the round trip has grown. To find out, the pacer lets the link
// drain, and sends a probe that has nothing ahead of it.
/** @import { Outgoing, ResultQueue } from './result_queue.js' */
import { Queue } from '../queue.js';

/** How long data may wait in buffers, in addition to two round trips. */
const QUEUE_DELAY = 1_000;
const MIN_LIMIT = 64 * 1024;
/** Exceeds a result's first part, so that the link stays busy until the first `Ack` arrives. */
const INITIAL_LIMIT = 96 * 1024;
const MAX_LIMIT = 32 * 1024 * 1024;
const MAX_PROBE_SPACING = 1024 * 1024;
/** Draining leaves the link idle for one round trip, so it happens at most once in this many. */
const ROUND_TRIPS_PER_DRAIN = 30;

/**
 * An `AckRequest`, with the time and the byte counts at which it was sent.
 * @typedef {{ isProbe: boolean, sentAt: number, sent: number, inTransit: number, received: number }} Request
 */

export class Pacer {
  /** Oldest first. @type {Queue<Request>} */
  #pending = new Queue();
  #limit = INITIAL_LIMIT;
  #sent = 0;
  #probed = 0;
  #delivered = 0;
  #received = 0;
  #roundTrip = 0;
  /** When the latest measurement of the round trip began. */
  #measuredAt = -Infinity;
  #isDraining = false;
  #now;

  /** @param {() => number} now */
  constructor(now) {
    this.#now = now;
  }

  /**
   * Returns a probe or the next frame of `queue`, if one can be sent.
   * @param {ResultQueue} queue
   * @param {boolean} isFlushing large results must not wait
   * @returns {Outgoing | undefined}
   */
  pop(queue, isFlushing) {
    if (queue.hasLargeResults && this.#sent === this.#delivered && !this.#pending.peek()?.isProbe && this.#now() - this.#measuredAt >= QUEUE_DELAY) {
      this.#measuredAt = this.#now();
      return this.#probe();
    }
    if (!isFlushing && this.#sent - this.#probed >= this.#probeSpacing) return this.#probe();
    const next = queue.pop(isFlushing ? Infinity : this.#chunkLimit);
    if (!next) return this.#sent > this.#probed ? this.#probe() : undefined;
    this.#sent += next.partBytes ?? 0;
    if (next.frame.ackRequest) this.#addRequest(false);
    return next;
  }

  /** Records an incoming chunk of a large call. @param {number} bytes */
  chunkReceived(bytes) {
    this.#received += bytes;
  }

  /** Handles an `Ack`. Returns true if it responds to a probe. */
  acknowledge() {
    const request = this.#pending.shift();
    if (!request?.isProbe) return false;
    const now = this.#now();
    const delay = Math.max(now - request.sentAt, 1);
    this.#delivered = request.sent;
    this.#roundTrip = request.inTransit ? Math.min(this.#roundTrip, delay) : delay;
    const target = QUEUE_DELAY + 2 * this.#roundTrip;
    const isLate = delay > target;
    // A timely `Ack` never lowers the limit, because the device may have had little to send.
    this.#limit = Math.min(Math.max((request.inTransit * target) / delay, isLate ? MIN_LIMIT : this.#limit), MAX_LIMIT);
    const needsDrain = isLate && now - this.#measuredAt >= ROUND_TRIPS_PER_DRAIN * this.#roundTrip;
    this.#isDraining = (this.#isDraining || needsDrain) && this.#sent > this.#delivered;
    return true;
  }

  #probe() {
    this.#probed = this.#sent;
    this.#addRequest(true);
    return { frame: { ackRequest: {} } };
  }

  /** @param {boolean} isProbe */
  #addRequest(isProbe) {
    this.#pending.push({ isProbe, sentAt: this.#now(), sent: this.#sent, inTransit: this.#sent - this.#delivered, received: this.#received });
  }

  /** The maximum size of the next chunk, or 0 if large results have to wait. */
  get #chunkLimit() {
    // An `Ack` can wait behind a large call. Meanwhile, send as much as arrives.
    const extra = this.#received - (this.#pending.peek()?.received ?? this.#received);
    return this.#sent - this.#delivered < this.#limit + extra && !this.#isDraining ? this.#probeSpacing : 0;
  }

  get #probeSpacing() {
    return Math.min(Math.floor(this.#limit / 4), MAX_PROBE_SPACING);
  }
}
