// Reads the Protocol Buffers wire format: https://protobuf.dev/programming-guides/encoding/

export const VARINT = 0;
const FIXED64 = 1;
export const LENGTH = 2;
const FIXED32 = 5;

/** Up to this length, a loop decodes ASCII faster than a call to `TextDecoder`. */
const SHORT_TEXT_BYTES = 48;

const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
/** A reusable array of character codes for each length of a short string. */
const CODES = Array.from({ length: SHORT_TEXT_BYTES + 1 }, (_, length) => Array.from({ length }, () => 0));

export const malformed = () => new Error('malformed protobuf message');

/** A cursor over an encoded message. Every method throws if the bytes are malformed. */
export class Reader {
  #bytes;
  #at = 0;
  /** The end of the innermost message. */
  #end;

  /** @param {Uint8Array} bytes */
  constructor(bytes) {
    // The `slice` method of a Node.js `Buffer` does not copy.
    this.#bytes = bytes.constructor === Uint8Array ? bytes : new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length);
    this.#end = bytes.length;
  }

  /** True if the current message has further fields. */
  get hasMore() {
    return this.#at < this.#end;
  }

  /** Enters a nested message. Returns the value to pass to `leave` after its last field. */
  enter() {
    const outer = this.#end;
    const length = this.#length();
    this.#end = this.#at + length;
    return outer;
  }

  /** @param {number} outer */
  leave(outer) {
    this.#end = outer;
  }

  /** Reads a varint as a number, which is exact up to 2^53. */
  uint() {
    const start = this.#at;
    let value = 0;
    for (let scale = 1; scale < 2 ** 49 && this.#at < this.#end; scale *= 128) {
      const byte = this.#bytes[this.#at++];
      value += (byte & 127) * scale;
      if (byte < 128) return value;
    }
    this.#at = start;
    return Number(this.#longVarint());
  }

  big() {
    const start = this.#at;
    const value = this.uint();
    if (Number.isSafeInteger(value)) return BigInt(value);
    this.#at = start;
    return this.#longVarint();
  }

  /** Reads a `bytes` field as a copy, which does not keep the whole message in memory. */
  copy() {
    const length = this.#length();
    return this.#bytes.slice(this.#at, (this.#at += length));
  }

  /** Reads a `bytes` field without copying it. */
  view() {
    const length = this.#length();
    return this.#bytes.subarray(this.#at, (this.#at += length));
  }

  text() {
    const length = this.#length();
    const bytes = this.#bytes;
    const start = this.#at;
    this.#at += length;
    if (length <= SHORT_TEXT_BYTES) {
      const codes = CODES[length];
      let bits = 0;
      for (let at = 0; at < length; at += 1) bits |= codes[at] = bytes[start + at];
      if (bits < 128) return String.fromCharCode.apply(null, codes);
    }
    return decoder.decode(bytes.subarray(start, start + length));
  }

  /** Reads one entry of a `map<string, string>` into `map`. @param {Record<string, string>} map */
  entry(map) {
    let name = '';
    let value = '';
    const outer = this.enter();
    while (this.hasMore) {
      const key = this.uint();
      if (key === 1 * 8 + LENGTH) name = this.text();
      else if (key === 2 * 8 + LENGTH) value = this.text();
      else this.skip(key);
    }
    this.leave(outer);
    // An assignment would drop the key `__proto__`.
    Object.defineProperty(map, name, { value, enumerable: true, writable: true, configurable: true });
  }

  /** Skips the value of the field with this key. @param {number} key */
  skip(key) {
    const type = key % 8;
    if (type === VARINT) return void this.uint();
    if (type !== LENGTH && type !== FIXED64 && type !== FIXED32) throw malformed();
    const length = type === LENGTH ? this.uint() : type === FIXED64 ? 8 : 4;
    this.#at += length;
    if (this.#at > this.#end) throw malformed();
  }

  #length() {
    const length = this.uint();
    if (length > this.#end - this.#at) throw malformed();
    return length;
  }

  #longVarint() {
    let value = 0n;
    for (let shift = 0n; shift < 70n && this.#at < this.#end; shift += 7n) {
      const byte = this.#bytes[this.#at++];
      value |= BigInt(byte & 127) << shift;
      if (byte < 128) return BigInt.asUintN(64, value);
    }
    throw malformed();
  }
}
