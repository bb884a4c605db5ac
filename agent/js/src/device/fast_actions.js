// Tracks which actions are fast, meaning that their handlers return within `FAST_HANDLER`.
// Handlers share the event loop with the connection, so a blocking handler keeps the device from
// responding to pings. The device therefore sends a `Pong` before it starts an action that is not
// known to be fast.
import { ACTIONS, BLOCKING_KNOWN_FOR, FAST_HANDLER } from '../limits.js';

export class FastActions {
  /**
   * The time from which each action is considered fast. It is in the future for an action that
   * recently blocked the event loop. An action without an entry is not considered fast.
   * @type {Map<string, number>}
   */
  #fastFrom = new Map();

  /**
   * @param {string} action
   * @param {number} now
   */
  has(action, now) {
    return (this.#fastFrom.get(action) ?? Infinity) <= now;
  }

  /**
   * Records the timing of a finished handler. A handler that was slow only after an `await` may
   * have been waiting rather than blocking, so one fast call marks its action as fast again.
   * @param {string} action
   * @param {number} blockedFor how long it ran before it first yielded
   * @param {number} duration
   * @param {number} now
   */
  record(action, blockedFor, duration, now) {
    const fastFrom = this.#fastFrom.get(action);
    // Bound the map, because a wildcard handler serves any number of action names.
    if (fastFrom === undefined && this.#fastFrom.size >= ACTIONS) this.#fastFrom.clear();
    if (blockedFor >= FAST_HANDLER) this.#fastFrom.set(action, now + BLOCKING_KNOWN_FOR);
    else if (duration < FAST_HANDLER && fastFrom === undefined) this.#fastFrom.set(action, now);
    else if (duration >= FAST_HANDLER && this.has(action, now)) this.#fastFrom.delete(action);
  }
}
