// Schedules the outgoing frames of one connection.
//
// Control frames go first. Small frames are interleaved with chunks of large payloads, with at most
// `SMALL_FRAMES_PER_CHUNK` between two chunks, so that neither kind starves the other. Large
// payloads are served round-robin, and one that runs out of credit does not block the others.
//
// A payload's initial credit is its share of the window, which the receiver sets for the whole
// connection. The share is returned when the payload is sent or granted credit.
import { CHUNK_BYTES, SMALL_FRAMES_PER_CHUNK } from '../limits.js';
import { Queue } from '../queue.js';

/**
 * @template Frame, Key
 * @typedef {{ key: Key, first?: Frame, rest: Uint8Array, credit: number, share: number }} Large
 */

/**
 * The send queue of one connection. Payloads are split into chunks lazily, in `pop`.
 * @template Frame, Key
 */
export class FrameScheduler {
  chunkBytes = CHUNK_BYTES;
  /** How many bytes the unfinished payloads may send without credit, in total. */
  windowBytes = 0;
  #sharedBytes = 0;
  /** @type {Queue<Frame>} */
  #control = new Queue();
  /** @type {Queue<Frame>} */
  #small = new Queue();
  /** Large payloads that have a first frame or credit. @type {Queue<Large<Frame, Key>>} */
  #large = new Queue();
  /**
   * All large payloads, including those that wait for credit.
   * @type {Map<Key, Large<Frame, Key>>}
   */
  #unfinished = new Map();
  #smallSinceChunk = 0;

  /** The number of waiting frames and payloads. */
  get length() {
    return this.#control.length + this.#small.length + this.#unfinished.size;
  }

  /** True if a part of a large payload is ready to send. */
  get hasParts() {
    // Skip the payloads that were discarded while they were queued.
    for (let large; (large = this.#large.peek()); this.#large.shift()) {
      if (this.#unfinished.get(large.key) === large) return true;
    }
    return false;
  }

  /** Returns the keys of the unfinished payloads. */
  payloads() {
    return new Set(this.#unfinished.keys());
  }

  /** Queues a frame ahead of all small frames and chunks. @param {Frame} frame */
  pushControl(frame) {
    this.#control.push(frame);
  }

  /** Queues a small frame. @param {Frame} frame */
  pushSmall(frame) {
    this.#small.push(frame);
  }

  /**
   * Queues a large payload. `first` is its opening frame, unless that has already been sent.
   * @param {Key} key
   * @param {Frame | undefined} first
   * @param {Uint8Array} rest
   * @param {number} [maxShare] the maximum number of bytes that the payload may take from the
   *   window
   */
  pushLarge(key, first, rest, maxShare = rest.length) {
    const share = Math.max(Math.min(maxShare, this.windowBytes - this.#sharedBytes), 0);
    const large = { key, first, rest, credit: share, share };
    this.#sharedBytes += share;
    this.#unfinished.set(key, large);
    this.#queue(large);
  }

  /**
   * Adds credit for a payload. Late credit for an unknown payload is ignored.
   * @param {Key} key
   * @param {number} bytes
   */
  addCredit(key, bytes) {
    const large = this.#unfinished.get(key);
    if (!large || !bytes) return;
    if (!large.first && !large.credit) this.#large.push(large);
    large.credit += bytes;
    this.#returnShare(large);
  }

  /** Discards the rest of a payload, and returns its length. @param {Key} key */
  discard(key) {
    const large = this.#unfinished.get(key);
    if (large) this.#remove(large);
    return large?.rest.length ?? 0;
  }

  /**
   * Removes and returns the next frame or chunk, or undefined if nothing can be sent.
   * @param {number} [chunkLimit] an additional limit for a chunk's size; 0 holds back large payloads
   * @returns {{ frame: Frame } | { frame?: undefined, key: Key, data: Uint8Array, last: boolean } | undefined}
   */
  pop(chunkLimit = Infinity) {
    const control = this.#control.shift();
    if (control) return { frame: control };
    if (chunkLimit && (!this.#small.length || this.#smallSinceChunk >= SMALL_FRAMES_PER_CHUNK)) {
      const part = this.#popPart(chunkLimit);
      if (part) {
        this.#smallSinceChunk = 0;
        return part;
      }
    }
    const frame = this.#small.shift();
    if (!frame) return undefined;
    this.#smallSinceChunk += 1;
    return { frame };
  }

  /** @param {number} chunkLimit */
  #popPart(chunkLimit) {
    const large = this.hasParts ? this.#large.shift() : undefined;
    if (!large) return undefined;
    const { key, first, rest } = large;
    if (first) {
      large.first = undefined;
      this.#queue(large);
      return { frame: first };
    }
    const data = rest.subarray(0, Math.min(large.credit, this.chunkBytes, chunkLimit));
    large.rest = rest.subarray(data.length);
    large.credit -= data.length;
    const last = !large.rest.length;
    if (last) this.#remove(large);
    else this.#queue(large);
    return { key, data, last };
  }

  /** @param {Large<Frame, Key>} large */
  #remove(large) {
    this.#unfinished.delete(large.key);
    this.#returnShare(large);
  }

  /** @param {Large<Frame, Key>} large */
  #returnShare(large) {
    this.#sharedBytes -= large.share;
    large.share = 0;
  }

  /** @param {Large<Frame, Key>} large */
  #queue(large) {
    if (large.first || large.credit) this.#large.push(large);
  }
}
