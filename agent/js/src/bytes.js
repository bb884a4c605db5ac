// Byte buffers and base64.

/**
 * A growable byte buffer that doubles its capacity, so memory use depends only on the total size
 * and not on the number of appended parts.
 */
export class ByteBuffer {
  length = 0;
  #bytes = new Uint8Array();
  #maxBytes;

  /** @param {number} maxBytes the maximum total size in bytes, which the caller must not exceed */
  constructor(maxBytes) {
    this.#maxBytes = maxBytes;
  }

  /** @param {Uint8Array} part */
  append(part) {
    const length = this.length + part.length;
    if (length > this.#bytes.length) this.reserve(2 * length);
    this.#bytes.set(part, this.length);
    this.length = length;
  }

  /**
   * Grows the capacity to `bytes`, or to the maximum size if that is less.
   * @param {number} bytes
   */
  reserve(bytes) {
    const capacity = Math.min(bytes, this.#maxBytes);
    if (capacity <= this.#bytes.length) return;
    const larger = new Uint8Array(capacity);
    larger.set(this.view());
    this.#bytes = larger;
  }

  view() {
    return this.#bytes.subarray(0, this.length);
  }
}

const SLAB_BYTES = 4_096;
/** How many released buffers a pool keeps for reuse, and the sizes that it accepts. */
const SPARES = 4;
const SPARE_BYTES = { min: 32 * 1024, max: 2 * 1024 * 1024 };

/**
 * Copies bytes without allocating an `ArrayBuffer` each time, which is expensive to collect. Small
 * copies share slabs, and large ones reuse released buffers. A copy exposes other data through its
 * `buffer`, so never pass one to user code.
 */
export class BytePool {
  #buffer = new ArrayBuffer(0);
  #used = SLAB_BYTES;
  /** @type {ArrayBuffer[]} */
  #spares = [];

  /** @param {Uint8Array} bytes */
  copy(bytes) {
    const { length } = bytes;
    if (!length || length > SLAB_BYTES / 8) return this.#copyLarge(bytes);
    if (this.#used + length > SLAB_BYTES) {
      this.#buffer = new ArrayBuffer(SLAB_BYTES);
      this.#used = 0;
    }
    const copy = new Uint8Array(this.#buffer, this.#used, length);
    copy.set(bytes);
    this.#used += length;
    return copy;
  }

  /** Offers a buffer for reuse. Nothing may refer to it afterwards. @param {Uint8Array} bytes */
  release({ buffer, length }) {
    if (length < SPARE_BYTES.min || length > SPARE_BYTES.max) return;
    if (this.#spares.push(/** @type {ArrayBuffer} */ (buffer)) > SPARES) this.#spares.shift();
  }

  /** @param {Uint8Array} bytes */
  #copyLarge(bytes) {
    const { length } = bytes;
    const at = this.#spares.findIndex(({ byteLength }) => length <= byteLength && byteLength <= 1.25 * length);
    if (at < 0) return new Uint8Array(bytes);
    const copy = new Uint8Array(this.#spares.splice(at, 1)[0], 0, length);
    copy.set(bytes);
    return copy;
  }
}

/**
 * Reads a stream to its end. Cancels it and rejects if it has more than `maxBytes`.
 * @param {ReadableStream<Uint8Array>} stream
 * @param {number} maxBytes
 */
export async function readAll(stream, maxBytes) {
  const reader = stream.getReader();
  const buffer = new ByteBuffer(maxBytes);
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    if (buffer.length + part.value.length > maxBytes) {
      const error = new RangeError(`the data expands to more than ${maxBytes} bytes`);
      await reader.cancel(error);
      throw error;
    }
    buffer.append(part.value);
  }
  return buffer.view().slice();
}

/** Returns the bytes of a binary WebSocket message. @param {ArrayBuffer | Uint8Array} data */
export const bytesOf = (data) => (ArrayBuffer.isView(data) ? data : new Uint8Array(data));

/**
 * Bytes per `String.fromCharCode` call, because JavaScript engines limit the number of arguments.
 */
const ARGUMENTS = 8_192;

/** @param {Uint8Array} bytes */
export function toBase64(bytes) {
  let binary = '';
  for (let at = 0; at < bytes.length; at += ARGUMENTS) binary += String.fromCharCode(...bytes.subarray(at, at + ARGUMENTS));
  return btoa(binary);
}

/** Encodes in URL-safe base64 without padding. @param {Uint8Array} bytes */
export const toBase64Url = (bytes) => toBase64(bytes).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');

/** @param {string} text */
export function fromBase64(text) {
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at += 1) bytes[at] = binary.charCodeAt(at);
  return bytes;
}
