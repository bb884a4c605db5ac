// RFC 6455 framing for a client: masks outgoing frames and reassembles incoming messages.
//
// Both directions reuse their buffers, because allocating one costs more than filling it.
import { randomFillSync } from 'node:crypto';

import { ByteBuffer } from '../bytes.js';

export const Opcode = { CONTINUATION: 0, TEXT: 1, BINARY: 2, CLOSE: 8, PING: 9, PONG: 10 };

/** Maximum payload size of a control frame (RFC 6455, section 5.5). */
const CONTROL_BYTES = 125;
/** Maximum size of a frame's header, including its masking key. */
const HEAD_BYTES = 14;
/** A buffer that has grown beyond this size is released after use. */
const RETAINED_BYTES = 2 * 1024 * 1024;
/** From this size on, a payload is masked eight bytes at a time. */
const WORDWISE_BYTES = 512;
/**
 * Where the first frame starts in a reused buffer. Large buffers share their alignment, and on some
 * AMD CPUs `memcpy` is eight times slower if the destination's alignment is only a few bytes (one
 * frame header) past the source's.
 */
const FIRST_OFFSET = 64;

const EMPTY = new Uint8Array();

/** Random masking keys, generated in bulk. */
const keys = new Uint8Array(4_096);
let keysUsed = keys.length;
const keyBytes = new Uint8Array(8);
const keyWord = new BigInt64Array(keyBytes.buffer);

/** Allocates a buffer without clearing it. @param {number} length */
const allocate = (length) => new Uint8Array(Buffer.allocUnsafeSlow(length).buffer, 0, length);

/** Collects masked frames, so that one write can send many. */
export class FrameWriter {
  #bytes = EMPTY;
  /** The bounds of the frames that have not been taken. */
  #start = 0;
  #end = 0;

  /** The number of bytes that have not been taken. */
  get length() {
    return this.#end - this.#start;
  }

  /**
   * Appends a message as a single frame.
   * @param {number} opcode
   * @param {Uint8Array} payload
   */
  push(opcode, payload) {
    const { length } = payload;
    this.#reserve(HEAD_BYTES + length);
    const bytes = this.#bytes;
    let at = this.#end;
    const extra = length < 126 ? 0 : length < 65_536 ? 2 : 8;
    bytes[at++] = 0x80 | opcode;
    bytes[at++] = 0x80 | (extra === 0 ? length : extra === 2 ? 126 : 127);
    for (let index = extra - 1; index >= 0; index -= 1) bytes[at++] = index < 4 ? length >>> (8 * index) : 0;
    if (keysUsed === keys.length) {
      randomFillSync(keys);
      keysUsed = 0;
    }
    for (let index = 0; index < 4; index += 1) bytes[at++] = keys[keysUsed++];
    bytes.set(payload, at);
    mask(bytes, at, at + length);
    this.#end = at + length;
  }

