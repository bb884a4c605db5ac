// The call streams to one node: decides whether a call uses a stream or HTTP, and opens streams.
//
// At most one stream is current and takes new calls. It is replaced when the token changes, when it
// is full, or when the node retires it. Calls wait briefly for its handshake. After a handshake has
// failed, calls use HTTP without waiting, and further handshakes are tried with backoff.
/** @import { ClientPlatform } from '../platform.js' */
/** @import { CallFields } from '../wire/invoke.js' */
/** @import { StreamResult } from './call_stream.js' */
import { HANDSHAKE, pause } from '../backoff.js';
import { FIRST_STREAM_IDLE, HANDSHAKE_WAIT, STREAM_CALL_BYTES, STREAM_IDLE, STREAMS, TOKEN_CHANGE_INTERVAL, TOKEN_MARGIN } from '../limits.js';
import { expiryOf } from '../token.js';
import { callBytes } from '../wire/invoke.js';
import { onAbort } from './abort.js';
import { CallStream } from './call_stream.js';

/**
 * Matches a `minIndex` that fits into 64 bits. A call with any other value is sent over HTTP, so
 * that the node reports the error.
 */
const INDEX = /^\d{1,19}$/;
const hasValidIndex = (/** @type {CallFields} */ { minIndex }) => !minIndex || INDEX.test(minIndex);

/**
 * `http` means that the call was not sent and should use HTTP. `slow` means the same, but the
 * handshake got no response in time, so the node may be unreachable.
 * @typedef {StreamResult | 'http' | 'slow'} Routed
 */

export class Streams {
  /** True from the failure of a stream until the next successful handshake. */
  isInterrupted = false;
  /** The limit on a decompressed reply, which is slightly above the node's payload limit. */
  replyBytes = 0;

  #url;
  #platform;
  /** @type {CallStream | undefined} */
  #current;
  #currentToken = '';
  /**
   * The open streams, each with a promise that resolves when it closes.
   * @type {Map<CallStream, Promise<void>>}
   */
  #open = new Map();
  #idleTimeout = FIRST_STREAM_IDLE;
  /** Wakes the calls that wait for the current handshake. @type {Set<() => void>} */
  #waiters = new Set();
  /** The number of consecutive failed streams, and the earliest time for the next handshake. */
  #failures = 0;
  #retryAt = 0;
  #latest = { token: '', expiry: Infinity };

  /**
   * @param {string} url the node's base URL
   * @param {ClientPlatform} platform
   */
  constructor(url, platform) {
    this.#url = url;
    this.#platform = platform;
  }

  /**
   * Sends a call on a stream, or returns `http` or `slow` if no stream can carry it.
   * @param {CallFields} call
   * @param {string} token
   * @param {number} deadline
   * @param {AbortSignal | undefined} signal
   * @returns {Routed | Promise<Routed>}
   */
  call(call, token, deadline, signal) {
    const now = performance.now();
    const bytes = callBytes(call);
    const isEligible = bytes <= STREAM_CALL_BYTES && hasValidIndex(call) && this.#outlives(token, deadline - now);
    const stream = isEligible && deadline > now && !signal?.aborted ? this.#streamFor(token, now) : undefined;
    if (!stream || stream.isCongested(now)) return 'http';
    if (stream.messageBytes) return stream.hasRoom(bytes) ? stream.call(call, bytes, deadline, signal) : 'http';
    // Leave most of a short timeout to the call itself.
    const wait = Math.min(stream.openedAt + HANDSHAKE_WAIT - now, (deadline - now) / 4);
    if (this.#failures || wait <= 0) return 'http';
    return this.#handshake(wait, signal).then((isSlow) => {
      if (isSlow) return 'slow';
      return stream.messageBytes ? this.call(call, token, deadline, signal) : 'http';
    });
  }

  /** Resolves when the streams have finished their calls and closed. */
  async close() {
    this.#current?.retire();
    await Promise.all(this.#open.values());
  }

  /**
   * True if `token` remains valid for `ms`. The node closes a stream when its token expires, which
   * would leave the outcome of a call unknown.
   * @param {string} token
   * @param {number} ms
   */
  #outlives(token, ms) {
    if (token !== this.#latest.token) this.#latest = { token, expiry: expiryOf(token) };
    return this.#latest.expiry === Infinity || this.#latest.expiry - Date.now() > ms + TOKEN_MARGIN;
  }

  /**
   * Returns the stream for `token`, which may still be in its handshake.
   * @param {string} token
   * @param {number} now
   */
  #streamFor(token, now) {
    const current = this.#current;
    if (current) {
      if (token !== this.#currentToken && now - current.openedAt < TOKEN_CHANGE_INTERVAL) return undefined;
      if (token === this.#currentToken && !current.isFull && !current.isStale) return current;
      current.retire();
    }
    if (now >= this.#retryAt && this.#open.size < STREAMS) this.#connect(token);
    return this.#current;
  }

  /** @param {string} token */
  #connect(token) {
    let closed = () => {};
    const stream = new CallStream(this.#url, this.#platform, this.#idleTimeout, {
      ready: () => {
        this.isInterrupted = false;
        this.replyBytes = stream.messageBytes;
        this.#idleTimeout = STREAM_IDLE;
        this.#wake();
      },
      retired: (isFault) => this.#retired(stream, isFault),
      closed: () => {
        this.#open.delete(stream);
        closed();
      },
    });
    this.#open.set(stream, new Promise((resolve) => (closed = resolve)));
    this.#current = stream;
    this.#currentToken = token;
    stream.open(token);
  }

  /**
   * @param {CallStream} stream the current stream
   * @param {boolean} isFault
   */
  #retired(stream, isFault) {
    const now = performance.now();
    this.#current = undefined;
    this.isInterrupted ||= isFault;
    // A stream that ends right after its handshake counts as a failed handshake.
    const hasWorked = stream.hasServed || (stream.messageBytes && now - stream.openedAt > HANDSHAKE_WAIT);
    if (hasWorked) this.#failures = 0;
    else if (isFault) this.#retryAt = now + pause(HANDSHAKE, this.#failures++);
    this.#wake();
  }

  /**
   * Waits until the current handshake ends or `signal` is aborted. Resolves to true after
   * `timeout`.
   * @param {number} timeout
   * @param {AbortSignal | undefined} signal
   * @returns {Promise<boolean>}
   */
  #handshake(timeout, signal) {
    return new Promise((resolve) => {
      const wake = (isSlow = false) => {
        clearTimeout(timer);
        unsubscribe();
        this.#waiters.delete(wake);
        resolve(isSlow);
      };
      const timer = setTimeout(() => wake(true), timeout);
      const unsubscribe = onAbort(signal, wake);
      this.#waiters.add(wake);
    });
  }

  #wake() {
    for (const wake of this.#waiters) wake();
  }
}
