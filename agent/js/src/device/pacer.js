// Limits the large results in transit on one connection to little more than its link holds.
//
// A small result cannot overtake data in a socket's send buffer, whose size JavaScript can neither
// read nor limit. The device therefore sends probes, which are `AckRequest` frames, between chunks.
// Each `Ack` shows how much has arrived, and when. The node's clock separates the time that a probe
// has spent in queues from the wait of its `Ack`, which a large call can cause.
//
// A late `Ack` can also mean that the round trip has grown. To find out, the pacer lets the link
// drain, and sends a probe that has nothing ahead of it.
//
// Like TCP, the pacer starts again after a pause, because the link may have changed unobserved.
/** @import { Outgoing, ResultQueue } from './result_queue.js' */
import { Queue } from '../queue.js';

/** How long data may wait in buffers, in addition to one round trip. */
const QUEUE_DELAY = 250;
/** The same behind a large call, which inflates the round trip and makes `Ack` frames arrive in bunches. */
const DUPLEX_QUEUE_DELAY = 1_200;
const MEASUREMENT_INTERVAL = 1_000;
const MIN_LIMIT = 16 * 1024;
/** About what TCP sends in its first two round trips. It takes 8 s at 32 kbit/s. */
const INITIAL_LIMIT = 32 * 1024;
const MAX_LIMIT = 32 * 1024 * 1024;
/** The data between two probes is sent together, so fewer probes would mostly measure its own queue. */
const PROBES_PER_LIMIT = 16;
const MIN_PROBE_SPACING = 4 * 1024;
const MAX_PROBE_SPACING = 1024 * 1024;
/** Draining leaves the link idle for one round trip, so it happens at most once in this many. */
const ROUND_TRIPS_PER_DRAIN = 30;
/** How long the limit outlives the latest `Ack`, in addition to a round trip. It is Linux's minimum RTO. */
const RESTART_DELAY = 200;
/** Jitter hides a transmission time that is shorter than the delay divided by this. */
const RESOLUTION = 16;

/**
 * An `AckRequest`, with the times and the counts at which it was sent.
 * @typedef {{ isProbe: boolean, sentAt: number, burstAt: number, sent: number, inTransit: number, received: number }} Request
 */

export class Pacer {
  /** Oldest first. @type {Queue<Request>} */
  #pending = new Queue();
  #limit = INITIAL_LIMIT;
  #sent = 0;
  #probed = 0;
  #delivered = 0;
  /** The number of chunks that have arrived. */
  #received = 0;
  /** 0 until the first `Ack`. */
  #roundTrip = 0;
  /** The shortest time to the node since the latest measurement, plus the offset between the clocks. */
  #oneWay = Infinity;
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

  /** Records that a large call is arriving, behind which an `Ack` may wait. */
  callChunkReceived() {
    this.#received += 1;
  }

  /** Handles an `Ack` with the node's `clock`. Returns true if it responds to a probe. @param {number} clock */
  acknowledge(clock) {
    const request = this.#pending.shift();
    if (!request?.isProbe) return false;
    const now = (this.#acknowledgedAt = this.#now());
    this.#delivered = request.sent;
    const delay = Math.max(now - request.sentAt, 1);
    const oneWay = clock - request.sentAt;
    this.#oneWay = request.inTransit ? Math.min(this.#oneWay, oneWay) : oneWay;
    const queued = Math.min(oneWay - this.#oneWay, delay);
    const isMeasurement = !request.inTransit && this.#received === request.received;
    this.#roundTrip = isMeasurement || !this.#roundTrip ? delay : Math.min(this.#roundTrip, Math.max(delay - queued, 1));
    if (request.inTransit) {
      this.#burstAt = -Infinity;
      this.#adjustLimit(request, delay, queued, now);
    }
    this.#isDraining &&= this.#sent > this.#delivered;
    return true;
  }

  /**
   * @param {Request} probe
   * @param {number} delay the time until its `Ack` arrived
   * @param {number} queued the part of `delay` that the probe has spent in queues
   * @param {number} now
   */
  #adjustLimit(probe, delay, queued, now) {
    const unqueued = delay - queued;
    const isBehindCall = this.#received > probe.received;
    const allowed = isBehindCall ? DUPLEX_QUEUE_DELAY : QUEUE_DELAY + this.#roundTrip;
    // A burst leaves the link idle until its `Ack` frames arrive, which is not transmission time.
    const transmission = Math.min(Math.max(probe.sentAt - probe.burstAt + queued, delay / RESOLUTION), delay);
    let estimate = (probe.inTransit * (unqueued + allowed)) / transmission;
    // The estimate grows slowly if an `Ack` takes long, so the limit doubles while there is no queue.
    if (queued < allowed / 4) estimate = Math.max(estimate, 2 * probe.inTransit);
    // A timely `Ack` never lowers the limit, because the device may have had little to send.
    this.#limit = Math.min(Math.max(estimate, queued > allowed ? MIN_LIMIT : this.#limit), MAX_LIMIT);
    // A slight delay is usual on a full link, and a lower limit removes it.
    const isUnexplained = queued > allowed && (queued > 1.5 * allowed || estimate < MIN_LIMIT);
    const idleTime = isBehindCall ? unqueued : this.#roundTrip;
    this.#isDraining ||= isUnexplained && now - this.#measuredAt >= ROUND_TRIPS_PER_DRAIN * idleTime;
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
    return this.#sent - this.#delivered < this.#limit && !this.#isDraining ? this.#probeSpacing : 0;
  }

  get #probeSpacing() {
    return Math.min(Math.max(Math.floor(this.#limit / PROBES_PER_LIMIT), MIN_PROBE_SPACING), MAX_PROBE_SPACING);
  }
}
