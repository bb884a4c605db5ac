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
    if (length > this.#bytes.length) {
      const larger = new Uint8Array(Math.min(2 * length, this.#maxBytes));
      larger.set(this.view());
      this.#bytes = larger;
    }
    this.#bytes.set(part, this.length);
    this.length = length;
  }

  view() {
    return this.#bytes.subarray(0, this.length);
  }
}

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

/** @param {string} text */
export function fromBase64(text) {
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at += 1) bytes[at] = binary.charCodeAt(at);
  return bytes;
}
