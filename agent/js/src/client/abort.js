// Helpers for a caller's `AbortSignal`. Many calls may share one signal, and Node.js warns of a
// leak above ten listeners, so each signal gets a single listener that runs all callbacks.

/** @type {WeakMap<AbortSignal, { callbacks: Set<() => void>, listener: () => void }>} */
const listeners = new WeakMap();

/**
 * Calls `callback` when `signal` is aborted, or immediately if it is already aborted. Returns a
 * function that unregisters the callback.
 * @param {AbortSignal | undefined} signal
 * @param {() => void} callback
 * @returns {() => void}
 */
export function onAbort(signal, callback) {
  if (signal?.aborted) callback();
  if (!signal || signal.aborted) return () => {};
  const { callbacks, listener } = listeners.get(signal) ?? listen(signal);
  callbacks.add(callback);
  return () => {
    if (!callbacks.delete(callback) || callbacks.size) return;
    signal.removeEventListener('abort', listener);
    listeners.delete(signal);
  };
}

/** @param {AbortSignal} signal */
function listen(signal) {
  /** @type {Set<() => void>} */
  const callbacks = new Set();
  const entry = { callbacks, listener: () => callbacks.forEach((callback) => callback()) };
  signal.addEventListener('abort', entry.listener);
  listeners.set(signal, entry);
  return entry;
}

/**
 * Sleeps for `ms`, or until `signal` is aborted or `wake` resolves.
 * @param {number} ms
 * @param {AbortSignal} [signal]
 * @param {Promise<void>} [wake]
 * @returns {Promise<void>}
 */
export async function sleep(ms, signal, wake) {
  let unsubscribe = () => {};
  let timer;
  await new Promise((/** @type {(value?: undefined) => void} */ resolve) => {
    timer = setTimeout(resolve, ms);
    unsubscribe = onAbort(signal, resolve);
    void wake?.then(() => resolve());
  });
  clearTimeout(timer);
  unsubscribe();
}
