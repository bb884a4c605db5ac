// Converts between JavaScript values and payloads, according to the media type.
import { BytePool } from './bytes.js';
import { describe } from './errors.js';
import { parseJson, stringifyJson } from './json.js';
import { MEDIA_TYPE_BYTES } from './limits.js';

export const BINARY = 'application/octet-stream';
export const JSON_TYPE = 'application/json';

const pool = new BytePool();
const encoder = new TextEncoder();
const utf8 = new TextDecoder('utf-8', { fatal: true });

/** @typedef {{ payload: Uint8Array<ArrayBuffer>, contentType: string }} Payload */

/**
 * The built-in type of a value. Unlike `instanceof`, it also recognizes values from other realms.
 * @param {unknown} value
 */
export const typeOf = (value) => Object.prototype.toString.call(value).slice('[object '.length, -1);

/**
 * Encodes a value. Binary data is sent unchanged, a `Blob` with its media type, `undefined` as an
 * empty payload, and anything else as JSON.
 * @param {any} value
 * @returns {Promise<Payload>}
 */
export const toPayload = async (value) => encodeValue(value);

/**
 * Like `toPayload`, but returns a promise only for a `Blob`, and throws instead of rejecting.
 * @param {any} value
 * @returns {Payload | Promise<Payload>}
 */
export function encodeValue(value) {
  if (value === undefined) return { payload: new Uint8Array(), contentType: '' };
  if (ArrayBuffer.isView(value)) return { payload: copyOf(value), contentType: BINARY };
  const type = typeOf(value);
  if (type === 'Blob' || type === 'File') return encodeBlob(value);
  if (type === 'ArrayBuffer' || type === 'SharedArrayBuffer') return { payload: copyOf(value), contentType: BINARY };
  const json = stringifyJson(value, refuseLoss);
  if (json === undefined) throw new TypeError(`a ${typeof value} is not JSON-serializable`);
  return { payload: encoder.encode(json), contentType: JSON_TYPE };
}

/** @param {Blob} blob */
async function encodeBlob(blob) {
  const contentType = String(blob.type || BINARY);
  if (contentType.length > MEDIA_TYPE_BYTES) throw new TypeError(`a media type must be at most ${MEDIA_TYPE_BYTES} bytes`);
  return { payload: copyOf(await blob.arrayBuffer()), contentType };
}

/**
 * Copies binary data, because its owner may reuse the buffer while the payload waits to be sent.
 * @param {ArrayBufferLike | ArrayBufferView} data
 */
function copyOf(data) {
  if (data instanceof Uint8Array) return pool.copy(data);
  // Wrap `data` in a `DataView`, whose constructor throws unless it is a real buffer.
  const { buffer, byteOffset, byteLength } = ArrayBuffer.isView(data) ? data : new DataView(data);
  return new Uint8Array(new Uint8Array(buffer, byteOffset, byteLength));
}

/**
 * Returns a payload's buffer to the pool. Nothing may refer to the payload afterwards.
 * @param {Uint8Array} payload
 */
export const releasePayload = (payload) => pool.release(payload);

/** Built-in types that `JSON.stringify` preserves even if they have no enumerable properties. */
const PRESERVED = new Set(['Object', 'Array', 'String', 'Number', 'Boolean']);

/**
 * Throws for values that would silently become `null` or `{}` in JSON.
 * @param {any} holder
 * @param {string} key
 * @param {any} value
 */
function refuseLoss(holder, key, value) {
  const problem = value === null && typeOf(holder[key]) === 'Date' ? 'an invalid Date is not JSON-serializable' : lossOf(value);
  if (problem) throw new TypeError(key ? `property ${JSON.stringify(key)}: ${problem}` : problem);
}

/** @param {any} value */
function lossOf(value) {
  if (typeof value === 'number') return Number.isFinite(value) ? '' : `${value} is not JSON-serializable; send null or a string`;
  if (typeof value !== 'object' || !value) return '';
  const type = typeOf(value);
  if (type === 'Number') return lossOf(Number(value));
  if (type === 'Map') return 'a Map is not JSON-serializable; convert it with Object.fromEntries()';
  if (type === 'Set') return 'a Set is not JSON-serializable; convert it with Array.from()';
  if (type === 'Promise') return 'a Promise is not JSON-serializable; await it';
  if (typeof value[Symbol.asyncIterator] === 'function' || typeof value.pipe === 'function') return 'a stream is not JSON-serializable; read it first';
  return PRESERVED.has(type) || Object.keys(value).length ? '' : `an object of type ${type} is not JSON-serializable; convert it to plain data`;
}

/**
 * Decodes a payload to a JSON value, a string or bytes. Throws if it does not match its media type
 * and `charset`.
 * @param {Uint8Array} payload
 * @param {string} contentType
 * @returns {any}
 */
export function fromPayload(payload, contentType) {
  if (contentType === BINARY) return payload;
  const [type, ...parameters] = contentType === JSON_TYPE ? [JSON_TYPE] : contentType.toLowerCase().split(';').map((part) => part.trim());
  if (!payload.length && !type) return undefined;
  const isJson = type === JSON_TYPE || (type.startsWith('application/') && type.endsWith('+json'));
  if (!isJson && !type.startsWith('text/')) return payload;
  const charset = parameters.find((part) => part.startsWith('charset='))?.slice('charset='.length).replaceAll('"', '');
  try {
    const text = (charset && charset !== 'utf-8' ? new TextDecoder(charset, { fatal: true }) : utf8).decode(payload);
    return isJson ? parseJson(text) : text;
  } catch (error) {
    throw new TypeError(`the payload is not valid ${contentType}: ${describe(error)}`, { cause: error });
  }
}
