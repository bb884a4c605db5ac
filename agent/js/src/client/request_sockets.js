// A pool of WebSockets to one node, for the requests that a browser must not send by HTTP.
//
// If a reused connection breaks before the response begins, a browser sends the request again, even
// a POST, and does not tell the page. It never does so for a WebSocket message. Requests take the next
// idle socket in turn. While any of them waits, further sockets are opened one at a time, because
// browsers delay concurrent handshakes.
/** @import { ClientPlatform } from '../platform.js' */
import { HANDSHAKE, pause } from '../backoff.js';
import { REQUEST_SOCKETS } from '../limits.js';
import { onAbort } from './abort.js';
import { RequestSocket } from './request_socket.js';

export class RequestSockets {
  #url;
  #platform;
  /** @type {Set<RequestSocket>} */
  #sockets = new Set();
  /** @type {Set<{ token: string, take: (socket?: RequestSocket) => void }>} */
  #waiters = new Set();
  /** Until a handshake has succeeded, the node or a proxy may lack the route. */
  #hasWorked = false;
  #failures = 0;
  #retryAt = 0;

  /**
   * @param {string} url the node's base URL
   * @param {ClientPlatform} platform
   */
  constructor(url, platform) {
    this.#url = url;
    this.#platform = platform;
  }

  /**
   * Reserves a socket. Returns undefined if none can be opened, at the deadline, or if `signal` is aborted.
   * @param {string} token
   * @param {number} deadline
   * @param {AbortSignal | undefined} signal
   * @returns {Promise<RequestSocket | undefined>}
   */
  async reserve(token, deadline, signal) {
    const now = performance.now();
    if (now < this.#retryAt || signal?.aborted) return undefined;
    return new Promise((resolve) => {
      const take = (/** @type {RequestSocket | undefined} */ socket) => {
        clearTimeout(timer);
        unsubscribe();
        this.#waiters.delete(waiter);
        resolve(socket);
      };
      const waiter = { token, take };
      // A proxy may never respond to the handshake, so keep half of the time for HTTP. A timer can fire
      // slightly early, and must otherwise leave no time.
      const timer = setTimeout(take, this.#hasWorked ? deadline - now + 2 : (deadline - now) / 2);
      const unsubscribe = onAbort(signal, () => take(undefined));
      this.#waiters.add(waiter);
      this.#dispatch();
    });
  }

  /** Closes the idle sockets. The others close soon after their requests. */
  close() {
    for (const socket of this.#sockets) if (socket.state === 'idle') socket.close();
  }

  #dispatch() {
    const sockets = [...this.#sockets];
    for (const { token, take } of this.#waiters) {
      const idle = sockets.find((socket) => socket.isUsable && socket.token === token);
      if (!idle) return sockets.length < REQUEST_SOCKETS && !sockets.some(({ state }) => state === 'opening') ? this.#open(token) : undefined;
      take(idle.reserve());
    }
  }

  /** @param {string} token */
  #open(token) {
    const socket = new RequestSocket(token, () => {
      if (socket.state === 'closed') this.#sockets.delete(socket);
      this.#hasWorked ||= socket.hasOpened;
      if (socket.hasOpened) return this.#dispatch();
      if (!this.#hasWorked) this.#retryAt = performance.now() + pause(HANDSHAKE, this.#failures++);
      // Otherwise, the requests wait for one of the open sockets.
      if (!this.#sockets.size) for (const { take } of this.#waiters) take(undefined);
    });
    this.#sockets.add(socket);
    socket.open(this.#url, this.#platform);
  }
}
