// The calls that a device makes. They are ordinary HTTP calls to the device port, which name the
// device's session.
/** @import { CallOptions, Token } from '../../index.js' */
/** @import { ClientPlatform } from '../platform.js' */
import { number, optional, optionsOf, signalOf } from '../arguments.js';
import { onAbort } from '../client/abort.js';
import { CALL_OPTIONS, callFields } from '../client/call.js';
import { CallError, cancelledError } from '../client/call_error.js';
import { Nodes } from '../client/nodes.js';
import { webPlatform } from '../client/web_platform.js';
import { CALL_TIMEOUT, DURATION_MAX } from '../limits.js';

export class Services {
  #names;
  #token;
  #platform;
  #session = '';
  /** The servers of the current session, or undefined while there is none. @type {string[] | undefined} */
  #servers;
  /** @type {Nodes | undefined} */
  #nodes;
  #hasStopped = false;
  /** @type {Set<() => void>} */
  #waiters = new Set();

  /**
   * @param {string} namespace
   * @param {string} id
   * @param {Token | undefined} token
   * @param {ClientPlatform} [platform]
   */
  constructor(namespace, id, token, platform = webPlatform()) {
    this.#names = [namespace, id];
    this.#token = token;
    this.#platform = platform;
  }

  /**
   * @param {string[]} servers WebSocket URLs, of which the first holds the session
   * @param {{ newestEpoch: bigint, resumeToken: Uint8Array }} session
   */
  attached(servers, { newestEpoch, resumeToken }) {
    this.#session = `${newestEpoch}/${Array.from(resumeToken, (byte) => byte.toString(16).padStart(2, '0')).join('')}`;
    this.#servers = [...new Set(servers)].map((url) => url.replace(/^ws/, 'http'));
    this.#nodes = undefined;
    for (const wake of this.#waiters) wake();
  }

  /** @param {boolean} isFinal */
  lost(isFinal) {
    this.#servers = undefined;
    this.#hasStopped = isFinal;
    if (isFinal) for (const wake of this.#waiters) wake();
  }

  /**
   * @param {string} group
   * @param {string} action
   * @param {unknown} value
   * @param {CallOptions | undefined} options
   */
  async call(group, action, value, options) {
    const given = optionsOf('call()', options, CALL_OPTIONS);
    const deadline = performance.now() + (optional(number, 'timeout', given.timeout) ?? CALL_TIMEOUT);
    const signal = signalOf(given.signal);
    const call = await callFields(group, action, value, given, { namespace: undefined, acceptGzip: false });
    if (!this.#servers && !this.#hasStopped) await this.#changed(deadline, signal);
    if (signal?.aborted) throw cancelledError(signal, false);
    if (!this.#servers) throw new CallError({ message: 'the calling device is not attached', reason: 'NOT_CONNECTED', outcome: 'NOT_EXECUTED', code: 'unavailable' });
    const header = () => [this.#session, ...this.#names.map(encodeURIComponent)].join('/');
    this.#nodes ??= new Nodes(this.#servers, { token: this.#token, multiplex: false }, true, this.#platform, header);
    return this.#nodes.call(call, { timeout: deadline - performance.now(), signal });
  }

  /**
   * Waits until the device attaches or stops, the deadline passes or `signal` is aborted.
   * @param {number} deadline
   * @param {AbortSignal | undefined} signal
   */
  async #changed(deadline, signal) {
    let wake = () => {};
    const woken = new Promise((/** @type {(value?: undefined) => void} */ resolve) => {
      wake = resolve;
    });
    const timer = setTimeout(wake, Math.min(deadline - performance.now(), DURATION_MAX));
    const unsubscribe = onAbort(signal, wake);
    this.#waiters.add(wake);
    await woken;
    this.#waiters.delete(wake);
    unsubscribe();
    clearTimeout(timer);
  }
}
