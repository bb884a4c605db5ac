// Writes the Protocol Buffers wire format into a reusable buffer.
import { LENGTH, VARINT } from './reader.js';

const INITIAL_BYTES = 4_096;
/** A buffer that has grown beyond this size is released after use. */
const RETAINED_BYTES = 2 * 1024 * 1024;
/** Up to this length, a loop encodes ASCII faster than a call to `TextEncoder`. */
const SHORT_TEXT_BYTES = 64;
/** The maximum size of a field's key followed by a varint. */
const HEAD_BYTES = 16;

const encoder = new TextEncoder();

/** @param {number} value */
function varintBytes(value) {
  let bytes = 1;
  for (let limit = 128; value >= limit; limit *= 128) bytes += 1;
  return bytes;
}

/** Each method appends one field, even if it has the default value. */
class Writer {
  length = 0;
  #bytes = new Uint8Array(INITIAL_BYTES);

  /** Returns the message and starts a new one. The result is valid only until the next write. */
  finish() {
    const message = new Uint8Array(this.#bytes.buffer, 0, this.length);
    if (this.#bytes.length > RETAINED_BYTES) this.#bytes = new Uint8Array(INITIAL_BYTES);
    this.length = 0;
    return message;
  }

  /**
   * @param {number} field
   * @param {number} value a safe integer that is not negative
   */
  uint(field, value) {
    this.#key(field, VARINT, 0);
    this.#varint(value);
  }

  /**
   * @param {number} field
   * @param {bigint} value
   */
  big(field, value) {
    if (Number.isSafeInteger(Number(value))) return this.uint(field, Number(value));
    this.#key(field, VARINT, 0);
    for (; value > 127n; value >>= 7n) this.#bytes[this.length++] = Number(value & 127n) | 128;
    this.#bytes[this.length++] = Number(value);
  }

  /**
   * @param {number} field
   * @param {Uint8Array} value
   */
  bytes(field, value) {
    this.#key(field, LENGTH, value.length);
    this.#varint(value.length);
    this.#bytes.set(value, this.length);
    this.length += value.length;
  }

  /**
   * @param {number} field
   * @param {string} value
   */
  text(field, value) {
    const { length } = value;
    if (length <= SHORT_TEXT_BYTES) {
      const before = this.length;
      this.#key(field, LENGTH, length);
      const bytes = this.#bytes;
      const start = this.length + 1;
      bytes[start - 1] = length;
      let bits = 0;
      for (let at = 0; at < length; at += 1) bits |= bytes[start + at] = value.charCodeAt(at);
      this.length = bits < 128 ? start + length : before;
      if (bits < 128) return;
    }
    this.bytes(field, encoder.encode(value));
  }

  /**
   * @param {number} field
   * @param {Record<string, string>} value
   */
  map(field, value) {
    for (const name of Object.keys(value)) {
      const start = this.begin(field);
      if (name) this.text(1, name);
      if (value[name]) this.text(2, value[name]);
      this.end(start);
    }
  }

  /**
   * Begins a nested message. Returns the value to pass to `end` after its last field.
   * @param {number} field
   * @param {number} [minBytes] a lower bound of its size, which saves moving a large message
   */
  begin(field, minBytes = 0) {
    this.#key(field, LENGTH, 0);
    const start = this.length;
    // Until `end`, the first byte of the length prefix holds the size of the prefix.
    this.length += this.#bytes[start] = varintBytes(minBytes);
    return start;
  }

  /** Writes the length prefix of a nested message. @param {number} start */
  end(start) {
    const content = start + this.#bytes[start];
    const size = this.length - content;
    const target = start + varintBytes(size);
    if (target !== content) {
      this.#reserve(HEAD_BYTES);
      this.#bytes.copyWithin(target, content, this.length);
    }
    this.length = start;
    this.#varint(size);
    this.length += size;
  }

  /**
   * @param {number} field
   * @param {number} type
   * @param {number} contentBytes
   */
  #key(field, type, contentBytes) {
    this.#reserve(HEAD_BYTES + contentBytes);
    this.#varint(field * 8 + type);
  }

  /** @param {number} value */
  #varint(value) {
    for (; value > 127; value = Math.floor(value / 128)) this.#bytes[this.length++] = (value & 127) | 128;
    this.#bytes[this.length++] = value;
  }

  /** @param {number} bytes */
  #reserve(bytes) {
    if (this.length + bytes <= this.#bytes.length) return;
    const larger = new Uint8Array(Math.max(this.length + bytes, 2 * this.#bytes.length));
    larger.set(this.#bytes.subarray(0, this.length));
    this.#bytes = larger;
  }
}

const shared = new Writer();

/** Starts a message. All messages share one buffer, so finish each before starting the next. */
export function startMessage() {
  shared.length = 0;
  return shared;
}

/** @typedef {Writer} MessageWriter */
