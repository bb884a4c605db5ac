// Limits the large results in transit on one connection to little more than its link holds.
//
// A small result cannot overtake data in a socket's send buffer, whose size JavaScript can neither
// read nor limit. The device therefore sends probes, which are `AckRequest` frames, between chunks.
// Each `Ack` shows how much has arrived, and how long that took.
//
// A late `Ack` can also mean that the round trip has grown. To find out, the pacer lets the link
// drain, and sends a probe that has nothing ahead of it.
//
// Like TCP, the pacer starts again after a pause, because the link may have changed unobserved.
/** @import { DownFrame } from '../wire/frames.js' */
/** @import { Outgoing, ResultQueue } from './result_queue.js' */
import { Queue } from '../queue.js';

/** How long data may wait in buffers, in addition to two round trips. */
const QUEUE_DELAY = 250;
const MEASUREMENT_INTERVAL = 1_000;
const MIN_LIMIT = 64 * 1024;
/** Exceeds a result's first part, so that the link stays busy until the first `Ack` arrives. */
const INITIAL_LIMIT = 96 * 1024;
const MAX_LIMIT = 32 * 1024 * 1024;
const MAX_PROBE_SPACING = 1024 * 1024;
/** Draining leaves the link idle for one round trip, so it happens at most once in this many. */
const ROUND_TRIPS_PER_DRAIN = 30;
/** How long the limit outlives the latest `Ack`, in addition to a round trip. It is Linux's minimum RTO. */
const RESTART_DELAY = 200;

/**
 * An `AckRequest`, with the times and the byte counts at which it was sent.
 * @typedef {{ isProbe: boolean, sentAt: number, burstAt: number, sent: number, inTransit: number, received: number }} Request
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
  #acknowledgedAt = -Infinity;
  /** When data was sent on an empty link, until the first of it is acknowledged. */
  #burstAt = -Infinity;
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
    if (queue.hasLargeResults && this.#sent === this.#delivered) {
      const now = (this.#burstAt = this.#now());
      if (now - this.#acknowledgedAt > RESTART_DELAY + this.#roundTrip) this.#limit = Math.min(this.#limit, INITIAL_LIMIT);
      if (!this.#pending.peek()?.isProbe && now - this.#measuredAt >= MEASUREMENT_INTERVAL) {
        this.#measuredAt = now;
        return this.#probe();
      }
    }
    if (!isFlushing && this.#sent - this.#probed >= this.#probeSpacing) return this.#probe();
    const next = queue.pop(isFlushing ? Infinity : this.#chunkLimit);
    if (!next) return this.#sent > this.#probed ? this.#probe() : undefined;
    this.#sent += next.partBytes ?? 0;
    if (next.frame.ackRequest) this.#addRequest(false);
    return next;
  }

  /** Observes a frame from the node. Returns true if it is a part of a large call. @param {Partial<DownFrame>} frame */
  observe({ call, chunk }) {
    const part = call && call.payload.length < call.payloadBytes ? call.payload : chunk?.data;
    this.#received += part?.length ?? 0;
    return !!part;
  }

  /** Handles an `Ack`. Returns true if it responds to a probe. */
  acknowledge() {
    const request = this.#pending.shift();
    if (!request?.isProbe) return false;
    const now = (this.#acknowledgedAt = this.#now());
    const delay = Math.max(now - request.sentAt, 1);
    if (request.inTransit) this.#burstAt = -Infinity;
    this.#delivered = request.sent;
    this.#roundTrip = request.inTransit ? Math.min(this.#roundTrip, delay) : delay;
    const target = QUEUE_DELAY + 2 * this.#roundTrip;
    const isLate = delay > target;
    // An `Ack` that has waited behind a large call says little about the other direction.
    const isBehindCall = this.#received > request.received;
    // A burst leaves the link idle for a round trip, which does not count as transmission time.
    const burstTime = isBehindCall ? Infinity : Math.max(now - request.burstAt - this.#roundTrip, delay / 4);
    const estimate = (request.inTransit * target) / Math.min(delay, burstTime);
    // A timely `Ack` never lowers the limit, because the device may have had little to send.
    this.#limit = Math.min(Math.max(estimate, isLate ? MIN_LIMIT : this.#limit), MAX_LIMIT);
    // A slight delay is usual on a full link, and a lower limit removes it.
    const isUnexplained = isLate && !isBehindCall && (delay > 1.5 * target || estimate < MIN_LIMIT);
    const needsDrain = isUnexplained && now - this.#measuredAt >= ROUND_TRIPS_PER_DRAIN * this.#roundTrip;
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
    const inTransit = this.#sent - this.#delivered;
    this.#pending.push({ isProbe, sentAt: this.#now(), burstAt: this.#burstAt, sent: this.#sent, inTransit, received: this.#received });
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
