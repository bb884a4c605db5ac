// Node selection, failover and retries for calls and other requests.
//
// Requests rotate over the nodes. If a node is unreachable, the next one is tried immediately.
// Other retries use exponential backoff, and are limited by `ATTEMPTS`, the deadline and a retry
// budget. Subscriptions and polls are limited by the deadline only. retry.js decides which failures
// are safe to retry.
//
// Each attempt of a call uses a WebSocket stream to the node if possible, and otherwise HTTP. If a
// stream fails and the call is known not to have run, the call is resent without counting as a
// retry.
/** @import { Addresses, Answer, ClientOptions } from '../../index.js' */
/** @import { ClientPlatform } from '../platform.js' */
/** @import { CallFields } from '../wire/invoke.js' */
import { baseUrls } from '../addresses.js';
import { callback, flag, number, optional } from '../arguments.js';
import { CALL, pause } from '../backoff.js';
import { describe } from '../errors.js';
import { ANSWER_TIMEOUT, ATTEMPTS, BEGIN_TIMEOUT, CALL_TIMEOUT, DURATION_MAX, FETCH_LONGEST, REAUTHENTICATIONS, REDIAL_INTERVAL, RESENDS } from '../limits.js';
import { isPromise } from '../promise.js';
import { checkTokenOption, fetchToken } from '../token.js';
import { onAbort, sleep } from './abort.js';
import { answerOf } from './call.js';
import { CallError, cancelledError, isShutdown, deadlineError, fromTransportError } from './call_error.js';
import { httpCall } from './http_call.js';
import { RequestSockets } from './request_sockets.js';
import { mayRetry, RetryBudget, finalError } from './retry.js';
import { Streams } from './streams.js';

/**
 * A node that failed to respond has `isDown` set. After the time `tryAt`, one request at a time
 * probes that node.
 * @typedef {{ url: string, isDown: boolean, tryAt: number, streams: Streams | undefined, sockets: RequestSockets | undefined }} Node
 */

/**
 * A request that can be sent to any node.
 * @template T
 * @typedef {object} Request
 * @property {string} path
 * @property {URLSearchParams} [query]
 * @property {Headers} headers
 * @property {Uint8Array<ArrayBuffer>} body
 * @property {(ms: number) => void} [limit] sets the timeout that is sent to the node
 * @property {boolean} isIdempotent it may be retried when its outcome is unknown
 * @property {boolean} [isStreaming] the response is a stream
 * @property {boolean} [isPersistent] it is retried until the deadline, outside the retry budget
 * @property {boolean} [isReopened] it continues a subscription or a series of polls
 * @property {(response: Response, url: string) => Promise<T>} read decodes the response, or throws
 *   a `CallError`
 */

/**
 * A call, with the number of times it was resent and whether it has skipped a node whose handshake
 * was slow.
 * @typedef {{ call: CallFields, isIdempotent: boolean, resends: number, hasSkippedNode: boolean }} CallRequest
 */

/** @typedef {{ timeout?: number, signal?: AbortSignal }} Limits */

/** The result of an attempt that was not executed and is repeated without counting as a retry. */
const AGAIN = Symbol('again');

const BEYOND_LATIN_1 = /[\u0100-\uffff]/;

export class Nodes {
  #options;
  #session;
  #compression;
  #gunzip;
  /** The token, unless it has to be fetched or awaited. */
  #constantToken;
  #timeout;
  #fetch;
  #endlessFetch;
  #catchUp;
  #dispatcher;
  /** @type {Node[]} */
  #nodes;
  #turn;
  #budget = new RetryBudget();

