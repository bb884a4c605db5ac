// A client for the JSON API of the node that served this page.
import { endSession, renew, renewIfDue, session } from './session.js';
import { NotSentError, postOnSocket } from './socket.js';

const TOKEN_KEY = 'rollcall-token';
const TIMEOUT_MS = 15_000;

/** The API's base URL, including the path prefix of any proxy. */
export const ROOT = new URL('..', document.baseURI).href;

/** The services of the methods that are not in `RegistryService`. @type {Record<string, Method[]>} */
const SERVICES = {
  Cluster: ['ExamineNode', 'GetActivity', 'GetCluster', 'ListNodes', 'WhoAmI'],
  Command: [
    'CancelCommand', 'CancelCommands', 'CountCommands', 'GetCommand', 'ListCommands', 'SendCommand',
    'CancelRollout', 'GetRollout', 'ListRollouts', 'ResumeRollout', 'StartRollout',
  ],
  Diagnosis: ['GetCallStatistics', 'ListNamespaces', 'ListProblems'],
  Event: ['SubscribeEvents'],
  Stream: ['StreamReply'],
};

/** The paths of the requests that must not run twice. */
const UNREPEATABLE = /^v1\/groups\/|\/(ResumeRollout|StreamReply)$/;

export const token = () => session()?.idToken ?? sessionStorage.getItem(TOKEN_KEY) ?? '';

/** Stores the token until the tab is closed, and reloads to discard the previous user's data. */
export function switchToken(text = '') {
  sessionStorage.setItem(TOKEN_KEY, text);
  endSession().finally(() => location.reload());
}

/** A failed request. */
export class ApiError extends Error {
  /** @param {Failure} failure @param {number} status the HTTP status, or 0 without a response */
  constructor(failure, status) {
    super(failure.message ?? `the node returned HTTP ${status}`);
    this.failure = failure;
    this.status = status;
  }

  /**
   * Whether the request certainly changed nothing. A timeout or a server error proves nothing, even
   * with the outcome `NOT_EXECUTED`, which may refer only to the last of several writes.
   * @returns {boolean}
   */
  get isRefusal() {
    const isClientError = this.status >= 400 && this.status < 499 && this.status !== 408;
    return this instanceof RenewalError || (isClientError && (this.failure.outcome ?? 'NOT_EXECUTED') === 'NOT_EXECUTED');
  }
}

/** A request that was not executed, because the identity provider did not renew the token. */
export class RenewalError extends ApiError {}

/** Whether a failed change may have taken effect. @param {unknown} error */
export const isInDoubt = (error) => error instanceof ApiError && !error.isRefusal;

/**
 * Waits for a change, and if it fails, checks with `isApplied` whether it took effect nevertheless.
 * Even a refusal needs this check: a browser or a proxy resends a request whose connection broke, and
 * the node then refuses the copy as a conflict with the original.
 * @param {Promise<unknown>} change
 * @param {() => Promise<boolean>} isApplied
 */
export async function verified(change, isApplied) {
  try {
    await change;
  } catch (error) {
    if (!(error instanceof ApiError) || error instanceof RenewalError || [401, 429].includes(error.status)) throw error;
    const result = await isApplied().catch(() => {
      const mayBeCopy = [403, 404, 409].includes(error.status);
      throw mayBeCopy ? new ApiError({ ...error.failure, outcome: 'UNKNOWN' }, error.status) : error;
    });
    if (!result) throw error;
  }
}

/** @param {Error} error @returns {never} */
function failRenewal({ message }) {
  throw new RenewalError({ message: `cannot renew your sign-in: ${message}`, outcome: 'NOT_EXECUTED' }, 503);
}

/** Whether the node has rejected the ID token, and there is no way to renew it. */
export let hasSessionEnded = false;

/** @typedef {{ body: string, type?: string, signal?: AbortSignal, bearer?: string }} PostRequest */

/**
 * Posts `body`, and throws an `ApiError` unless the response is successful.
 * @param {string} path
 * @param {PostRequest} request
 */
export async function post(path, request) {
  if (request.bearer || !session()) return postOnce(path, request);
  await renewIfDue().catch(failRenewal);
  const sent = token();
  return postOnce(path, request).catch(async (error) => {
    if (error.status !== 401 || error.failure.outcome !== 'NOT_EXECUTED') throw error;
    // An unexpired token is rejected if the provider has withdrawn its signing key.
    if (token() === sent) await renew().catch(failRenewal);
    if (token() !== sent) return postOnce(path, request);
    hasSessionEnded = true;
    throw error;
  });
}

/** @param {string} path @param {PostRequest} request */
async function postOnce(path, { body, type = 'application/json', signal, bearer = token() }) {
  const headers = { 'content-type': type, ...(bearer && { authorization: `Bearer ${bearer}` }) };
  const sending = UNREPEATABLE.test(path)
    ? postOnSocket(ROOT, path, { body, type, bearer, signal })
    : fetch(ROOT + path, { method: 'POST', headers, body, signal });
  const response = await sending.catch((error) => {
    if (error instanceof NotSentError) {
      const message = 'cannot open a WebSocket to the node; a proxy in front of it must pass /v1/requests';
      throw new ApiError({ message, outcome: 'NOT_EXECUTED' }, 0);
    }
    throw signal?.reason?.name === 'AbortError' ? error : new ApiError({ message: 'the node is not responding' }, 0);
  });
  if (response.ok) return response;
  throw new ApiError(await response.json().catch(() => ({})), response.status);
}

/**
 * The issuers that offer sign-in.
 * @param {AbortSignal} signal
 * @returns {Promise<Issuer[]>}
 */
export async function listIssuers(signal) {
  const response = await fetch(`${ROOT}v1/login`, { signal: AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]) });
  if (!response.ok) throw new ApiError({}, response.status);
  return (await response.json()).issuers ?? [];
}

/** @param {Method} method */
function pathOf(method) {
  const service = Object.keys(SERVICES).find((name) => SERVICES[name].includes(method)) ?? 'Registry';
  return `rollcall.v1.${service}Service/${method}`;
}

/**
 * Calls a unary method.
 * @template {Method} M
 * @param {M} method
 * @param {object} [request]
 * @param {{ signal?: AbortSignal, bearer?: string, timeoutMs?: number }} [options]
 * @returns {Promise<Responses[M]>}
 */
export async function rpc(method, request = {}, { signal, bearer, timeoutMs = TIMEOUT_MS } = {}) {
  const timeout = AbortSignal.timeout(timeoutMs);
  const body = JSON.stringify(request);
  const response = await post(pathOf(method), {
    body,
    bearer,
    signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
  });
  return response.json().catch(() => {
    throw new ApiError(
      { message: 'the response is incomplete or is not JSON; check any proxy in front of the node' }, 0,
    );
  });
}

/**
 * Calls a streaming method, and yields its messages in batches as they arrive.
 * @template {Method} M
 * @param {M} method
 * @param {object} request
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<Responses[M][]>}
 */
export async function* stream(method, request, signal) {
  const response = await post(pathOf(method), { body: JSON.stringify(request), signal });
  const reader = /** @type {ReadableStream} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
  let partial = '';
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = chunk.value.split('\n');
    lines[0] = partial + lines[0];
    partial = lines.pop() ?? '';
    const messages = lines.map((line) => JSON.parse(line));
    yield messages.filter((message) => !message.error);
    const failure = messages.at(-1)?.error;
    if (failure) throw new ApiError(failure, response.status);
  }
  if (partial) throw new ApiError({ message: 'the response is incomplete; check any proxy in front of the node' }, 0);
}
