// Compression with the web platform's streams. Older browsers lack them, so they neither request
// nor send compressed replies.
/** @import { Gunzip, Gzip } from './platform.js' */
import { readAll } from './bytes.js';

/** The metadata entry that marks a compressed reply. Its value is `gzip`. */
export const CONTENT_ENCODING = 'rollcall-content-encoding';

/**
 * Browsers transform each part in one step on the calling thread. These sizes bound that step,
 * given that gzip expands data up to a thousandfold.
 */
const GZIP_PART_BYTES = 256 * 1024;
const GUNZIP_PART_BYTES = 16 * 1024;
/** How long a transformation may occupy the thread before it yields, in milliseconds. */
const TIME_SLICE = 25;

/** @returns {Gzip | undefined} */
export function webGzip() {
  const Stream = globalThis.CompressionStream;
  return Stream && ((data) => transform(new Stream('gzip'), data, GZIP_PART_BYTES, Infinity));
}

/** @returns {Gunzip | undefined} */
export function webGunzip() {
  const Stream = globalThis.DecompressionStream;
  return Stream && ((data, maxBytes) => transform(new Stream('gzip'), data, GUNZIP_PART_BYTES, maxBytes));
}

/**
 * @param {GenericTransformStream} stream
 * @param {Uint8Array} data
 * @param {number} partBytes
 * @param {number} maxBytes
 */
async function transform({ readable, writable }, data, partBytes, maxBytes) {
  const [output] = await Promise.all([readAll(readable, maxBytes), writeAll(writable.getWriter(), data, partBytes)]);
  return output;
}

/**
 * Writes `data` in parts, and lets the event loop run between time slices.
 * @param {WritableStreamDefaultWriter} writer
 * @param {Uint8Array} data
 * @param {number} partBytes
 */
async function writeAll(writer, data, partBytes) {
  let sliceStart = performance.now();
  for (let at = 0; at < data.length; at += partBytes) {
    await writer.write(data.subarray(at, at + partBytes));
    // A hidden page has no user to keep responsive, and its timers are throttled.
    if (performance.now() - sliceStart < TIME_SLICE || globalThis.document?.hidden) continue;
    await new Promise((resolve) => setTimeout(resolve));
    sliceStart = performance.now();
  }
  await writer.close();
}
