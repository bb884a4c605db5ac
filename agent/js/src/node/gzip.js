// Compression with zlib. Large inputs are processed on the thread pool. Small ones are processed
// synchronously, which is faster than dispatching them to the pool.
/** @import { Gunzip, Gzip } from '../platform.js' */
import { promisify } from 'node:util';
import zlib from 'node:zlib';

const INLINE_GZIP_BYTES = 32 * 1024;
/** Input of this size decompresses to at most 4 MiB. */
const INLINE_GUNZIP_BYTES = 4 * 1024;
/** Each output chunk costs a round trip to the thread pool, and the default is 16 KiB. */
const chunkSize = 256 * 1024;
const level = zlib.constants.Z_BEST_SPEED;

const gzipInPool = promisify(zlib.gzip);
const gunzipInPool = promisify(zlib.gunzip);

/** @type {Gzip} */
export async function gzip(data) {
  // Copy the output, which is a view of a larger buffer.
  return new Uint8Array(data.length <= INLINE_GZIP_BYTES ? zlib.gzipSync(data, { level }) : await gzipInPool(data, { level, chunkSize }));
}

/** @type {Gunzip} */
export async function gunzip(data, maxOutputLength) {
  const isSmall = data.length <= INLINE_GUNZIP_BYTES;
  return new Uint8Array(isSmall ? zlib.gunzipSync(data, { maxOutputLength }) : await gunzipInPool(data, { maxOutputLength, chunkSize }));
}
