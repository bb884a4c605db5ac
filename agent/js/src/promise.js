/**
 * Distinguishes a promise from a result that is available immediately. Unlike `instanceof`, this
 * also works if the program has replaced the global `Promise`, as zone.js does.
 * @template T
 * @param {T | Promise<T>} value
 * @returns {value is Promise<T>}
 */
export const isPromise = (value) => typeof (/** @type {any} */ (value)?.then) === 'function';
