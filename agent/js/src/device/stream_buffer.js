// The output of a streamed reply: the bytes that the caller has not acknowledged, and the reads
// that wait for more. It matches proto/session/src/stream/buffer.rs.
//
// A part is cut from the buffered bytes only when a read asks for it. Parts are therefore small
// while the caller keeps up with the handler, and as large as allowed while it does not.
/** @import { Read } from '../stream_control.js' */
import { REPLY_HOLD, REPLY_PART_BYTES } from '../limits.js';
import { EMPTY } from '../wire/codec.js';

/**
 * The reply to a stream request: a status with an optional payload, or an error message and code.
 * @typedef {{ status?: 'data' | 'last' | 'wait' | 'done' | 'gone', payload?: Uint8Array, error?: string, code?: string }} StreamReply
 */

/** @type {StreamReply} */
export const OUT_OF_ORDER = { error: 'the read is out of order: its part was already acknowledged, or it acknowledges a part that does not exist' };

/** @template Request identifies a read, so that its reply can be sent */
export class StreamBuffer {
  #window;
  /** The output that is not in a part yet is between `#start` and `#end`. */
  #uncut = new Uint8Array();
  #start = 0;
  #end = 0;
  /** The unacknowledged parts. The first has the number `#received`. @type {Uint8Array[]} */
  #parts = [];
  #partBytes = 0;
  #received = 0;
  /** The reply to reads beyond the output, once the handler has ended. @type {StreamReply | undefined} */
  #ending;
  /**
   * The waiting reads, ordered by part. There is at most one for each part.
   * @type {{ request: Request, part: number, maxBytes: number, until: number }[]}
   */
  #reads = [];

  /** @param {number} window the number of unacknowledged bytes at which the buffer is full */
  constructor(window) {
    this.#window = window;
  }

  get hasRoom() {
    return this.#end - this.#start + this.#partBytes < this.#window;
  }

  /** The time at which the next read stops waiting, or `Infinity`. */
  get wakeAt() {
    return Math.min(...this.#reads.map(({ until }) => until));
  }

  get #nextPart() {
    return this.#received + this.#parts.length;
  }

  /** Appends a copy of `bytes`, even if the buffer has no room. @param {Uint8Array} bytes */
  push(bytes) {
    if (this.#end + bytes.length > this.#uncut.length) {
      const kept = this.#uncut.subarray(this.#start, this.#end);
      const needed = kept.length + bytes.length;
      // The spare capacity amortizes the cost of moving the kept bytes to the front.
      const spare = Math.min(needed, this.#window);
      if (needed + spare / 2 > this.#uncut.length) this.#uncut = new Uint8Array(needed + spare);
      this.#uncut.set(kept);
      [this.#start, this.#end] = [0, kept.length];
    }
    this.#uncut.set(bytes, this.#end);
    this.#end += bytes.length;
  }

  /**
   * Ends the output.
   * @param {string} [error] the handler's error message, if it failed
   * @param {string} [code] the handler's name for the error
   */
  end(error, code) {
    this.#ending ??= error === undefined ? { status: 'last', payload: EMPTY } : { error, code };
  }

  /**
   * Removes up to `maxBytes` of the output that is not in a part yet. Before the first read, this
   * yields the payload of the opening reply.
   * @param {number} maxBytes
   */
  take(maxBytes) {
    const taken = this.#uncut.slice(this.#start, Math.min(this.#start + maxBytes, this.#end));
    this.#start += taken.length;
    return taken;
  }

  /**
   * Registers a read. Returns a reply that must be sent immediately: to this read if it is out of
   * order, or to an earlier read of the same part.
   * @param {Request} request
   * @param {Read} read
   * @param {number} remaining the time until the request's deadline
   * @param {number} now
   * @returns {[Request, StreamReply] | undefined}
   */
  read(request, { part, received, maxBytes }, remaining, now) {
    if (part < this.#received || received > this.#nextPart) return [request, OUT_OF_ORDER];
    for (; this.#received < received; this.#received += 1) this.#partBytes -= this.#parts.shift()?.length ?? 0;
    const earlier = this.#reads.find((read) => read.part === part);
    if (earlier) this.remove(earlier.request);
    this.#reads.push({ request, part, maxBytes: Math.min(maxBytes, REPLY_PART_BYTES), until: now + Math.min(REPLY_HOLD, remaining / 2) });
    this.#reads.sort((one, other) => one.part - other.part);
    return earlier && [earlier.request, { status: 'wait' }];
  }

  /**
   * Returns the next reply to send. After calling any other method, and at `wakeAt`, call this
   * until it returns `undefined`.
   * @param {number} now
   * @returns {[Request, StreamReply] | undefined}
   */
  nextReply(now) {
    const [first] = this.#reads;
    if (!first) return undefined;
    // Also cut the parts whose reads were overtaken by this one.
    while (this.#nextPart <= first.part && this.#start < this.#end) {
      const part = this.take(first.maxBytes);
      this.#parts.push(part);
      this.#partBytes += part.length;
    }
    const reply = this.#replyFor(first.part);
    const read = reply ? first : this.#reads.find(({ until }) => until <= now);
    if (!read) return undefined;
    this.remove(read.request);
    return [read.request, reply ?? { status: 'wait' }];
  }

  /** Removes a waiting read. @param {Request} request */
  remove(request) {
    this.#reads = this.#reads.filter((read) => read.request !== request);
  }

  /** Removes and returns all waiting reads. */
  removeAll() {
    return this.#reads.splice(0).map(({ request }) => request);
  }

  /**
   * @param {number} part
   * @returns {StreamReply | undefined}
   */
  #replyFor(part) {
    if (part < this.#received) return OUT_OF_ORDER;
    const payload = this.#parts[part - this.#received];
    const ending = this.#start === this.#end ? this.#ending : undefined;
    if (!payload) return ending;
    return { status: ending?.status === 'last' && part + 1 === this.#nextPart ? 'last' : 'data', payload };
  }
}
