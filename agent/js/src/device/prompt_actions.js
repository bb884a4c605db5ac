// Tracks which actions are fast, meaning that their handlers return within `PROMPT_HANDLER`.
// Handlers share the event loop with the connection, so a blocking handler keeps the device from
// responding to pings. The device therefore sends a `Pong` before it starts an action that is not
// known to be fast.
import { ACTIONS, BLOCKING_KNOWN_FOR, PROMPT_HANDLER } from '../limits.js';

export class PromptActions {
  /**
   * The time from which each action is considered fast. It is in the future for an action that
   * recently blocked the event loop. An action without an entry is not considered fast.
   * @type {Map<string, number>}
   */
  #promptFrom = new Map();

  /**
   * @param {string} action
   * @param {number} now
   */
  has(action, now) {
    return (this.#promptFrom.get(action) ?? Infinity) <= now;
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
    const promptFrom = this.#promptFrom.get(action);
    // Bound the map, because a wildcard handler serves any number of action names.
    if (promptFrom === undefined && this.#promptFrom.size >= ACTIONS) this.#promptFrom.clear();
    if (blockedFor >= PROMPT_HANDLER) this.#promptFrom.set(action, now + BLOCKING_KNOWN_FOR);
    else if (duration < PROMPT_HANDLER && promptFrom === undefined) this.#promptFrom.set(action, now);
    else if (duration >= PROMPT_HANDLER && this.has(action, now)) this.#promptFrom.delete(action);
  }
}
