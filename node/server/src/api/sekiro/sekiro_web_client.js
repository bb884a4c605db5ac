/**
 * A browser device client that is compatible with scripts written for Sekiro:
 *
 *   const client = new SekiroClient('ws://HOST:5612/business/register?group=GROUP&clientId=ID');
 *   client.registerAction('add', (request, resolve, reject) =>
 *     resolve(Number(request.a) + Number(request.b)));
 */
(() => {
  'use strict';

  /** @typedef {(request: any, resolve: (result: any) => void, reject: (error: any) => void) => unknown} Handler */

  /** The initial and maximum reconnect delay. The delay doubles after each failed attempt. */
  const FIRST_PAUSE_MS = 1000;
  const LONGEST_PAUSE_MS = 15000;

  /**
   * Parses a string that holds a JSON object, array or string. Other values are returned unchanged.
   * @param {any} result
   */
  function read(result) {
    if (typeof result !== 'string' || !/^\s*[{["]/.test(result)) return result;
    try {
      return JSON.parse(result);
    } catch {
      return result;
    }
  }

  /**
   * Builds the reply for a handler's result. An object is sent as the reply, and any other value is
   * wrapped in its `data` field. `code` and `status` are set as in Sekiro's own client, because
   * callers test them for success.
   * @param {any} result
   * @returns {Record<string, any>}
   */
  function answerOf(result) {
    const parsed = read(result);
    const value = parsed && typeof parsed.toJSON === 'function' ? parsed.toJSON() : parsed;
    const wasQuoted = typeof parsed === 'string' && parsed !== result;
    if (Array.isArray(value) || wasQuoted) return { data: value, code: 0, status: 0 };
    if (value === null || typeof value !== 'object') return { data: value, status: 0 };
    return { ...value, ...(value.code ? { code: 0 } : { status: 0 }) };
  }

  /** @param {any} error */
  function messageOf(error) {
    const fallback = 'the handler failed';
    try {
      return (typeof error === 'string' || error instanceof Error ? String(error) : JSON.stringify(error)) || fallback;
    } catch {
      return fallback;
    }
  }

  class SekiroClient {
    /** @param {string} url the registration URL, with `group` and `clientId` in its query */
    constructor(url) {
      if (!url) throw new Error('SekiroClient requires a registration URL');
      this.url = url;
      /** @type {Map<string, Handler>} */
      this.handlers = new Map();
      this.pause = FIRST_PAUSE_MS;
      this.connect();
    }

    /**
     * Registers the handler of an action.
     * @param {string} name
     * @param {Handler} handler must call `resolve` or `reject` with its result
     */
    registerAction(name, handler) {
      if (typeof name !== 'string' || typeof handler !== 'function') {
        throw new Error('registerAction requires a name and a function');
      }
      this.handlers.set(name, handler);
      return this;
    }

    /** A no-op, kept for scripts written for older clients that split long replies. */
    encodeWithBase64() {}

    connect() {
      const socket = new globalThis.WebSocket(this.url);
      socket.onopen = () => {
        this.pause = FIRST_PAUSE_MS;
      };
      socket.onmessage = (message) => this.run(JSON.parse(message.data), (answer) => {
        // Drop the reply if the connection that carried the call has closed.
        if (socket.readyState === globalThis.WebSocket.OPEN) socket.send(JSON.stringify(answer));
      });
      socket.onclose = (event) => {
        if (event.reason) globalThis.console.warn(`Rollcall closed the connection: ${event.reason}`);
        // Add jitter, so that pages that lost the same node do not reconnect together.
        globalThis.setTimeout(() => this.connect(), this.pause * (0.5 + Math.random() / 2));
        this.pause = Math.min(this.pause * 2, LONGEST_PAUSE_MS);
      };
    }

    /**
     * Runs the handler of a call, and sends its first result.
     * @param {any} request
     * @param {(answer: object) => void} send
     */
    run(request, send) {
      let isAnswered = false;
      /** @param {Record<string, any>} answer */
      const finish = (answer) => {
        if (isAnswered) return;
        send(Object.assign(answer, { __sekiro_seq__: request.__sekiro_seq__ }));
        isAnswered = true;
      };
      /** @param {any} error */
      const reject = (error) => finish({ status: -1, message: messageOf(error) });
      /** @param {any} result */
      const resolve = (result) => {
        try {
          finish(answerOf(result));
        } catch (error) {
          reject(error);
        }
      };
      const handler = this.handlers.get(request.action);
      if (!handler) {
        reject(request.action ? `no action handler: ${request.action} defined` : 'need request param {action}');
        return;
      }
      try {
        // Report the rejection of an `async` handler. Its return value is ignored.
        Promise.resolve(handler(request, resolve, reject)).catch(reject);
      } catch (error) {
        reject(error);
      }
    }
  }

  Object.assign(globalThis, { SekiroClient });
})();
