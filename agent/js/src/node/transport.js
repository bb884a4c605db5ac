// Sends the HTTP requests that `fetch` does not support in Node.js: protocol upgrades, and
// streaming responses that may be idle for more than five minutes.
//
// These requests use the same proxy configuration as calls. If the process has replaced the
// dispatcher of `fetch` (with `NODE_USE_ENV_PROXY` or undici's `setGlobalDispatcher`), they go
// through that dispatcher. Otherwise they use the global agents of `node:http` and `node:https`.
import { request as plain } from 'node:http';
import { request as secure } from 'node:https';
import { isIP, Socket } from 'node:net';
import { Readable } from 'node:stream';

import { ADDRESS_TIMEOUT, KEEPALIVE_INTERVAL } from '../limits.js';
import { globalDispatcher, racingDispatcher } from './dispatcher.js';
import { lookup, watchForStall } from './host_addresses.js';

/**
 * @typedef {object} Outgoing
 * @property {string} method
 * @property {Record<string, string>} headers
 * @property {Uint8Array} [body]
 * @property {string} [upgrade] the protocol to switch to
 * @property {boolean} [replacesFetch] the request replaces `fetch` requests, so it needs the same
 *   TLS settings, and does not keep the process alive
 * @property {(step: string) => void} [onStep] receives the name of each step of connecting, unless a
 *   dispatcher hides them
 * @property {AbortSignal} signal the signal that aborts the request and its response body
 */

/**
 * A response has a `body`, or a `socket` after an upgrade.
 * @typedef {{ status: number, headers: Record<string, unknown>, body?: Readable, socket?: import('node:stream').Duplex }} Incoming
 */

/**
 * @param {string} url
 * @param {Outgoing} request
 * @returns {Promise<Incoming>}
 */
export function send(url, request) {
  const dispatcher = racingDispatcher(url) ?? globalDispatcher();
  const isDispatched = dispatcher && (request.replacesFetch || dispatcher.constructor?.name !== 'Agent');
  return isDispatched ? byDispatcher(dispatcher, url, request) : byAgent(url, request);
}

/**
 * @param {string} url
 * @param {Outgoing} request
 * @returns {Promise<Incoming>}
 */
function byAgent(url, { method, headers, body, upgrade, replacesFetch, onStep, signal }) {
  return new Promise((resolve, reject) => {
    const open = url.startsWith('https:') ? secure : plain;
    // Pass `timeout: 0` to disable the idle timeout that the global agents set.
    const options = { method, signal, lookup, timeout: 0, autoSelectFamilyAttemptTimeout: ADDRESS_TIMEOUT };
    const request = open(url, { ...options, headers: { ...headers, ...(upgrade ? { connection: 'Upgrade', upgrade } : { connection: 'close' }) } });
    watchForStall(request);
    if (onStep) request.on('socket', (socket) => reportSteps(socket, new URL(url), onStep));
    // Enable TCP keepalive to detect a node that disappears without closing the connection.
    request.on('socket', (socket) => socket instanceof Socket && socket.setKeepAlive(true, KEEPALIVE_INTERVAL));
    if (replacesFetch) request.on('socket', (socket) => socket.unref?.());
    request.on('error', reject);
    request.on('response', (response) => resolve({ status: response.statusCode ?? 0, headers: response.headers, body: response }));
    request.on('upgrade', (response, socket, head) => {
      if (head.length) socket.unshift(head);
      resolve({ status: response.statusCode ?? 0, headers: response.headers, socket: socket.on('error', () => {}) });
    });
    request.end(body);
  });
}

/**
 * @param {Socket} socket
 * @param {URL} url
 * @param {(step: string) => void} onStep
 */
function reportSteps(socket, { protocol, hostname }, onStep) {
  const request = 'the HTTP request';
  if (!socket.connecting) return onStep(request);
  onStep(isIP(hostname.replace(/^\[|\]$/g, '')) ? 'the TCP connection' : 'the DNS lookup');
  socket.once('lookup', () => onStep('the TCP connection'));
  socket.once('connect', () => onStep(protocol === 'https:' ? 'the TLS handshake' : request));
  socket.once('secureConnect', () => onStep(request));
}

/**
 * @param {import('./dispatcher.js').Dispatcher} dispatcher
 * @param {string} url
 * @param {Outgoing} request
 * @returns {Promise<Incoming>}
 */
function byDispatcher(dispatcher, url, { method, headers, body, upgrade, signal }) {
  return new Promise((resolve, reject) => {
    /** @type {Readable | undefined} */
    let stream;
    /** Aborts the request. Set while the request is connected. @type {(() => void) | undefined} */
    let abort;
    const cancel = () => {
      reject(signal.reason);
      abort?.();
    };
    signal.throwIfAborted();
    signal.addEventListener('abort', cancel);
    const { origin, pathname, search } = new URL(url);
    dispatcher.dispatch({ origin, path: pathname + search, method, headers, body, upgrade, headersTimeout: 0, bodyTimeout: 0 }, {
      onConnect(/** @type {() => void} */ abortRequest) {
        abort = abortRequest;
        if (signal.aborted) abort();
      },
      onUpgrade(/** @type {number} */ status, /** @type {Buffer[]} */ raw, /** @type {import('node:stream').Duplex} */ socket) {
        abort = undefined;
        resolve({ status, headers: headersOf(raw), socket: socket.on('error', () => {}) });
      },
      onHeaders(/** @type {number} */ status, /** @type {Buffer[]} */ raw, /** @type {() => void} */ resume) {
        if (status < 200) return true;
        stream = new Readable({ read: () => resume(), destroy: (error, done) => (abort?.(), done(error)) }).on('error', () => {});
        resolve({ status, headers: headersOf(raw), body: stream });
        return true;
      },
      onData: (/** @type {Buffer} */ chunk) => stream?.push(chunk),
      onComplete() {
        abort = undefined;
        stream?.push(null);
      },
      onError(/** @type {Error} */ error) {
        abort = undefined;
        reject(error);
        stream?.destroy(error);
      },
    });
  });
}

/** @param {Buffer[]} raw a flat list of alternating header names and values */
function headersOf(raw) {
  return Object.fromEntries(raw.flatMap((name, at) => (at % 2 ? [] : [[String(name).toLowerCase(), String(raw[at + 1])]])));
}
