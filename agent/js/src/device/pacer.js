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
//
// `proto/session/scripts/pacer.txt` specifies the behaviour.
/** @import { Outgoing, ResultQueue } from './result_queue.js' */
import { Queue } from '../queue.js';

/**
 * How long a probe may wait in queues, and the pause after which the limit starts again.
 * @typedef {{
 *   allowedDelay: (roundTrip: number, isBehindCall: boolean) => number,
 *   restartDelay: (roundTrip: number) => number,
 * }} Profile
 */

/**
 * For a socket without `TCP_NOTSENT_LOWAT`. A large call inflates the round trip and makes `Ack` frames
 * arrive in bunches, so the allowance beside it is fixed. 200 ms is Linux's minimum RTO.
 * @type {Profile}
 */
export const SHORT_QUEUE = {
  allowedDelay: (roundTrip, isBehindCall) => (isBehindCall ? 1_200 : 250 + roundTrip),
  restartDelay: (roundTrip) => 200 + roundTrip,
};

const MEASUREMENT_INTERVAL = 1_000;
const MIN_LIMIT = 16 * 1024;
/** About what TCP sends in its first two round trips. It takes 8 s at 32 kbit/s. */
const INITIAL_LIMIT = 32 * 1024;
const MAX_LIMIT = 64 * 1024 * 1024;
/** The data between two probes is sent together, so fewer probes would mostly measure its own queue. */
const PROBES_PER_LIMIT = 16;
const MIN_PROBE_SPACING = 4 * 1024;
const MAX_PROBE_SPACING = 1024 * 1024;
const MAX_PROBE_INTERVAL = 250;
const MAX_PROBES = 256;
/** Draining leaves the link idle for one round trip, so it happens at most once in this many. */
const ROUND_TRIPS_PER_DRAIN = 30;
/** Jitter hides a transmission time that is shorter than the delay divided by this. */
const RESOLUTION = 16;

/**
 * A probe, with the times and the counts at which it was sent.
 * @typedef {{ sentAt: number, burstAt: number, sent: number, inTransit: number, received: number }} Probe
 */

export class Pacer {
  /** For each pending `AckRequest`, oldest first: true if it is a probe. @type {Queue<boolean>} */
  #requests = new Queue();
  /** @type {Queue<Probe>} */
  #probes = new Queue();
  #limit = INITIAL_LIMIT;
  #sent = 0;
  #probed = 0;
  #delivered = 0;
  /** The number of chunks that have arrived. */
  #received = 0;
  #roundTrip = Infinity;
  /** The shortest time to the node since the latest measurement, plus the offset between the clocks. */
  #oneWay = Infinity;
  /** When the latest measurement of the round trip began. */
  #measuredAt = -Infinity;
  #probedAt = -Infinity;
  #acknowledgedAt = 0;
  /** When data was sent on an empty link, until the first of it is acknowledged. */
  #burstAt = -Infinity;
  #isDraining = false;
  #profile;
  #now;

  /**
   * @param {Profile} profile
   * @param {() => number} now
   */
  constructor(profile, now) {
    this.#profile = profile;
    this.#now = now;
  }

