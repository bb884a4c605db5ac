// Tracks which handler is executing, so that `close()` does not wait for the handler that called
// it.

/**
 * The part of Node.js's `AsyncLocalStorage` that a device needs.
 * @typedef {object} HandlerScope
 * @property {<R>(store: unknown, callback: () => R) => R} run
 * @property {() => unknown} getStore
 */

/**
 * A `HandlerScope` for browsers, which have no `AsyncLocalStorage`. It tracks a handler only until
 * its first `await`.
 */
export class SynchronousScope {
  /** @type {unknown} */
  #store;

  /**
   * @template R
   * @param {unknown} store
   * @param {() => R} callback
   */
  run(store, callback) {
    const outer = this.#store;
    this.#store = store;
    try {
      return callback();
    } finally {
      this.#store = outer;
    }
  }

  getStore() {
    return this.#store;
  }
}
