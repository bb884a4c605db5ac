// RFC 6455 framing for a client: masks outgoing frames and reassembles incoming messages.
import { randomBytes } from 'node:crypto';

import { ByteBuffer } from '../bytes.js';

export const Opcode = { CONTINUATION: 0, TEXT: 1, BINARY: 2, CLOSE: 8, PING: 9, PONG: 10 };

/** Maximum payload size of a control frame (RFC 6455, section 5.5). */
const CONTROL_BYTES = 125;

/**
 * Encodes a message as a single masked frame.
 * @param {number} opcode
 * @param {Uint8Array} payload
 */
export function frame(opcode, payload) {
  const { length } = payload;
  const extra = length < 126 ? 0 : length < 65_536 ? 2 : 8;
  const start = 2 + extra + 4;
  const bytes = Buffer.allocUnsafe(start + length);
  bytes[0] = 0x80 | opcode;
  bytes[1] = 0x80 | (extra === 0 ? length : extra === 2 ? 126 : 127);
  if (extra === 2) bytes.writeUInt16BE(length, 2);
  if (extra === 8) bytes.writeBigUInt64BE(BigInt(length), 2);
  const mask = randomBytes(4);
  mask.copy(bytes, start - 4);
  for (let at = 0; at < length; at += 1) bytes[start + at] = payload[at] ^ mask[at & 3];
  return bytes;
}

/** Parses a byte stream into messages. */
export class FrameReader {
  #maxBytes;
  /** @type {Buffer[]} */
  #chunks = [];
  #length = 0;
  /** The number of buffered bytes that are needed to make progress. */
  #wanted = 2;
  /** A fragmented message whose last frame has not arrived. @type {{ opcode: number, buffer: ByteBuffer } | undefined} */
  #fragmented;

  /** @param {number} maxBytes the maximum size of a message in bytes */
  constructor(maxBytes) {
    this.#maxBytes = maxBytes;
  }

  /**
   * Consumes `chunk` and returns the completed messages. Throws on a protocol violation.
   * @param {Buffer} chunk
   */
  read(chunk) {
    const messages = [];
    this.#chunks.push(chunk);
    this.#length += chunk.length;
    while (this.#length >= this.#wanted) {
      let bytes = this.#chunks.length > 1 ? Buffer.concat(this.#chunks) : this.#chunks[0];
      const { head, length } = this.#header(bytes);
      this.#wanted = head + length;
      if (bytes.length >= this.#wanted) {
        const message = this.#join(bytes[0], bytes.subarray(head, this.#wanted));
        if (message) messages.push(message);
        bytes = bytes.subarray(this.#wanted);
        this.#wanted = 2;
      }
      this.#chunks = [bytes];
      this.#length = bytes.length;
    }
    return messages;
  }

  /**
   * Returns the lengths of a frame's header and payload. The payload length is 0 while the header
   * is incomplete.
   * @param {Buffer} bytes
   */
  #header(bytes) {
    const short = bytes[1];
    if (short > 127) throw new Error('a server must not mask its frames');
    const head = short < 126 ? 2 : short === 126 ? 4 : 10;
    if (bytes.length < head) return { head, length: 0 };
    const length = short < 126 ? short : short === 126 ? bytes.readUInt16BE(2) : Number(bytes.readBigUInt64BE(2));
    if (length > this.#maxBytes) throw new Error(`a message of ${length} bytes is too large`);
    return { head, length };
  }

  /**
   * @param {number} first the frame's first byte
   * @param {Buffer} payload
   */
  #join(first, payload) {
    const opcode = first & 15;
    if (first & 0x70) throw new Error('a frame uses an extension that was not negotiated');
    const isFinal = first >= 0x80;
    if (opcode >= Opcode.CLOSE) {
      if (!isFinal || payload.length > CONTROL_BYTES) throw new Error('a control frame is fragmented or too large');
      return { opcode, payload };
    }
    if ((opcode === Opcode.CONTINUATION) !== !!this.#fragmented) throw new Error('the fragments of a message are out of order');
    if (isFinal && !this.#fragmented) return { opcode, payload };
    const message = (this.#fragmented ??= { opcode, buffer: new ByteBuffer(this.#maxBytes) });
    const length = message.buffer.length + payload.length;
    if (length > this.#maxBytes) throw new Error(`a message of ${length} bytes is too large`);
    message.buffer.append(payload);
    if (!isFinal) return undefined;
    this.#fragmented = undefined;
    return { opcode: message.opcode, payload: Buffer.from(message.buffer.view()) };
  }
}