  /** Removes and returns the collected frames, which remain valid until `recycle`. */
  take() {
    const frames = Buffer.from(this.#bytes.buffer, this.#start, this.length);
    this.#start = this.#end;
    return frames;
  }

  /** Allows the frames that were taken to be overwritten. */
  recycle() {
    if (this.length) return;
    this.#start = this.#end = FIRST_OFFSET;
    if (this.#bytes.length > RETAINED_BYTES) this.#bytes = EMPTY;
  }

  /** @param {number} bytes */
  #reserve(bytes) {
    if (this.#end + bytes <= this.#bytes.length) return;
    const { length } = this;
    const larger = allocate(FIRST_OFFSET + 2 * (length + bytes));
    larger.set(this.#bytes.subarray(this.#start, this.#end));
    this.#bytes = larger;
    this.#start = 0;
    this.#end = length;
  }
}

/**
 * Masks the bytes from `start` to `end` with the key in the four bytes before them.
 * @param {Uint8Array} bytes a view that begins at the start of its buffer
 * @param {number} start
 * @param {number} end
 */
function mask(bytes, start, end) {
  // Rotate the key, so that `keyBytes[at & 3]` masks the byte at offset `at`, and `keyWord` masks
  // any aligned word.
  for (let at = start - 4; at < start; at += 1) keyBytes[at & 3] = keyBytes[4 + (at & 3)] = bytes[at];
  let at = start;
  if (end - start >= WORDWISE_BYTES) {
    for (; at & 7; at += 1) bytes[at] ^= keyBytes[at & 3];
    const words = new BigInt64Array(bytes.buffer, at, ((end - at) >>> 5) * 4);
    maskWords(words);
    at += words.byteLength;
  }
  for (; at < end; at += 1) bytes[at] ^= keyBytes[at & 3];
}

/** @param {BigInt64Array} words a multiple of four words, because the loop is unrolled */
function maskWords(words) {
  const key = keyWord[0];
  for (let at = 0, { length } = words; at < length; at += 4) {
    words[at] ^= key;
    words[at + 1] ^= key;
    words[at + 2] ^= key;
    words[at + 3] ^= key;
  }
}

/** Parses a byte stream into messages. */
export class FrameReader {
  #maxBytes;
  #onMessage;
  #head = new Uint8Array(HEAD_BYTES);
  #headLength = 0;
  /** The payload length of the current frame, or -1 while its header is incomplete. */
  #expected = -1;
  /** Holds a payload that spans several chunks. */
  #partial = EMPTY;
  #partialLength = 0;
  /**
   * A fragmented message whose last frame has not arrived.
   * @type {{ opcode: number, buffer: ByteBuffer } | undefined}
   */
  #fragmented;

  /**
   * @param {number} maxBytes the maximum size of a message in bytes
   * @param {(opcode: number, payload: Uint8Array) => void} onMessage receives each message; the
   *   payload is valid only until it returns
   */
  constructor(maxBytes, onMessage) {
    this.#maxBytes = maxBytes;
    this.#onMessage = onMessage;
  }

  /** True if a message has started to arrive, but is incomplete. */
  get isMidMessage() {
    return this.#headLength > 0 || this.#expected >= 0 || !!this.#fragmented;
  }

  /**
   * Consumes `chunk` and reports the completed messages. Throws on a protocol violation.
   * @param {Uint8Array} chunk
   */
  read(chunk) {
    const { buffer, byteOffset, length } = chunk;
    for (let at = 0; at < length; ) {
      while (this.#expected < 0 && at < length) this.#readHeader(chunk[at++]);
      if (this.#expected < 0) return;
      const part = new Uint8Array(buffer, byteOffset + at, Math.min(this.#expected - this.#partialLength, length - at));
      at += part.length;
      const payload = part.length === this.#expected ? part : this.#collect(part);
      if (!payload) return;
      this.#expected = -1;
      this.#join(this.#head[0], payload);
    }
  }

  /** @param {number} byte */
  #readHeader(byte) {
    const head = this.#head;
    head[this.#headLength++] = byte;
    if (this.#headLength < 2) return;
    const short = head[1];
    if (short > 127) throw new Error('a server must not mask its frames');
    if (this.#headLength < (short < 126 ? 2 : short === 126 ? 4 : 10)) return;
    let length = short < 126 ? short : 0;
    for (let at = 2; at < this.#headLength; at += 1) length = length * 256 + head[at];
    if (length > this.#maxBytes) throw new Error(`a message of ${length} bytes is too large`);
    this.#expected = length;
    this.#headLength = 0;
  }

  /**
   * Appends a part of a payload, and returns the payload once it is complete.
   * @param {Uint8Array} part
   */
  #collect(part) {
    if (this.#partial.length < this.#expected) this.#partial = allocate(this.#expected);
    this.#partial.set(part, this.#partialLength);
    this.#partialLength += part.length;
    if (this.#partialLength < this.#expected) return undefined;
    const payload = this.#partial.subarray(0, this.#expected);
    this.#partialLength = 0;
    if (this.#partial.length > RETAINED_BYTES) this.#partial = EMPTY;
    return payload;
  }

  /**
   * @param {number} first the frame's first byte
   * @param {Uint8Array} payload
   */
  #join(first, payload) {
    const opcode = first & 15;
    if (first & 0x70) throw new Error('a frame uses an extension that was not negotiated');
    const isFinal = first >= 0x80;
    if (opcode >= Opcode.CLOSE) {
      if (!isFinal || payload.length > CONTROL_BYTES) throw new Error('a control frame is fragmented or too large');
      return this.#onMessage(opcode, payload);
    }
    if ((opcode === Opcode.CONTINUATION) !== !!this.#fragmented) throw new Error('the fragments of a message are out of order');
    if (isFinal && !this.#fragmented) return this.#onMessage(opcode, payload);
    const message = (this.#fragmented ??= { opcode, buffer: new ByteBuffer(this.#maxBytes) });
    const length = message.buffer.length + payload.length;
    if (length > this.#maxBytes) throw new Error(`a message of ${length} bytes is too large`);
    message.buffer.append(payload);
    if (!isFinal) return;
    this.#fragmented = undefined;
    this.#onMessage(message.opcode, message.buffer.view());
  }
}
