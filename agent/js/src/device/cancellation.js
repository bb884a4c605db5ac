// The cancellation state of a running handler.
import { callGuarded } from '../errors.js';

/** Creates its `AbortSignal` on first use, because that costs more than the rest of a call. */
export class Cancellation {
  isAborted = false;
  /** @type {AbortController | undefined} */
  #controller;
  /** @type {(() => void)[] | undefined} */
  #callbacks;

  get signal() {
    if (!this.#controller) {
      this.#controller = new AbortController();
      guardListeners(this.#controller.signal);
      if (this.isAborted) this.#controller.abort();
    }
    return this.#controller.signal;
  }

  abort() {
    this.isAborted = true;
    this.#controller?.abort();
    for (const callback of this.#callbacks?.splice(0) ?? []) callback();
  }

  /** Aborts only the signal, for a handler that must stop although its call gets a result. */
  interrupt() {
    if (!this.signal.aborted) this.#controller?.abort();
  }

  /** Runs `callback` on `abort()`, or immediately after it. @param {() => void} callback */
  onAbort(callback) {
    if (this.isAborted) callback();
    else (this.#callbacks ??= []).push(callback);
  }
}

/**
 * The guarded version of each listener, so that `removeEventListener` finds it.
 * @type {WeakMap<object, EventListener>}
 */
const guards = new WeakMap();

/** @param {any} listener */
function guarded(listener) {
  if (Object(listener) !== listener) return listener;
  if (!guards.has(listener)) {
    guards.set(listener, /** @this {AbortSignal} */ function (event) {
      void callGuarded('an abort listener', () => (typeof listener === 'function' ? listener.call(this, event) : listener.handleEvent(event)));
    });
  }
  return guards.get(listener);
}

/** @type {PropertyDescriptorMap} */
const GUARDED_METHODS = Object.fromEntries(/** @type {const} */ (['addEventListener', 'removeEventListener']).map((name) => [name, {
  configurable: true,
  writable: true,
  value: /** @this {AbortSignal} @param {string} type @param {unknown} listener @param {any} options */ function (type, listener, options) {
    AbortSignal.prototype[name].call(this, type, guarded(listener), options);
  },
}]));

/**
 * Catches exceptions from the signal's listeners. Node.js would report them as uncaught and end the
 * process.
 * @param {AbortSignal} signal
 */
const guardListeners = (signal) => Object.defineProperties(signal, GUARDED_METHODS);
