// A minimal, table-driven Protocol Buffers codec.
/** @import { Draft, Entry, Fields, Message, Table } from './types.js' */
/** @import { MessageWriter } from './writer.js' */
import { LENGTH, malformed, Reader, VARINT } from './reader.js';
import { startMessage } from './writer.js';

export const EMPTY = new Uint8Array();
/** @type {Record<string, unknown>} */
const DEFAULTS = { uint: 0, big: 0n, bool: false, text: '', bytes: EMPTY, view: EMPTY };

/**
 * Builds the table for a message type. `fields` must be in field number order.
 * @template {Fields} const F
 * @param {F} fields
 * @returns {Table<F>}
 */
export function table(fields) {
  return Object.entries(fields).map(([name, [number, kind, many]]) => ({ name, number, kind, many: !!many }));
}

/**
 * Encodes a message into a new buffer.
 * @template {Fields} F
 * @param {Table<F>} of
 * @param {Draft<F>} message
 */
export function encode(of, message) {
  const writer = startMessage();
  write(writer, of, message);
  return writer.finish().slice();
}

/**
 * Appends the fields of `message`.
 * @template {Fields} F
 * @param {MessageWriter} writer
 * @param {Table<F>} of
 * @param {Draft<F>} message
 */
export function write(writer, of, message) {
  for (const entry of of) {
    const value = /** @type {any} */ (message)[entry.name];
    if (!value || value.length === 0) continue;
    if (entry.many) for (const one of value) writeField(writer, entry, one);
    else writeField(writer, entry, value);
  }
}

/**
 * @param {MessageWriter} writer
 * @param {Entry} entry
 * @param {any} value
 */
function writeField(writer, { number, kind }, value) {
  if (kind === 'uint' || kind === 'bool') writer.uint(number, Number(value));
  else if (kind === 'big') writer.big(number, value);
  else if (kind === 'text') writer.text(number, value);
  else if (kind === 'bytes' || kind === 'view') writer.bytes(number, value);
  else if (kind === 'map') writer.map(number, value);
  else {
    const start = writer.begin(number);
    write(writer, kind, value);
    writer.end(start);
  }
}

/**
 * Decodes a message, skipping unknown fields. Throws if the bytes are malformed.
 * @template {Fields} F
 * @param {Table<F>} of
 * @param {Uint8Array} bytes
 * @returns {Message<F>}
 */
export const decode = (of, bytes) => read(new Reader(bytes), of);

/**
 * Decodes the nested message at the position of `reader`.
 * @template {Fields} F
 * @param {Reader} reader
 * @param {Table<F>} of
 * @returns {Message<F>}
 */
export function readNested(reader, of) {
  const outer = reader.enter();
  const message = read(reader, of);
  reader.leave(outer);
  return message;
}

/**
 * @param {Reader} reader
 * @param {Table<any>} of
 * @returns {any}
 */
function read(reader, of) {
  /** @type {any} */
  const message = {};
  for (const { name, kind, many } of of) message[name] = many ? [] : kind === 'map' ? {} : typeof kind === 'string' ? DEFAULTS[kind] : undefined;
  while (reader.hasMore) readField(reader, of, reader.uint(), message);
  return message;
}

/**
 * Decodes the field with this `key` into `message`, or skips it if it is unknown.
 * @param {Reader} reader
 * @param {Table<any>} of
 * @param {number} key
 * @param {any} message
 */
export function readField(reader, of, key, message) {
  const entry = of.find(({ number }) => number === Math.floor(key / 8));
  if (!entry) return reader.skip(key);
  const { name, kind, many } = entry;
  if (key % 8 !== (kind === 'uint' || kind === 'big' || kind === 'bool' ? VARINT : LENGTH)) throw malformed();
  if (kind === 'map') reader.entry(message[name]);
  else if (many) message[name].push(readValue(reader, kind));
  else message[name] = readValue(reader, kind);
}

/**
 * @param {Reader} reader
 * @param {Exclude<Entry['kind'], 'map'>} kind
 */
function readValue(reader, kind) {
  if (kind === 'uint') return reader.uint();
  if (kind === 'big') return reader.big();
  if (kind === 'bool') return reader.uint() > 0;
  if (kind === 'text') return reader.text();
  if (kind === 'bytes') return reader.copy();
  return kind === 'view' ? reader.view() : readNested(reader, kind);
}
