// Validates the arguments of a call, and converts its reply to an `Answer`.
/** @import { Answer, CallOptions } from '../../index.js' */
/** @import { Gunzip } from '../platform.js' */
/** @import { CallFields, Reply } from '../wire/invoke.js' */
import { deviceOf, flag, labelsOf, metadataOf, name, number, optional, text } from '../arguments.js';
import { describe } from '../errors.js';
import { CONTENT_ENCODING } from '../gzip.js';
import { DURATION_MAX } from '../limits.js';
import { withLowerCaseAliases } from '../metadata.js';
import { encodeValue, fromPayload } from '../payload.js';
import { isPromise } from '../promise.js';
import { EMPTY } from '../wire/codec.js';
import { CallError } from './call_error.js';

export const CALL_OPTIONS = [
  'device', 'timeout', 'signal', 'idempotent', 'requestId', 'labels', 'affinityKey', 'connectWait', 'metadata', 'minIndex', 'namespace',
];

/**
 * Returns the fields of a call, or a promise of them if `value` is a `Blob`.
 * @param {unknown} group
 * @param {unknown} action
 * @param {unknown} value
 * @param {CallOptions} options
 * @param {{ namespace: string | undefined, acceptGzip: boolean }} defaults
 * @returns {CallFields | Promise<CallFields>}
 */
export function callFields(group, action, value, options, defaults) {
  const idempotent = optional(flag, 'idempotent', options.idempotent) ?? false;
  const connectWait = optional(number, 'connectWait', options.connectWait);
  /** @type {CallFields} */
  const fields = {
    group: pathSegment('group', group),
    action: pathSegment('action', action),
    namespace: optional(text, 'namespace', options.namespace) ?? defaults.namespace,
    deviceId: deviceOf(options),
    affinityKey: optional(text, 'affinityKey', options.affinityKey),
    connectWait: connectWait === undefined ? undefined : wholeMillis(connectWait),
    minIndex: optional(text, 'minIndex', options.minIndex),
    idempotent,
    // All attempts share one request id, by which the device de-duplicates them.
    requestId: optional(text, 'requestId', options.requestId) || (idempotent ? randomId() : undefined),
    labels: labelsOf(options.labels),
    metadata: metadataOf(options.metadata),
    acceptGzip: defaults.acceptGzip,
    payload: EMPTY,
    contentType: '',
  };
  const encoded = encodeValue(value);
  if (isPromise(encoded)) return encoded.then((read) => Object.assign(fields, read));
  fields.payload = encoded.payload;
  fields.contentType = encoded.contentType;
  return fields;
}

/**
 * @param {string} what
 * @param {unknown} value
 */
function pathSegment(what, value) {
  const segment = name(what, value);
  // Reject dot segments, because URL parsers resolve them even when they are percent-encoded.
  if (segment === '.' || segment === '..') throw new TypeError(`${what} ${JSON.stringify(segment)} cannot be part of a URL`);
  return segment;
}

/**
 * Decodes a reply, after decompressing it if its metadata marks it as gzip. Throws or rejects with
 * a `CallError`.
 * @param {Reply} reply
 * @param {Gunzip | undefined} gunzip
 * @param {number} maxBytes the limit on the decompressed size
 * @param {boolean} [isRaw] the value is the payload's bytes, whatever its media type
 * @returns {Answer | Promise<Answer>}
 */
export function answerOf(reply, gunzip, maxBytes, isRaw) {
  if (!gunzip || reply.metadata[CONTENT_ENCODING] !== 'gzip') return decodeReply(reply, isRaw);
  delete reply.metadata[CONTENT_ENCODING];
  // The node has checked the size in the gzip trailer against its `max_payload`.
  const declared = reply.payload.subarray(-4).reduceRight((size, byte) => size * 256 + byte, 0);
  return gunzip(reply.payload, Math.min(maxBytes, Math.max(declared, 1))).then((payload) => decodeReply({ ...reply, payload }, isRaw), (cause) => {
    const message = `failed to decompress the reply: ${describe(cause)}`;
    throw new CallError({ message, reason: 'REPLY_LOST', outcome: 'EXECUTED', deviceId: reply.deviceId, cause });
  });
}

/**
 * @param {Reply} reply
 * @param {boolean} [isRaw]
 * @returns {Answer}
 */
function decodeReply({ payload, contentType, metadata, deviceId, node, requestId, index }, isRaw) {
  try {
    return { value: isRaw ? payload : fromPayload(payload, contentType), contentType, metadata: withLowerCaseAliases(metadata), deviceId, node, requestId, index };
  } catch (cause) {
    throw new CallError({ message: `failed to decode the reply: ${describe(cause)}`, outcome: 'EXECUTED', deviceId, payload, cause });
  }
}

/** Rounds a duration to a value that nodes accept. @param {number} ms */
export const wholeMillis = (ms) => Math.min(Math.max(Math.round(ms), 1), DURATION_MAX);

/** Generates a random request id or command key. */
export const randomId = () => String(crypto.getRandomValues(new BigUint64Array(2)).join('-'));
