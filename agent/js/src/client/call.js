// Encodes a call as an HTTP request and decodes its response.
/** @import { Answer, CallOptions } from '../../index.js' */
/** @import { Request } from './nodes.js' */
import { deviceOf, flag, labelsOf, metadataOf, name, number, optional, text } from '../arguments.js';
import { describe } from '../errors.js';
import { DURATION_MAX } from '../limits.js';
import { fromPayload, toPayload } from '../payload.js';
import { CallError, ofCall } from './call_error.js';
import { decodeHeader, metadataHeaders, readMetadata } from './metadata_headers.js';

/**
 * @param {unknown} group
 * @param {unknown} action
 * @param {unknown} value
 * @param {CallOptions} options
 * @param {string | undefined} defaultNamespace
 * @returns {Promise<Request<Answer>>}
 */
export async function callRequest(group, action, value, options, defaultNamespace) {
  const path = `/v1/groups/${pathSegment('group', group)}/actions/${pathSegment('action', action)}`;
  const idempotent = optional(flag, 'idempotent', options.idempotent) ?? false;
  const connectWait = optional(number, 'connectWait', options.connectWait);
  const fields = {
    namespace: optional(text, 'namespace', options.namespace) ?? defaultNamespace,
    device_id: deviceOf(options),
    affinity_key: optional(text, 'affinityKey', options.affinityKey),
    connect_wait: connectWait === undefined ? undefined : millis(connectWait),
    min_index: optional(text, 'minIndex', options.minIndex),
    idempotent: idempotent ? 'true' : undefined,
    // All attempts share one request id, by which the device de-duplicates them.
    request_id: optional(text, 'requestId', options.requestId) || (idempotent ? newName() : undefined),
  };
  const query = new URLSearchParams();
  for (const [key, field] of Object.entries(fields)) if (field) query.append(key, field);
  for (const [key, label] of Object.entries(labelsOf(options.labels) ?? {})) query.append(`labels.${key}`, label);
  const headers = new Headers(metadataHeaders(metadataOf(options.metadata) ?? {}));
  const { payload, contentType } = await toPayload(value);
  if (contentType) headers.set('content-type', contentType);
  const limit = (/** @type {number} */ ms) => query.set('timeout', millis(ms));
  return { path, query, headers, body: payload, limit, isIdempotent: idempotent, read: answer };
}

/**
 * @param {string} what
 * @param {unknown} value
 */
function pathSegment(what, value) {
  const segment = name(what, value);
  // Reject dot segments, because URL parsers resolve them even when they are percent-encoded.
  if (segment === '.' || segment === '..') throw new TypeError(`${what} ${JSON.stringify(segment)} cannot be part of a URL`);
  return encodeURIComponent(segment);
}

/**
 * Decodes a device's reply, or throws the `CallError` that the response reports.
 * @param {Response} response
 * @param {string} url
 * @returns {Promise<Answer>}
 */
async function answer(response, url) {
  if (!response.ok) throw await ofCall(response, url);
  const header = (/** @type {string} */ key) => decodeHeader(response.headers.get(`rollcall-${key}`) ?? '');
  const deviceId = header('device-id');
  // Recognize a node's response by its request id. The device id cannot be used, because a reply
  // produced by a policy rule has none.
  if (!response.headers.has('rollcall-request-id')) throw new CallError({ message: `${url} is not a Rollcall node: the response has no request id`, outcome: 'UNKNOWN' });
  const contentType = response.headers.get('content-type') ?? '';
  const metadata = readMetadata(response.headers);
  const payload = await response.arrayBuffer().catch((cause) => {
    throw new CallError({ message: `the reply was truncated: ${describe(cause)}`, reason: 'REPLY_LOST', outcome: 'EXECUTED', deviceId, cause });
  });
  try {
    const value = fromPayload(new Uint8Array(payload), contentType);
    return { value, contentType, metadata, deviceId, node: header('node'), requestId: header('request-id'), index: header('index') };
  } catch (cause) {
    const message = `failed to decode the reply: ${describe(cause)}`;
    throw new CallError({ message, outcome: 'EXECUTED', deviceId, payload: new Uint8Array(payload), cause });
  }
}

/** Formats a duration as a query parameter. @param {number} ms */
const millis = (ms) => `${Math.min(Math.max(Math.round(ms), 1), DURATION_MAX)}ms`;

/** Generates a random request id or command key. */
export const newName = () => String(crypto.getRandomValues(new BigUint64Array(2)).join('-'));
