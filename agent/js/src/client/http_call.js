// Encodes a call as an HTTP request and decodes its response.
/** @import { Answer } from '../../index.js' */
/** @import { Gunzip } from '../platform.js' */
/** @import { CallFields, Reply } from '../wire/invoke.js' */
/** @import { Request } from './nodes.js' */
import { readAll } from '../bytes.js';
import { describe } from '../errors.js';
import { REPLY_BYTES } from '../limits.js';
import { answerOf, wholeMillis } from './call.js';
import { CallError, fromCallResponse } from './call_error.js';
import { decodeHeader, metadataHeaders, readMetadata } from './metadata_headers.js';

/**
 * @param {CallFields} call
 * @param {Gunzip | undefined} gunzip
 * @param {boolean} compression
 * @returns {Request<Answer>}
 */
export function httpCall(call, gunzip, compression) {
  const fields = {
    namespace: call.namespace,
    device_id: call.deviceId,
    affinity_key: call.affinityKey,
    connect_wait: call.connectWait && `${call.connectWait}ms`,
    min_index: call.minIndex,
    idempotent: call.idempotent && 'true',
    request_id: call.requestId,
  };
  const query = new URLSearchParams();
  for (const [key, field] of Object.entries(fields)) if (field) query.append(key, field);
  for (const [key, label] of Object.entries(call.labels ?? {})) query.append(`labels.${key}`, label);
  const headers = new Headers(metadataHeaders(call.metadata ?? {}));
  if (call.contentType) headers.set('content-type', call.contentType);
  // By default, `fetch` accepts gzip and decompresses it. Browsers ignore this header.
  if (!compression) headers.set('accept-encoding', 'identity');
  return {
    path: `/v1/groups/${encodeURIComponent(call.group)}/actions/${encodeURIComponent(call.action)}`,
    query,
    headers,
    // A small payload shares its buffer with others, which a custom `fetch` must not see.
    body: call.payload.length < call.payload.buffer.byteLength ? call.payload.slice() : call.payload,
    limit: (ms) => query.set('timeout', `${wholeMillis(ms)}ms`),
    isIdempotent: call.idempotent,
    read: async (response, url) => answerOf(await readReply(response, url), gunzip, REPLY_BYTES, call.isRaw),
  };
}

/**
 * Reads a device's reply, or throws the `CallError` that the response reports.
 * @param {Response} response
 * @param {string} url
 * @returns {Promise<Reply>}
 */
async function readReply(response, url) {
  if (!response.ok) throw await fromCallResponse(response, url);
  const { headers, body } = response;
  const header = (/** @type {string} */ key) => decodeHeader(headers.get(`rollcall-${key}`) ?? '');
  const deviceId = header('device-id');
  // Recognize a node's response by its request id. The device id cannot be used, because a reply
  // produced by a policy rule has none.
  if (!headers.has('rollcall-request-id')) throw new CallError({ message: `${url} is not a Rollcall node: the response has no request id`, outcome: 'UNKNOWN' });
  const isDecompressed = headers.has('content-encoding');
  const reading = isDecompressed && body?.getReader ? readAll(body, Math.min(Number(header('uncompressed-bytes') || Infinity), REPLY_BYTES)) : response.arrayBuffer().then((buffer) => new Uint8Array(buffer));
  const payload = await reading.then((bytes) => checkLength(bytes, header('uncompressed-bytes'))).catch((cause) => {
    const message = `the reply was truncated${isDecompressed ? ' or cannot be decompressed' : ''}: ${describe(cause)}`;
    throw new CallError({ message, reason: 'REPLY_LOST', outcome: 'EXECUTED', deviceId, cause });
  });
  const metadata = readMetadata(headers);
  return { payload, contentType: headers.get('content-type') ?? '', metadata, deviceId, node: header('node'), requestId: header('request-id'), index: header('index') };
}

/**
 * Returns a decompressed payload, or throws if its length differs from the one in the gzip trailer.
 * The `fetch` of Node.js accepts a gzip stream that ends early, so the node copies the last four
 * bytes of the stream into a header. In a complete stream, they are the length modulo 2^32.
 * @param {Uint8Array} payload
 * @param {string} expected the `rollcall-uncompressed-bytes` header, or '' if there is none
 */
function checkLength(payload, expected) {
  if (expected && payload.length % 2 ** 32 !== Number(expected)) throw new Error(`its length of ${payload.length} bytes does not match the gzip trailer`);
  return payload;
}
