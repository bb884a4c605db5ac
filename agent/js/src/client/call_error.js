// `CallError`, and its construction from transport errors and error responses.
/** @import { Outcome } from '../../index.js' */
/** @import { WireFailure } from '../wire/invoke.js' */
import { describe } from '../errors.js';
import { millis } from '../wire/duration.js';
import { CODES, OUTCOMES, REASONS } from './failure_names.js';

/**
 * The fields of a `CallError`.
 * @typedef {object} Failure
 * @property {string} message
 * @property {Outcome} outcome
 * @property {string} [reason]
 * @property {string} [code] the Connect protocol's error code
 * @property {string} [errorCode] the handler's name for the error
 * @property {number} [retryAfter] in milliseconds
 * @property {string} [deviceId]
 * @property {string} [node]
 * @property {string} [stage]
 * @property {boolean} [isUnreachable] true if no connection to the node was established
 * @property {Uint8Array} [payload] a reply that could not be decoded
 * @property {unknown} [cause]
 */

export class CallError extends Error {
  /** @param {Failure} failure */
  constructor({ message, outcome, reason = '', code = '', errorCode, retryAfter, deviceId, node, stage, isUnreachable = false, payload, cause }) {
    super(`${reason && `${reason}: `}${message} (${outcome})`);
    // Define `cause` explicitly, because older browsers ignore that constructor option.
    Object.defineProperty(this, 'cause', { value: cause, writable: true, configurable: true });
    this.name = 'CallError';
    this.reason = reason;
    this.outcome = outcome;
    this.errorCode = errorCode || undefined;
    this.retryAfter = retryAfter;
    this.deviceId = deviceId;
    this.node = node;
    this.stage = stage;
    this.payload = payload;
    this.code = code;
    this.isUnreachable = isUnreachable;
  }
}

/** Node.js error codes that guarantee nothing was sent: connect, DNS and certificate failures. */
const NEVER_SENT =
  /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|EHOSTUNREACH|ENETUNREACH|UND_ERR_CONNECT_TIMEOUT|.*CERT.*|UNABLE_TO_VERIFY_LEAF_SIGNATURE|ERR_SSL_WRONG_VERSION_NUMBER)$/;

/** Matches undici's error when a proxy refuses a tunnel. The request never reached a node. */
const NO_TUNNEL = /^Proxy response \(\d+\) !== 200/;
/**
 * Statuses for a request whose URL or headers are too long. No server forwards or executes such a
 * request.
 */
const HEAD_TOO_LARGE = [414, 431];

/**
 * Converts a `fetch` error. Browsers do not report whether the request was sent, so the outcome is
 * unknown there.
 * @param {string} url
 * @param {any} error
 */
export function fromTransportError(url, error) {
  const cause = NO_TUNNEL.test(error?.cause?.cause?.message) ? error.cause.cause : error?.cause;
  const codes = [cause?.code, ...(cause?.errors ?? []).map((/** @type {any} */ one) => one.code)];
  const failedToConnect = (cause?.errors ?? [cause]).some((/** @type {any} */ one) => one?.syscall === 'connect');
  const isUnreachable = failedToConnect || codes.some((code) => NEVER_SENT.test(code)) || NO_TUNNEL.test(cause?.message);
  const hint = globalThis.location ? '; the node may be down, or its allowed_origins setting may not include the origin of this page' : '';
  return new CallError({
    message: `no response from ${url}: ${cause?.message || cause?.code || error?.message || describe(error)}${hint}`,
    outcome: isUnreachable ? 'NOT_EXECUTED' : 'UNKNOWN',
    code: 'unavailable',
    isUnreachable,
    cause: error,
  });
}

/**
 * Decodes a failed call. A response without an outcome comes from a proxy.
 * @param {Response} response
 * @param {string} url
 */
