// Retry delays. Durations are in milliseconds, and random numbers are between 0 and 1.

/**
 * Capped exponential backoff, with jitter so that clients do not retry in lockstep.
 * @param {{ min: number, max: number, jitter: readonly [number, number] }} backoff the initial and
 *   maximum delay, and the range of the random factor
 * @param {number} previousFailures
 * @param {number} [random]
 */
export function pause({ min, max, jitter: [least, greatest] }, previousFailures, random = Math.random()) {
  return Math.min(min * 2 ** Math.min(previousFailures, 16), max) * (least + (greatest - least) * random);
}

/**
 * Adds up to 10% jitter to a delay that a node requested, because many clients may receive the same
 * value.
 * @param {number} wait
 */
export const advised = (wait, random = Math.random()) => wait * (1 + random / 10);

/** Backoff for a device's reconnects. */
export const DIAL = /** @type {const} */ ({ min: 200, max: 30_000, jitter: [0.5, 1] });
/** Backoff after a refusal that an operator has to fix, such as rejected credentials. */
export const REFUSED = /** @type {const} */ ({ min: 2_000, max: 60_000, jitter: [0.5, 1] });
/**
 * Delay after `SUPERSEDED`, so that two processes with the same device id do not keep displacing
 * each other.
 */
export const MINUTE = /** @type {const} */ ({ min: 60_000, max: 60_000, jitter: [1, 1.5] });
/** How long a caller uses HTTP after a WebSocket handshake has failed. */
export const HANDSHAKE = /** @type {const} */ ({ min: 1_000, max: 60_000, jitter: [0.8, 1.2] });
/** Backoff for a caller's retries. */
export const CALL = /** @type {const} */ ({ min: 50, max: 2_000, jitter: [0.8, 1.2] });
