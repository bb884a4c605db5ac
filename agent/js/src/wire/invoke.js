// The messages of `InvokeStream`. proto/rollcall/v1/invoke.proto documents their fields.
/** @import { Message } from './types.js' */
/** @import { MessageWriter } from './writer.js' */
import { EMPTY, readNested, table } from './codec.js';
import { Duration } from './duration.js';
import { LENGTH, Reader, VARINT } from './reader.js';

/**
 * The fields of an `InvokeRequest`, except for its timeout.
 * @typedef {object} CallFields
 * @property {string | undefined} namespace
 * @property {string} group
 * @property {string} action
 * @property {string | undefined} deviceId
 * @property {Uint8Array<ArrayBuffer>} payload
 * @property {string} contentType
 * @property {Record<string, string> | undefined} metadata
 * @property {Record<string, string> | undefined} labels
 * @property {string | undefined} affinityKey
 * @property {string | undefined} requestId
 * @property {boolean} idempotent
 * @property {number | undefined} connectWait in whole milliseconds
 * @property {string | undefined} minIndex
 * @property {boolean} acceptGzip
 * @property {boolean} [isRaw] the reply's payload is not decoded; this field is not sent
 */

/**
 * The fields of an `InvokeResponse` that callers receive.
 * @typedef {object} Reply
 * @property {Uint8Array} payload
 * @property {string} contentType
 * @property {Record<string, string>} metadata
 * @property {string} deviceId
 * @property {string} node
 * @property {string} requestId
 * @property {string} index
 */

const FailureTable = table({
  code: [1, 'uint'], reason: [2, 'uint'], outcome: [3, 'uint'], message: [4, 'text'], deviceId: [5, 'text'], node: [6, 'text'],
  retryAfter: [7, Duration], stage: [8, 'text'], errorCode: [10, 'text'],
});

/** @typedef {Message<NonNullable<typeof FailureTable.fields>>} WireFailure */
/** @typedef {{ tag: number, reply: Reply | undefined, failure: WireFailure | undefined }} CallResult */

/** The field of `InvokeStreamRequest` that holds a `FramePacket`. */
export const PACKET = 4;

/** An upper bound of the bytes that a call needs besides its payload and strings. */
const FIXED_BYTES = 160;
/** An upper bound of the bytes that a map entry needs besides its strings. */
const ENTRY_BYTES = 18;

/** Returns an upper bound of the encoded size of a call. @param {CallFields} call */
export function callBytes({ namespace = '', group, action, deviceId = '', payload, contentType, metadata, labels, affinityKey = '', requestId = '' }) {
  const units = namespace.length + group.length + action.length + deviceId.length + contentType.length + affinityKey.length + requestId.length;
  return FIXED_BYTES + payload.length + 3 * units + mapBytes(metadata) + mapBytes(labels);
}

/** @param {Record<string, string> | undefined} map */
const mapBytes = (map) => (map ? Object.entries(map).reduce((sum, [name, value]) => sum + ENTRY_BYTES + 3 * (name.length + value.length), 0) : 0);

/**
 * Appends a call to a `FramePacket`.
 * @param {MessageWriter} writer
 * @param {number} tag
 * @param {CallFields} call
 * @param {number} timeout in whole milliseconds
 */
export function writeCall(writer, tag, call, timeout) {
  const frame = writer.begin(1, call.payload.length);
  writer.uint(1, tag);
  const request = writer.begin(2, call.payload.length);
  if (call.namespace) writer.text(1, call.namespace);
  writer.text(2, call.group);
  writer.text(3, call.action);
  if (call.deviceId) writer.text(4, call.deviceId);
  if (call.payload.length) writer.bytes(5, call.payload);
  if (call.contentType) writer.text(6, call.contentType);
  if (call.metadata) writer.map(7, call.metadata);
  if (call.labels) writer.map(8, call.labels);
  if (call.affinityKey) writer.text(9, call.affinityKey);
  if (call.requestId) writer.text(10, call.requestId);
  if (call.idempotent) writer.uint(11, 1);
  if (call.connectWait) writeDuration(writer, 12, call.connectWait);
  writeDuration(writer, 13, timeout);
  if (call.minIndex) writer.big(14, BigInt(call.minIndex));
  if (call.acceptGzip) writer.uint(15, 1);
  writer.end(request);
  writer.end(frame);
}

/**
 * Appends a cancellation to a `FramePacket`.
 * @param {MessageWriter} writer
 * @param {number} tag
 */
export function writeCancel(writer, tag) {
  const frame = writer.begin(1);
  writer.uint(1, tag);
  writer.end(writer.begin(3));
  writer.end(frame);
}

/**
 * @param {MessageWriter} writer
 * @param {number} field
 * @param {number} ms
 */
function writeDuration(writer, field, ms) {
  const start = writer.begin(field);
  writer.uint(1, Math.floor(ms / 1_000));
  writer.uint(2, (ms % 1_000) * 1e6);
  writer.end(start);
}

/**
 * Decodes an `InvokeStreamResponse` and the responses batched in its `more` field.
 * @param {Uint8Array} bytes
 */
export function decodeResults(bytes) {
  /** @type {CallResult[]} */
  const results = [];
  readResult(new Reader(bytes), results, false);
  return results;
}

/**
 * @param {Reader} reader
 * @param {CallResult[]} results
 * @param {boolean} isNested
 */
function readResult(reader, results, isNested) {
  /** @type {CallResult} */
  const result = { tag: 0, reply: undefined, failure: undefined };
  results.push(result);
  while (reader.hasMore) {
    const key = reader.uint();
    if (key === 1 * 8 + VARINT) result.tag = reader.uint();
    else if (key === 2 * 8 + LENGTH) result.reply = readReply(reader);
    else if (key === 3 * 8 + LENGTH) result.failure = readNested(reader, FailureTable);
    else if (key === 4 * 8 + LENGTH && !isNested) {
      const outer = reader.enter();
      readResult(reader, results, true);
      reader.leave(outer);
    } else reader.skip(key);
  }
}

/** @param {Reader} reader */
function readReply(reader) {
  /** @type {Reply} */
  const reply = { payload: EMPTY, contentType: '', metadata: {}, deviceId: '', node: '', requestId: '', index: '0' };
  const outer = reader.enter();
  while (reader.hasMore) {
    const key = reader.uint();
    switch (key) {
      case 1 * 8 + LENGTH: reply.payload = reader.copy(); break;
      case 2 * 8 + LENGTH: reply.contentType = reader.text(); break;
      case 3 * 8 + LENGTH: reader.entry(reply.metadata); break;
      case 4 * 8 + LENGTH: reply.deviceId = reader.text(); break;
      case 6 * 8 + LENGTH: reply.node = reader.text(); break;
      case 7 * 8 + LENGTH: reply.requestId = reader.text(); break;
      case 9 * 8 + VARINT: reply.index = String(reader.uint()); break;
      default: reader.skip(key);
    }
  }
  reader.leave(outer);
  return reply;
}
