// Splits a byte stream into lines of UTF-8. Each byte is scanned once, however the stream is
// chunked.
import { ByteBuffer } from '../bytes.js';

const NEWLINE = 10;
const STRICT = new TextDecoder('utf-8', { fatal: true });

export class LineReader {
  #maxBytes;
  #decoder;
  #line;
  /** Received bytes that were not scanned yet. @type {Uint8Array} */
  #unread = new Uint8Array();

  /**
   * @param {number} maxBytes the maximum length of a line in bytes
   * @param {TextDecoder} [decoder] replaces the decoder that rejects invalid UTF-8
   */
  constructor(maxBytes, decoder = STRICT) {
    this.#decoder = decoder;
    this.#maxBytes = maxBytes;
    this.#line = new ByteBuffer(maxBytes);
  }

  /** Supplies more input after `next` has returned `undefined`. @param {Uint8Array} chunk */
  push(chunk) {
    this.#unread = chunk;
  }

  /** Returns the next complete line, if any. Throws if a line is too long or is not UTF-8. */
  next() {
    const end = this.#unread.indexOf(NEWLINE);
    const part = end < 0 ? this.#unread : this.#unread.subarray(0, end);
    if (this.#line.length + part.length > this.#maxBytes) throw new RangeError(`a line is longer than ${this.#maxBytes} bytes`);
    this.#unread = this.#unread.subarray(part.length + 1);
    if (end >= 0 && !this.#line.length) return this.#decoder.decode(part);
    this.#line.append(part);
    if (end < 0) return undefined;
    const line = this.#line.view();
    this.#line = new ByteBuffer(this.#maxBytes);
    return this.#decoder.decode(line);
  }
}
