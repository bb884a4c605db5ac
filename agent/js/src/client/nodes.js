// Node selection, failover and retries for HTTP requests.
//
// Requests rotate over the nodes. If a node is unreachable, the next one is tried immediately.
// Other retries use exponential backoff, and are limited by `ATTEMPTS`, the deadline and a retry
// budget. Subscriptions are limited by the deadline only. retry.js decides which failures are safe
// to retry.
/** @import { Addresses, ClientOptions, Outcome } from '../../index.js' */
import { baseUrls } from '../addresses.js';
import { callback, number, optional } from '../arguments.js';
import { CALL, pause } from '../backoff.js';
import { describe } from '../errors.js';
import { ANSWER_TIMEOUT, ATTEMPTS, BEGIN_TIMEOUT, CALL_TIMEOUT, DURATION_MAX, REAUTHENTICATIONS, REDIAL_INTERVAL } from '../limits.js';
import { checkTokenOption, fetchToken } from '../token.js';
import { onAbort, sleep } from './abort.js';
import { CallError, ofTransport } from './call_error.js';
import { mayRetry, RetryBudget, sumUp } from './retry.js';

/**
 * A node that failed to respond has `isAway` set. From `tryAt` on, one request at a time probes it.
 * @typedef {{ url: string, isAway: boolean, tryAt: number }} Node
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
 * @property {boolean} [isEndless] the response is a stream; it is retried until the deadline
 * @property {boolean} [isReopened] it continues a subscription that was open before
 * @property {(response: Response, url: string) => Promise<T>} read decodes the response, or throws
 *   a `CallError`
 */

export class Nodes {
  #options;
  #timeout;
  #fetch;
  #endlessFetch;
  /** @type {Node[]} */
  #nodes;
  #turn;
  #budget = new RetryBudget();

  /**
   * @param {Addresses} urls
   * @param {ClientOptions} options
   * @param {typeof fetch} [endlessFetch] the `fetch` implementation for streaming responses
   */
  constructor(urls, options, endlessFetch) {
    this.#options = options;
    checkTokenOption(options.token);
    this.#timeout = optional(number, 'timeout', options.timeout) ?? CALL_TIMEOUT;
    /** @type {typeof fetch | undefined} */
    const custom = optional(callback, 'fetch', options.fetch);
    this.#fetch = custom ?? globalThis.fetch;
    this.#endlessFetch = custom ?? endlessFetch ?? globalThis.fetch;
    this.#nodes = baseUrls(urls, ['https', 'http']).map((url) => ({ url, isAway: false, tryAt: 0 }));
    this.#turn = Math.floor(Math.random() * this.#nodes.length);
  }

