// Keeps the result of a request current while the tab is visible.
import { ApiError, rpc } from './api.js';
import { can } from './identity.js';
import { redraw } from './view.js';

export const INTERVAL_MS = 5_000;
/** For lists that rarely change, such as suggestions. */
export const SLOW_INTERVAL_MS = 30_000;
/** Loads once, and again only when the request changes or `refresh` is called. */
export const ON_DEMAND = Infinity;

/** The delay is at least this multiple of a request's duration, so a slow cluster is polled less. */
const BACKOFF_FACTOR = 10;
const MAX_BACKOFF_MS = 30_000;

/** Waits for `ms`, and then until the tab is visible. */
export async function sleep(ms = 0) {
  await new Promise((resolve) => setTimeout(resolve, ms));
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener('visibilitychange', resolve, { once: true }));
  }
}

/**
 * Repeats `load` until `signal` is aborted. `request` is evaluated again when the URL changes, and
 * may return a falsy value to load nothing. After a transient error, the last value is retained.
 * @template Request, Value
 * @param {AbortSignal} signal
 * @param {() => Request | false | '' | undefined} request
 * @param {(request: Request, signal: AbortSignal) => Promise<Value>} load
 * @returns {Polled<Value>}
 */
export function pollWith(signal, request, load, interval = INTERVAL_MS) {
  let current = new AbortController();
  let currentKey = '';
  /** @type {Polled<Value>} */
  const polled = { receivedAt: 0, isOutdated: false, refresh };
  const key = () => JSON.stringify(request() || null);

  async function refresh() {
    if (signal.aborted) return;
    current.abort();
    current = new AbortController();
    const attempt = AbortSignal.any([signal, current.signal]);
    const wanted = request();
    const startedAt = performance.now();
    polled.isOutdated ||= key() !== currentKey;
    currentKey = key();
    try {
      const value = wanted ? await load(wanted, attempt) : undefined;
      if (attempt.aborted) return;
      Object.assign(polled, { value, error: undefined, receivedAt: Date.now() });
    } catch (error) {
      if (attempt.aborted) return;
      polled.error = /** @type {ApiError} */ (error);
      if (polled.isOutdated || [401, 403, 404].includes(polled.error.status)) polled.value = undefined;
    }
    polled.isOutdated = false;
    redraw();
    // A rejected token stays rejected, and every attempt is written to the audit log.
    if (interval === ON_DEMAND || polled.error?.status === 401) return;
    const duration = polled.error?.status === 403 ? Infinity : performance.now() - startedAt;
    const delay = Math.max(interval, Math.min(duration * BACKOFF_FACTOR, MAX_BACKOFF_MS));
    sleep(delay).then(() => (attempt.aborted ? undefined : refresh()));
  }

  addEventListener('hashchange', () => key() === currentKey || refresh(), { signal });
  refresh();
  return polled;
}

/**
 * Polls an API method. A method that the user may not call fails without a request.
 * @template {Method} M
 * @param {AbortSignal} signal
 * @param {M} method
 * @param {() => object | false | '' | undefined} [request]
 * @returns {Polled<Responses[M]>}
 */
export function poll(signal, method, request = () => ({}), interval = INTERVAL_MS) {
  return pollWith(signal, request, async (message, signal) => {
    if (can(method)) return rpc(method, message, { signal });
    throw new ApiError({ message: `your roles do not allow ${method}` }, 403);
  }, interval);
}
