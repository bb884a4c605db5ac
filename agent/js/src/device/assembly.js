// Reassembles a payload from its chunks.
import { ByteBuffer } from '../bytes.js';

export class Assembly {
  #buffer;
  #expected;

  /**
   * Starts with the first part of a payload of `expected` bytes.
   * @param {Uint8Array} first
   * @param {number} expected
   */
  constructor(first, expected) {
    this.#buffer = new ByteBuffer(Math.max(expected, first.length));
    // Allocate only the first part, because the caller usually calls `reserve()` next.
    this.#buffer.reserve(first.length);
    this.#buffer.append(first);
    this.#expected = expected;
  }

  /** Allocates the whole payload in one step, once the receiver has budgeted the memory for it. */
  reserve() {
    this.#buffer.reserve(this.#expected);
  }

  /**
   * Appends a chunk, and returns the payload once it is complete. Throws if the chunks do not add
   * up to the announced length.
   * @param {Uint8Array} part
   * @param {boolean} last
   */
  push(part, last) {
    const length = this.#buffer.length + part.length;
    if (last ? length !== this.#expected : length >= this.#expected) {
      throw new Error("a payload's chunks do not add up to its announced length");
    }
    this.#buffer.append(part);
    return last ? this.#buffer.view() : undefined;
  }
}
