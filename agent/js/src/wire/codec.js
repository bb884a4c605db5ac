// A minimal, table-driven Protocol Buffers codec for the device protocol.
/** @import { Draft, Fields, Message, Table } from './types.js' */

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

const VARINT = 0;
const FIXED64 = 1;
const LENGTH = 2;
const FIXED32 = 5;

const EMPTY = new Uint8Array();
/** @type {Record<string, unknown>} */
const DEFAULTS = { uint: 0, big: 0n, bool: false, text: '', bytes: EMPTY };

/**
 * Builds the table for a message type. `fields` must be in field number order.
 * @template {Fields} const F
 * @param {F} fields
 * @returns {Table<F>}
 */
export function table(fields) {
  return Object.entries(fields).map(([name, [number, kind, many]]) => ({ name, number, kind, many: !!many }));
}

/** @type {Table<{ key: [1, 'text'], value: [2, 'text'] }>} */
const PAIR = table({ key: [1, 'text'], value: [2, 'text'] });

/** @param {unknown} kind */
const isNumber = (kind) => kind === 'uint' || kind === 'big' || kind === 'bool';

/**
 * Encodes a message.
 * @template {Fields} F
 * @param {Table<F>} of
 * @param {Draft<F>} message
 */
export function encode(of, message) {
  /** @type {ArrayLike<number>[]} */
  const parts = [];
  const bytes = new Uint8Array(write(of, message, parts));
  let at = 0;
  for (const part of parts) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
}

/**
 * Appends the encoded message to `parts`, and returns its length in bytes.
 * @param {Table<any>} of
 * @param {any} message
 * @param {ArrayLike<number>[]} parts
 */
function write(of, message, parts) {
  let length = 0;
  /** @param {ArrayLike<number>} part */
  const put = (part) => {
    parts.push(part);
    length += part.length;
  };
  for (const { name, number, kind, many } of of) {
    const value = message[name];
    if (value === undefined || (!many && (!value || value.length === 0))) continue;
    const values = kind === 'map' ? Object.entries(value).map(([key, value]) => ({ key, value })) : many ? value : [value];
    for (const one of values) {
      if (isNumber(kind)) {
        put([...varint(number * 8 + VARINT), ...varint(one)]);
        continue;
      }
      /** @type {ArrayLike<number>[]} */
      const inner = kind === 'text' ? [encoder.encode(one)] : [one];
      let size = inner[0].length;
      if (kind !== 'text' && kind !== 'bytes') {
        inner.length = 0;
        size = write(kind === 'map' ? PAIR : /** @type {Table<any>} */ (kind), one, inner);
      }
      put([...varint(number * 8 + LENGTH), ...varint(size)]);
      // Push in a loop, because spreading a large `Attach` would exceed the argument limit.
      for (const part of inner) parts.push(part);
      length += size;
    }
  }
  return length;
}

/** @param {number | bigint | boolean} value */
function varint(value) {
  const bytes = [];
  let rest = BigInt(value);
  for (; rest > 127n; rest >>= 7n) bytes.push(Number(rest & 127n) | 128);
  bytes.push(Number(rest));
  return bytes;
}

/**
 * Decodes a message, skipping unknown fields. Throws if the bytes are malformed.
 * @template {Fields} F
 * @param {Table<F>} of
 * @param {Uint8Array} bytes
 * @returns {Message<F>}
 */
export function decode(of, bytes) {
  let at = 0;
  const malformed = () => new Error('malformed protobuf message');
  const number = () => {
    let value = 0n;
    for (let shift = 0n; shift < 70n && at < bytes.length; shift += 7n) {
      const byte = bytes[at++];
      value |= BigInt(byte & 127) << shift;
      if (byte < 128) return BigInt.asUintN(64, value);
    }
    throw malformed();
  };
  /** @param {number} length */
  const take = (length) => {
    at += length;
    if (at > bytes.length) throw malformed();
    // Copy, because a view would keep the whole message in memory.
    return bytes.slice(at - length, at);
  };
  /** @type {any} */
  const message = {};
  for (const { name, kind, many } of of) message[name] = many ? [] : kind === 'map' ? {} : DEFAULTS[String(kind)];
  while (at < bytes.length) {
    const key = Number(number());
    const type = key % 8;
    const field = of.find(({ number }) => number === Math.floor(key / 8));
    if (field && type !== (isNumber(field.kind) ? VARINT : LENGTH)) throw malformed();
    if (type === VARINT) {
      const value = number();
      if (field) message[field.name] = field.kind === 'big' ? value : field.kind === 'bool' ? value > 0n : Number(value);
    } else if (type === LENGTH) {
      const data = take(Number(number()));
      if (field) set(message, field, data);
    } else if (type === FIXED64 || type === FIXED32) {
      take(type === FIXED64 ? 8 : 4);
    } else {
      throw malformed();
    }
  }
  return message;
}

/**
 * Decodes and stores a length-delimited field.
 * @param {any} message
 * @param {import('./types.js').Entry} field
 * @param {Uint8Array} data
 */
function set(message, { name, kind, many }, data) {
  if (kind === 'map') {
    const { key, value } = decode(PAIR, data);
    // Use `defineProperty`, because an assignment would drop the key `__proto__`.
    Object.defineProperty(message[name], key, { value, enumerable: true, writable: true, configurable: true });
    return;
  }
  const value = kind === 'bytes' ? data : kind === 'text' ? decoder.decode(data) : decode(/** @type {Table<any>} */ (kind), data);
  if (many) message[name].push(value);
  else message[name] = value;
}
