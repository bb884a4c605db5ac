// A device's send queue, which splits large results into chunks and applies flow control.
/** @import { Result, UpFrame } from '../wire/frames.js' */
import { FIRST_PART_BYTES } from '../limits.js';
import { FrameScheduler } from './frame_scheduler.js';

/** The device's slot. This package attaches one device per connection. */
export const SLOT = 1;

/**
 * A frame, and a callback to run once it has been handed to the socket. `partBytes` is set for the
 * parts of a large result.
 * @typedef {{ frame: UpFrame, done?: () => void, partBytes?: number }} Outgoing
 */

/**
 * A result whose payload is set.
 * @typedef {Result & { tag: number, payload: Uint8Array }} WholeResult
 */

/** The frames that a device has queued for one connection. */
export class ResultQueue {
  /** @type {FrameScheduler<Outgoing, number>} */
  #frames = new FrameScheduler();
  /**
   * The completion callbacks of chunked results, by tag.
   * @type {Map<number, (() => void) | undefined>}
   */
  #done = new Map();
  /**
   * Large replayed results. They all use tag 0, so only one can be in transit at a time.
   * @type {WholeResult[]}
   */
  #replays = [];
  #isReplaying = false;
  /**
   * The tags of the chunked results that a pending `AckRequest` is waiting for, other than `#replays`.
   * @type {Set<number> | undefined}
   */
  #beforeAckRequest;

  /** The number of waiting frames and results. */
  get length() {
    return this.#frames.length + this.#replays.length;
  }

  /** True if a part of a large result is ready to send. */
  get hasParts() {
    return this.#frames.hasParts;
  }

  /** @param {number} bytes */
  setChunkBytes(bytes) {
    this.#frames.chunkBytes = bytes;
  }

  /** Sets the window for subsequent results. @param {number} bytes */
  setWindow(bytes) {
    this.#frames.windowBytes = bytes;
  }

  /** Queues a frame ahead of all small frames and chunks. @param {UpFrame} frame */
  pushControl(frame) {
    this.#frames.pushControl({ frame });
  }

  /** Queues a small frame. @param {UpFrame} frame */
  push(frame) {
    this.#frames.pushSmall({ frame });
  }

  /**
   * Queues a result. A large one is sent as a `Result` with the total length, followed by chunks.
   * @param {WholeResult} result
   * @param {() => void} [done]
   */
  pushResult(result, done) {
    if (result.payload.length <= this.#frames.chunkBytes) {
      this.#frames.pushSmall({ frame: { slot: SLOT, result }, done });
    } else if (result.tag) {
      this.#done.set(result.tag, done);
      this.#pushLong(result);
    } else {
      this.#replays.push(result);
      this.#nextReplay();
    }
  }

  /** Queues an `AckRequest` behind all results that are queued now. */
  requestAck() {
    this.#beforeAckRequest = this.#frames.payloads();
    this.#releaseAckRequest();
  }

  #releaseAckRequest() {
    if (this.#beforeAckRequest?.size !== 0 || this.#isReplaying) return;
    this.#beforeAckRequest = undefined;
    this.push({ ackRequest: {} });
  }

  /**
   * Adds credit that the node has granted for a result.
   * @param {number} tag
   * @param {number} bytes
   */
  addCredit(tag, bytes) {
    this.#frames.addCredit(tag, bytes);
  }

  /** Replaces the unsent part of a large result, if there is one, with `Cancelled`. @param {number} tag */
  cancel(tag) {
    if (!this.#frames.discard(tag)) return;
    this.#frames.pushSmall({ frame: { slot: SLOT, cancelled: { tag, executed: true } }, done: this.#done.get(tag) });
    this.#done.delete(tag);
    this.#beforeAckRequest?.delete(tag);
    this.#releaseAckRequest();
  }

  /**
   * Removes and returns the next frame, if one can be sent.
   * @param {number} [chunkLimit] see `FrameScheduler.pop`
   * @returns {Outgoing | undefined}
   */
  pop(chunkLimit) {
    const next = this.#frames.pop(chunkLimit);
    if (!next || next.frame) return next?.frame;
    const { key: tag, data, last } = next;
    const done = last ? this.#done.get(tag) : undefined;
    if (last) this.#done.delete(tag);
    if (last && !tag) {
      this.#isReplaying = false;
      this.#nextReplay();
    }
    if (last && this.#beforeAckRequest) {
      this.#beforeAckRequest.delete(tag);
      this.#releaseAckRequest();
    }
    return { frame: { slot: SLOT, chunk: { tag, data, last } }, done, partBytes: data.length };
  }

  #nextReplay() {
    const result = this.#isReplaying ? undefined : this.#replays.shift();
    if (!result) return;
    this.#isReplaying = true;
    this.#pushLong(result);
  }

  /** @param {WholeResult} result */
  #pushLong(result) {
    const { tag, payload } = result;
    const size = Math.min(this.#frames.chunkBytes, FIRST_PART_BYTES);
    const first = { slot: SLOT, result: { ...result, payload: payload.subarray(0, size) } };
    const rest = payload.subarray(size);
    // A replayed result always waits for credit.
    this.#frames.pushLarge(tag, { frame: first, partBytes: size }, rest, tag ? rest.length : 0);
  }
}
