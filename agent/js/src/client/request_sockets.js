// A pool of WebSockets to one node, for the requests that a browser must not send by HTTP.
//
// If a reused connection breaks before the response begins, a browser sends the request again, even
// a POST, and does not tell the page. It never does so for a WebSocket message. Requests take the next
// idle socket in turn. While any of them waits, further sockets are opened one at a time, because
// browsers delay concurrent handshakes.
/** @import { ClientPlatform } from '../platform.js' */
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
    if (signal?.aborted) return undefined;
    return new Promise((resolve) => {
      const take = (/** @type {RequestSocket | undefined} */ socket) => {
        clearTimeout(timer);
        unsubscribe();
        this.#waiters.delete(waiter);
        resolve(socket);
      };
      const waiter = { token, take };
      // A timer can fire slightly early, which would look like a failed handshake.
      const timer = setTimeout(take, deadline - performance.now() + 2);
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
      if (socket.hasOpened) return this.#dispatch();
      // After a failed handshake, the requests wait for one of the open sockets, if there is any.
      if (!this.#sockets.size) for (const { take } of this.#waiters) take(undefined);
    });
    this.#sockets.add(socket);
    socket.open(this.#url, this.#platform);
  }
}
