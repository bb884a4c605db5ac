// Tracks which actions return promptly. Handlers share the event loop with the connection, so the
// device announces that it is alive before it starts any other action.
import { ACTIONS, BLOCKING_KNOWN_FOR, PROMPT_HANDLER } from '../limits.js';

export class PromptActions {
  /**
   * For each action whose latest call returned promptly, or that has blocked the event loop, the
   * time from which it counts as prompt. @type {Map<string, number>}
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
   * Records a finished handler. One that was slow only after an `await` may merely have waited, so
   * its next prompt call restores it.
   * @param {string} action
   * @param {number} blockedFor how long it ran before it first yielded
   * @param {number} duration
   * @param {number} now
   */
  record(action, blockedFor, duration, now) {
    const promptFrom = this.#promptFrom.get(action);
    // A wildcard handler serves any number of actions.
    if (promptFrom === undefined && this.#promptFrom.size >= ACTIONS) this.#promptFrom.clear();
    if (blockedFor >= PROMPT_HANDLER) this.#promptFrom.set(action, now + BLOCKING_KNOWN_FOR);
    else if (duration < PROMPT_HANDLER && promptFrom === undefined) this.#promptFrom.set(action, now);
    else if (duration >= PROMPT_HANDLER && this.has(action, now)) this.#promptFrom.delete(action);
  }
}
