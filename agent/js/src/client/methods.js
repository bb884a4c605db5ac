// API methods as JSON over the Connect protocol: https://connectrpc.com/docs/protocol
/** @import { Nodes, Request } from './nodes.js' */
import { fromBase64 } from '../bytes.js';
import { fromPayload } from '../payload.js';
import { fromErrorBody, fromErrorResponse } from './call_error.js';

const encoder = new TextEncoder();

/**
 * Builds the request for a unary method that is safe to retry.
 * @param {string} method the service and method name, such as `CommandService/GetCommand`
 * @param {object} message
 * @returns {Request<any>}
 */
export function methodRequest(method, message) {
  const headers = new Headers({ 'content-type': 'application/json' });
  return {
    path: `/rollcall.v1.${method}`,
    headers,
    body: encoder.encode(JSON.stringify(message)),
    limit: (ms) => headers.set('connect-timeout-ms', String(Math.max(Math.round(ms), 1))),
    isIdempotent: true,
    read: async (response, url) => {
      if (!response.ok) throw await fromErrorResponse(response, url);
      return response.json();
    },
  };
}

/** Formats milliseconds as a protobuf JSON duration. @param {number | undefined} ms */
export const duration = (ms) => (ms === undefined ? undefined : `${ms / 1_000}s`);

/**
 * Decodes a Base64 payload. Returns the raw bytes if they do not match their media type.
 * @param {string} [text]
 * @param {string} [contentType]
 */
export function valueOf(text = '', contentType = '') {
  const payload = fromBase64(text);
  try {
    return fromPayload(payload, contentType);
  } catch {
    return payload;
  }
}

/** Decodes an `InvokeResponse`. @param {any} response */
export function answerOf({ payload, content_type: contentType = '', metadata = {}, device_id: deviceId, node, request_id: requestId, index }) {
  return { value: valueOf(payload, contentType), contentType, metadata, deviceId, node, requestId, index };
}

/** Decodes a `Failure`. @param {any} failure */
export function failureOf({ message, reason = '', outcome = '', device_id, node, stage, error_code }) {
  const names = { reason: reason.replace('REASON_', ''), outcome: outcome.replace('OUTCOME_', '') || 'UNKNOWN' };
  return fromErrorBody({ message, ...names, device_id, node, stage, error_code });
}

/**
 * Yields the responses of a paginated method.
 * @param {Nodes} nodes
 * @param {string} method
 * @param {object} filter
 * @param {AbortSignal | undefined} signal
 */
export async function* pagesOf(nodes, method, filter, signal) {
  let token = '';
  do {
    const page = await nodes.ask(methodRequest(method, { ...filter, page_token: token }), { signal });
    yield page;
    token = page.next_page_token;
  } while (token);
}