  /**
   * Sends `request` with failover and retries, and returns its decoded response.
   * @template T
   * @param {Request<T>} request
   * @param {{ timeout?: number, signal?: AbortSignal }} [options]
   * @returns {Promise<T>}
   */
  async ask(request, { timeout = this.#timeout, signal } = {}) {
    const deadline = performance.now() + Math.min(timeout, DURATION_MAX - ANSWER_TIMEOUT);
    /** @type {CallError | undefined} */
    let uncertain;
    /** @type {Node | undefined} */
    let former;
    let untried = this.#nodes.length;
    for (let attempt = 0; ; ) {
      const node = this.#next(former);
      former = node;
      // Any node can serve a stream, so give up early on one that hangs.
      const until = request.isEndless ? Math.min(deadline, performance.now() + BEGIN_TIMEOUT) : deadline;
      const result = await this.#attempt(node, request, until, signal);
      if (!(result instanceof CallError)) {
        this.#budget.succeeded();
        return result;
      }
      // If the node was unreachable, failing over adds no load and is not charged to the budget.
      untried -= 1;
      if (result.isUnreachable && untried > 0) continue;
      const wait = result.retryAfter ?? pause(CALL, attempt);
      attempt += 1;
      const hasHung = request.isEndless && result.reason === 'DEADLINE';
      if (!hasHung && !mayRetry(result, request.isIdempotent) && !this.#mayReauthenticate(request, result, attempt)) {
        this.#budget.succeeded();
        throw sumUp(result, uncertain);
      }
      const isInTime = performance.now() + wait < deadline;
      const isAllowed = request.isEndless || (this.#budget.failed() && attempt < ATTEMPTS);
      if (!isAllowed || !isInTime) throw sumUp(result, uncertain);
      if (result.outcome !== 'NOT_EXECUTED') uncertain = result;
      await sleep(wait, signal);
    }
  }

  /**
   * Picks the next node, preferring reachable nodes, and then any other than `former`.
   * @param {Node} [former]
   */
  #next(former) {
    this.#turn += 1;
    const start = this.#turn % this.#nodes.length;
    const order = [...this.#nodes.slice(start), ...this.#nodes.slice(0, start)];
    const now = performance.now();
    const rank = (/** @type {Node} */ node) => (node.isAway && node.tryAt > now ? 2 : 0) + (node === former ? 1 : 0);
    const next = order.reduce((best, node) => (rank(node) < rank(best) ? node : best));
    next.tryAt = Infinity;
    return next;
  }

  /**
   * Makes one attempt. A failure is returned rather than thrown.
   * @template T
   * @param {Node} node
   * @param {Request<T>} request
   * @param {number} deadline
   * @param {AbortSignal | undefined} signal
   * @returns {Promise<T | CallError>}
   */
  async #attempt(node, { path, query, headers, body, limit, isEndless, read }, deadline, signal) {
    const abort = new AbortController();
    let isSent = false;
    // Wait slightly past the deadline for the node's response, which reports the stage that timed
    // out.
    const timer = setTimeout(() => abort.abort(), Math.max(deadline - performance.now(), 0) + ANSWER_TIMEOUT);
    const unsubscribe = onAbort(signal, () => abort.abort());
    try {
      if (signal?.aborted) return givenUp(signal, false);
      const token = await this.#token(abort.signal);
      if (token) headers.set('authorization', `Bearer ${token}`);
      else headers.delete('authorization');
      const left = deadline - performance.now();
      if (left <= 0) return late('NOT_EXECUTED');
      limit?.(left);
      isSent = true;
      const fetch = isEndless ? this.#endlessFetch : this.#fetch;
      const url = `${node.url}${path}${query ? `?${query}` : ''}`;
      const response = await fetch(url, { method: 'POST', headers, body, signal: abort.signal, redirect: 'error' });
      node.isAway = false;
      return await read(response, url);
    } catch (error) {
      if (signal?.aborted) return givenUp(signal, isSent);
      if (!isSent && abort.signal.aborted) return late('NOT_EXECUTED', ' while waiting for the token');
      if (!isSent) return noToken(error);
      if (error instanceof CallError) return error;
      // Browsers do not report whether the node was reached, so prefer other nodes for a while.
      node.isAway = true;
      return abort.signal.aborted ? late('UNKNOWN') : ofTransport(node.url, error);
    } finally {
      node.tryAt = performance.now() + REDIAL_INTERVAL;
      clearTimeout(timer);
      unsubscribe();
    }
  }

  /**
   * Returns the current token. Rejects when `signal` is aborted, even if the token function hangs.
   * @param {AbortSignal} signal
   */
  async #token(signal) {
    const token = await new Promise((/** @type {(token: string) => void} */ resolve, reject) => {
      signal.addEventListener('abort', reject);
      fetchToken(this.#options.token).then(resolve, reject);
    });
    // Reject the token here, because the error from `Headers` may quote it.
    if (/[\u0100-\uffff]/.test(token)) throw new TypeError('token contains characters that an HTTP header cannot carry');
    return token;
  }

  /**
   * True if a subscription that failed for lack of a valid token should be tried with another one.
   * @param {Request<unknown>} request
   * @param {CallError} error
   * @param {number} attempts the number of attempts made so far
   */
  #mayReauthenticate({ isEndless, isReopened }, error, attempts) {
    if (!isEndless || error.reason !== 'UNAUTHENTICATED' || typeof this.#options.token !== 'function') return false;
    // Only errors from a node have a `code`. An error without one came from the token function.
    if (error.code) return !!isReopened && attempts < REAUTHENTICATIONS;
    return isReopened || attempts < ATTEMPTS;
  }
}

/** @param {unknown} cause */
const noToken = (cause) => new CallError({ message: `failed to get a token: ${describe(cause)}`, reason: 'UNAUTHENTICATED', outcome: 'NOT_EXECUTED', cause });

/** @param {Outcome} outcome */
const late = (outcome, where = '') => new CallError({ message: `the deadline passed${where}`, reason: 'DEADLINE', outcome });

/**
 * Returns the error for a request that the caller has cancelled.
 * @param {AbortSignal} signal
 * @param {boolean} isSent
 */
export function givenUp(signal, isSent) {
  const outcome = isSent ? 'UNKNOWN' : 'NOT_EXECUTED';
  return new CallError({ message: 'the caller cancelled the request', reason: 'CANCELLED', outcome, cause: signal.reason });
}