  /**
   * Returns a probe or the next frame of `queue`, if one can be sent.
   * @param {ResultQueue} queue
   * @param {boolean} isFlushing large results must not wait
   * @returns {Outgoing | undefined}
   */
  pop(queue, isFlushing) {
    const { hasParts } = queue;
    // Small results do not need the clock.
    const now = hasParts || this.#sent > this.#probed ? this.#now() : 0;
    let chunkLimit = 0;
    if (hasParts) chunkLimit = isFlushing ? Infinity : this.#chunkLimit(now);
    if (this.#isProbeDue(hasParts, chunkLimit, now)) return this.#probe(now);
    const next = queue.pop(chunkLimit);
    if (next?.partBytes) {
      if (this.#sent === this.#delivered) this.#burstAt = now;
      this.#sent += next.partBytes;
    }
    if (next?.frame.ackRequest) this.#requests.push(false);
    return next;
  }

  /** Records that a large call is arriving, behind which an `Ack` may wait. */
  callChunkReceived() {
    this.#received += 1;
  }

  /** Handles an `Ack` with the node's `clock`. Returns true if it responds to a probe. @param {number} clock */
  acknowledge(clock) {
    const probe = this.#requests.shift() && this.#probes.shift();
    if (!probe) return false;
    const now = (this.#acknowledgedAt = this.#now());
    this.#delivered = probe.sent;
    const delay = Math.max(now - probe.sentAt, 1);
    const oneWay = clock - probe.sentAt;
    this.#oneWay = probe.inTransit ? Math.min(this.#oneWay, oneWay) : oneWay;
    const queued = Math.min(oneWay - this.#oneWay, delay);
    const isMeasurement = !probe.inTransit && !this.#isBehindCall(probe);
    this.#roundTrip = isMeasurement ? delay : Math.min(this.#roundTrip, delay - queued);
    if (probe.inTransit) {
      this.#burstAt = -Infinity;
      this.#adjustLimit(probe, delay, queued, now);
    }
    this.#isDraining &&= this.#sent > this.#delivered;
    return true;
  }

  /**
   * @param {Probe} probe
   * @param {number} delay the time until its `Ack` arrived
   * @param {number} queued the part of `delay` that the probe has spent in queues
   * @param {number} now
   */
  #adjustLimit(probe, delay, queued, now) {
    const unqueued = delay - queued;
    const isBehindCall = this.#isBehindCall(probe);
    const allowed = this.#profile.allowedDelay(this.#roundTrip, isBehindCall);
    // A burst leaves the link idle until its `Ack` frames arrive, which is not transmission time.
    const transmission = Math.min(Math.max(probe.sentAt - probe.burstAt + queued, delay / RESOLUTION), delay);
    let estimate = Math.floor(probe.inTransit * ((unqueued + allowed) / transmission));
    // The estimate grows slowly if an `Ack` takes long, so the limit doubles while there is no queue.
    if (queued < allowed / 4) estimate = Math.max(estimate, 2 * probe.inTransit);
    // A timely `Ack` never lowers the limit, because the device may have had little to send.
    this.#limit = Math.min(Math.max(estimate, queued > allowed ? MIN_LIMIT : this.#limit), MAX_LIMIT);
    // A slight delay is usual on a full link, and a lower limit removes it.
    const isUnexplained = queued > allowed && (queued > 1.5 * allowed || estimate < MIN_LIMIT);
    const idleTime = isBehindCall ? unqueued : this.#roundTrip;
    this.#isDraining ||= isUnexplained && now - this.#measuredAt >= ROUND_TRIPS_PER_DRAIN * idleTime;
  }

  /**
   * @param {boolean} hasParts
   * @param {number} chunkLimit
   * @param {number} now
   */
  #isProbeDue(hasParts, chunkLimit, now) {
    const unprobed = this.#sent - this.#probed;
    if (!unprobed) return hasParts && !this.#probes.length && now >= this.#measuredAt + MEASUREMENT_INTERVAL;
    return (unprobed >= chunkLimit || now >= this.#probedAt + MAX_PROBE_INTERVAL) && this.#probes.length < MAX_PROBES;
  }

  /** @param {number} now */
  #probe(now) {
    const inTransit = this.#sent - this.#delivered;
    if (!inTransit) this.#measuredAt = now;
    if (!this.#probes.length && now >= this.#acknowledgedAt + this.#profile.restartDelay(this.#roundTrip)) {
      this.#limit = Math.min(this.#limit, INITIAL_LIMIT);
    }
    this.#probed = this.#sent;
    this.#probedAt = now;
    this.#requests.push(true);
    this.#probes.push({ sentAt: now, burstAt: this.#burstAt, sent: this.#sent, inTransit, received: this.#received });
    return { frame: { ackRequest: {} } };
  }

  /** Returns the maximum size of the next chunk, or 0 if large results have to wait. @param {number} now */
  #chunkLimit(now) {
    const oldest = this.#probes.peek();
    // If an `Ack` is overdue, the link may have become much slower.
    const isOverdue = oldest && !this.#isBehindCall(oldest)
      && now > oldest.sentAt + this.#roundTrip + this.#profile.allowedDelay(this.#roundTrip, false);
    const isFull = this.#sent - this.#delivered >= (isOverdue ? MIN_LIMIT : this.#limit);
    return isFull || this.#isDraining ? 0 : this.#probeSpacing;
  }

  /** @param {Probe} probe */
  #isBehindCall(probe) {
    return this.#received > probe.received;
  }

  get #probeSpacing() {
    return Math.min(Math.max(Math.floor(this.#limit / PROBES_PER_LIMIT), MIN_PROBE_SPACING), MAX_PROBE_SPACING);
  }
}