export async function fromCallResponse(response, url) {
  const errorBody = await readErrorBody(response);
  if (errorBody.outcome) return fromErrorBody(errorBody);
  if (!HEAD_TOO_LARGE.includes(response.status)) return fromForeignResponse(response, url, 'UNKNOWN');
  const message = `the metadata, labels or token are too large (HTTP ${response.status}); a call's metadata is limited to 64 items and 8 KiB in total`;
  return new CallError({ message, reason: 'INVALID_ARGUMENT', code: 'invalid_argument', outcome: 'NOT_EXECUTED' });
}

/**
 * Decodes the failure of a request other than a call.
 * @param {Response} response
 * @param {string} url
 */
export async function fromErrorResponse(response, url) {
  const errorBody = await readErrorBody(response);
  // A proxy returns 5xx both when it cannot connect to the node and when the connection fails
  // after it has forwarded the request, so the outcome is unknown.
  return typeof errorBody.code === 'string' ? fromErrorBody(errorBody) : fromForeignResponse(response, url, response.status < 500 ? 'NOT_EXECUTED' : 'UNKNOWN');
}

/**
 * Decodes a node's JSON error. Only calls have an outcome; for other requests it is derived from
 * the code.
 * @param {any} errorBody
 */
export function fromErrorBody({ message, reason, code, error_code: errorCode, outcome, device_id: deviceId, node, stage, retry_after: seconds }) {
  const known = outcome ?? (['aborted', 'internal', 'unknown'].includes(code) ? 'UNKNOWN' : 'NOT_EXECUTED');
  const retryAfter = typeof seconds === 'number' ? seconds * 1_000 : undefined;
  return new CallError({ message, outcome: ['NOT_EXECUTED', 'EXECUTED'].includes(known) ? known : 'UNKNOWN', reason, code, errorCode, retryAfter, deviceId, node, stage });
}

/**
 * Converts the failure of a call on a stream.
 * @param {WireFailure} failure
 */
export const fromWireFailure = ({ code, reason, outcome, message, deviceId, node, retryAfter, stage, errorCode }) => new CallError({
  message,
  outcome: OUTCOMES[outcome] ?? 'UNKNOWN',
  reason: REASONS[reason] ?? `REASON_${reason}`,
  code: CODES[code] ?? 'unknown',
  errorCode,
  retryAfter: millis(retryAfter),
  deviceId: deviceId || undefined,
  node: node || undefined,
  stage: stage || undefined,
});

/**
 * True if a call did not run because the node is shutting down the connection.
 * @param {{ reason?: string, outcome?: string }} error
 */
export const isShutdown = ({ reason, outcome }) => reason === 'SHUTTING_DOWN' && outcome === 'NOT_EXECUTED';

/**
 * Replaces the outcome of an error, which its message ends with.
 * @param {CallError} error
 * @param {Outcome} outcome
 */
export const withOutcome = (error, outcome) => Object.assign(error, { outcome, message: error.message.replace(/\(\w+\)$/, `(${outcome})`) });

/** @param {Outcome} outcome */
export const deadlineError = (outcome, where = '') => new CallError({ message: `the deadline passed${where}`, reason: 'DEADLINE', outcome });

/**
 * Returns the error for a request that the caller has cancelled.
 * @param {AbortSignal} signal
 * @param {boolean} isSent
 */
export function cancelledError(signal, isSent) {
  const outcome = isSent ? 'UNKNOWN' : 'NOT_EXECUTED';
  return new CallError({ message: 'the caller cancelled the request', reason: 'CANCELLED', outcome, cause: signal.reason });
}

/**
 * @param {Response} response
 * @param {string} url
 * @param {Outcome} outcome
 */
const fromForeignResponse = ({ status }, url, outcome) => new CallError({
  message: `unexpected HTTP ${status} response from ${url}, not from a Rollcall node; check the address and any proxy`,
  outcome,
});

/**
 * Parses the body as JSON, or returns an empty object.
 * @param {Response} response @returns {Promise<any>}
 */
async function readErrorBody(response) {
  const text = await response.text().catch(() => '');
  try {
    return JSON.parse(text) ?? {};
  } catch {
    // The response did not come from a node.
    return {};
  }
}