  /**
   * @param {Addresses} urls
   * @param {ClientOptions} options
   * @param {boolean} compression
   * @param {ClientPlatform} platform
   * @param {() => string} [session] returns the header with which a device proves its session; the
   *   first node holds that session, and is preferred
   */
  constructor(urls, options, compression, platform, session) {
    this.#session = session;
    this.#options = options;
    this.#compression = compression;
    this.#gunzip = platform.gunzip;
    this.#catchUp = platform.catchUp;
    const token = checkTokenOption(options.token);
    this.#constantToken = token !== undefined && !BEYOND_LATIN_1.test(token) ? token : undefined;
    this.#timeout = optional(number, 'timeout', options.timeout) ?? CALL_TIMEOUT;
    /** @type {typeof fetch | undefined} */
    const custom = optional(callback, 'fetch', options.fetch);
    this.#fetch = custom ?? globalThis.fetch;
    this.#dispatcher = custom ? undefined : platform.dispatcher;
    this.#endlessFetch = custom ?? platform.endlessFetch ?? globalThis.fetch;
    // A custom `fetch` may add a proxy, credentials or logging, which a WebSocket would bypass.
    const multiplex = (optional(flag, 'multiplex', options.multiplex) ?? !custom) && !!platform.openSocket;
    const needsSockets = platform.resendsRequests && (multiplex || !custom);
    this.#nodes = baseUrls(urls, ['https', 'http']).map((url) => ({
      url, isDown: false, tryAt: 0, streams: multiplex ? new Streams(url, platform) : undefined, sockets: needsSockets ? new RequestSockets(url, platform) : undefined,
    }));
    this.#turn = Math.floor(Math.random() * this.#nodes.length);
  }

  /**
   * Sends `request` with failover and retries, and returns its decoded response.
   * @template T
   * @param {Request<T>} request
   * @param {Limits} [limits]
   * @returns {Promise<T>}
   */
  ask(request, limits = {}) {
    return this.#send(request, limits);
  }

  /**
   * Makes a call with failover and retries.
   * @param {CallFields} call
   * @param {Limits} limits
   * @returns {Promise<Answer>}
   */
  call(call, limits) {
    return this.#send({ call, isIdempotent: call.idempotent, resends: 0, hasSkippedNode: false }, limits);
  }

  /**
   * Makes one attempt of a call, outside the retry budget. A failure is returned rather than thrown.
   * @param {CallFields} call
   * @param {number} deadline
   * @param {AbortSignal} [signal]
   * @returns {Promise<Answer | CallError>}
   */
  async callOnce(call, deadline, signal) {
    const request = { call, isIdempotent: false, resends: 0, hasSkippedNode: false };
    for (;;) {
      const result = await this.#attempt(this.#next(), request, deadline, signal);
      if (result !== AGAIN) return result;
    }
  }

  /** Resolves when all streams have finished their calls and closed. */
  async close() {
    for (const { sockets } of this.#nodes) sockets?.close();
    await Promise.all(this.#nodes.map(({ streams }) => streams?.close()));
  }

  /**
   * @param {Request<any> | CallRequest} request
   * @param {Limits} limits
   */
  async #send(request, { timeout = this.#timeout, signal }) {
    const isPersistent = 'isPersistent' in request && request.isPersistent;
    const deadline = performance.now() + Math.min(timeout, DURATION_MAX - ANSWER_TIMEOUT);
    /** @type {CallError | undefined} */
    let uncertain;
    /** @type {Node | undefined} */
    let previous;
    let untried = this.#nodes.length;
    for (let attempt = 0; ; ) {
      const node = this.#next(previous);
      previous = node;
      // Any node can serve a subscription or a poll, so give up early on a node that hangs.
      const until = isPersistent ? Math.min(deadline, performance.now() + BEGIN_TIMEOUT) : deadline;
      const result = await this.#attempt(node, request, until, signal);
      if (result === AGAIN) continue;
      if (!(result instanceof CallError)) {
        this.#budget.succeeded();
        return result;
      }
      // If the node was unreachable, failing over adds no load and is not charged to the budget.
      untried -= 1;
      if (result.isUnreachable && untried > 0) continue;
      const wait = result.retryAfter ?? pause(CALL, attempt);
      attempt += 1;
      const hasHung = isPersistent && result.reason === 'DEADLINE';
      if (!hasHung && !mayRetry(result, request.isIdempotent) && !this.#mayReauthenticate(request, result, attempt)) {
        this.#budget.succeeded();
        throw finalError(result, uncertain);
      }
      const isInTime = performance.now() + wait < deadline;
      const isAllowed = isPersistent || (this.#budget.failed() && attempt < ATTEMPTS);
      if (!isAllowed || !isInTime) throw finalError(result, uncertain);
      if (result.outcome !== 'NOT_EXECUTED') uncertain = result;
      await sleep(wait, signal);
    }
  }

  /**
   * Picks the next node, preferring reachable nodes, and then any other than `previous`.
   * @param {Node} [previous]
   */
  #next(previous) {
    if (this.#nodes.length === 1) return this.#nodes[0];
    this.#turn = this.#session ? 0 : this.#turn + 1;
    const start = this.#turn % this.#nodes.length;
    const order = [...this.#nodes.slice(start), ...this.#nodes.slice(0, start)];
    const now = performance.now();
    const rank = (/** @type {Node} */ node) => (node.isDown && node.tryAt > now ? 2 : 0) + (node === previous ? 1 : 0);
    const next = order.reduce((best, node) => (rank(node) < rank(best) ? node : best));
    next.tryAt = Infinity;
    return next;
  }

  /**
   * Makes one attempt. A failure is returned rather than thrown.
   * @param {Node} node
   * @param {Request<any> | CallRequest} request
   * @param {number} deadline
   * @param {AbortSignal | undefined} signal
   */
  async #attempt(node, request, deadline, signal) {
    try {
      if (signal?.aborted) return cancelledError(signal, false);
      const token = this.#constantToken ?? (await this.#token(deadline, signal));
      if (token instanceof CallError) return token;
      if (!('call' in request)) return await this.#post(node, request, token, deadline, signal);
      const { streams } = node;
      if (streams && request.resends < RESENDS) {
        const result = await streams.call(request.call, token, deadline, signal);
        if (typeof result !== 'string') {
          node.isDown = streams.isInterrupted;
          const answer = result instanceof CallError ? result : answerOf(result, this.#gunzip, streams.replyBytes, request.call.isRaw);
          return isPromise(answer) ? await answer : answer;
        }
        if (this.#shouldReroute(node, request, result)) return AGAIN;
      }
      return await this.#post(node, httpCall(request.call, this.#gunzip, this.#compression), token, deadline, signal);
    } catch (error) {
      if (error instanceof CallError) return error;
      throw error;
    } finally {
      if (node.isDown) node.tryAt = performance.now() + REDIAL_INTERVAL;
    }
  }

  /**
   * Returns true if a call that a stream did not run should be attempted again, preferably on
   * another node. Otherwise the call is sent to `node` over HTTP.
   * @param {Node} node
   * @param {CallRequest} request
   * @param {'resend' | 'slow' | 'http'} why
   */
  #shouldReroute(node, request, why) {
    if (why === 'resend') request.resends += 1;
    else if (why === 'slow' && !request.hasSkippedNode && this.#nodes.length > 1) request.hasSkippedNode = true;
    else return false;
    node.isDown = true;
    return true;
  }

  /**
   * Sends one HTTP request. A failure is returned rather than thrown.
   * @template T
   * @param {Node} node
   * @param {Request<T>} request
   * @param {string} token
   * @param {number} deadline
   * @param {AbortSignal | undefined} signal
   * @returns {Promise<T | CallError>}
   */
  async #post(node, { path, query, headers, body, limit, isIdempotent, isStreaming, read }, token, deadline, signal) {
    await this.#catchUp?.();
    const sockets = isIdempotent ? undefined : node.sockets;
    const socket = sockets && await sockets.reserve(token, deadline, signal);
    const left = deadline - performance.now();
    if (signal?.aborted || left <= 0) {
      socket?.release();
      return signal?.aborted ? cancelledError(signal, false) : deadlineError('NOT_EXECUTED');
    }
    if (sockets && !socket) {
      node.isDown = true;
      return noSocket(node.url);
    }
    if (token) headers.set('authorization', `Bearer ${token}`);
    else headers.delete('authorization');
    if (this.#session) headers.set('rollcall-session', this.#session());
    limit?.(left);
    const abort = new AbortController();
    // Wait slightly past the deadline for the node's response, which reports the stage that timed
    // out.
    const timer = setTimeout(() => abort.abort(), left + ANSWER_TIMEOUT);
    const unsubscribe = onAbort(signal, () => abort.abort());
    try {
      const fetch = isStreaming || left > FETCH_LONGEST ? this.#endlessFetch : this.#fetch;
      const target = `${path}${query ? `?${query}` : ''}`;
      const url = node.url + target;
      const dispatcher = this.#dispatcher?.(node.url);
      const response = await (socket?.post(target, headers, body, abort.signal)
        ?? fetch(url, { method: 'POST', headers, body, signal: abort.signal, redirect: 'error', ...(dispatcher && { dispatcher }) }));
      node.isDown = false;
      return await read(response, url);
    } catch (error) {
      if (signal?.aborted) return cancelledError(signal, true);
      // Browsers do not report whether the node was reached, so prefer other nodes for a while.
      node.isDown ||= !(error instanceof CallError) || isShutdown(error);
      if (error instanceof CallError) return error;
      return abort.signal.aborted ? deadlineError('UNKNOWN') : fromTransportError(node.url, error);
    } finally {
      clearTimeout(timer);
      unsubscribe();
    }
  }

  /**
   * Fetches the current token. Fails at the deadline or when `signal` is aborted, even if the token
   * function hangs.
   * @param {number} deadline
   * @param {AbortSignal | undefined} signal
   * @returns {Promise<string | CallError>}
   */
  async #token(deadline, signal) {
    let timer;
    let unsubscribe = () => {};
    const token = await new Promise((/** @type {(token: string | CallError) => void} */ resolve) => {
      const left = Math.ceil(Math.max(deadline - performance.now(), 0));
      timer = setTimeout(() => resolve(deadlineError('NOT_EXECUTED', ' while waiting for the token')), left + ANSWER_TIMEOUT);
      if (signal) unsubscribe = onAbort(signal, () => resolve(cancelledError(signal, false)));
      fetchToken(this.#options.token).then(resolve, (error) => resolve(noToken(error)));
    });
    clearTimeout(timer);
    unsubscribe();
    // Reject the token here, because the error from `Headers` may quote it.
    const isUnsendable = typeof token === 'string' && BEYOND_LATIN_1.test(token);
    return isUnsendable ? noToken(new TypeError('token contains characters that an HTTP header cannot carry')) : token;
  }

  /**
   * True if a subscription or poll that failed for lack of a valid token should be tried again.
   * @param {Request<unknown> | CallRequest} request
   * @param {CallError} error
   * @param {number} attempts the number of attempts made so far
   */
  #mayReauthenticate(request, error, attempts) {
    if ('call' in request) return false;
    const { isPersistent, isReopened } = request;
    if (!isPersistent || error.reason !== 'UNAUTHENTICATED' || typeof this.#options.token !== 'function') return false;
    // Only errors from a node have a `code`. An error without one came from the token function.
    if (error.code) return !!isReopened && attempts < REAUTHENTICATIONS;
    return isReopened || attempts < ATTEMPTS;
  }
}

/** @param {unknown} cause */
const noToken = (cause) => new CallError({ message: `failed to get a token: ${describe(cause)}`, reason: 'UNAUTHENTICATED', outcome: 'NOT_EXECUTED', cause });

/** @param {string} url */
const noSocket = (url) => new CallError({
  message: `cannot open a WebSocket to ${url}/v1/requests, which a browser needs for a request that is not idempotent; `
    + 'the node may be down, its allowed_origins setting may not include the origin of this page, or a proxy may refuse WebSockets',
  outcome: 'NOT_EXECUTED', code: 'unavailable', isUnreachable: true,
});
