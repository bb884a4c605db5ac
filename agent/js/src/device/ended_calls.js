// Records of recently finished calls and their results, for session resumption.
//
// A node treats a call that a complete `Attach` does not list as never started. The lists are
// therefore marked incomplete whenever a record was evicted early.
/** @import { WholeResult } from './result_queue.js' */
import { ENDED_CALLS, KEPT_BYTES, KEPT_RESULTS } from '../limits.js';

/** @typedef {{ token: Uint8Array, until: number, result?: WholeResult }} EndedCall */

/** Finished calls, oldest first. */
export class EndedCalls {
  /** @type {Set<EndedCall>} */
  #calls = new Set();
  /** The calls whose results are still buffered. @type {Set<EndedCall>} */
  #kept = new Set();
  #bytes = 0;
  /** The latest expiry time of any call that was evicted early. */
  #incompleteUntil = 0;

  /**
   * Records a finished call whose caller may wait for another `keptFor` milliseconds.
   * @param {Uint8Array} token
   * @param {number} now
   * @param {number} keptFor
   * @param {WholeResult} [result] the result to buffer for replay after a reconnect
   */
  add(token, now, keptFor, result) {
    this.#expire(now);
    if (!token.length) return;
    const until = now + keptFor;
    const call = { token, until, result };
    this.#calls.add(call);
    if (result) {
      this.#kept.add(call);
      this.#bytes += result.payload.length;
    }
    for (const oldest of this.#kept) {
      if (this.#kept.size <= KEPT_RESULTS && this.#bytes <= KEPT_BYTES) break;
      this.#giveUp(oldest);
    }
    for (const oldest of this.#calls) {
      if (this.#calls.size <= ENDED_CALLS) break;
      this.#incompleteUntil = Math.max(this.#incompleteUntil, oldest.until);
      this.#forget(oldest);
    }
  }

  /** Returns the lists of finished calls for an `Attach`. @param {number} now */
  lists(now) {
    this.#expire(now);
    const calls = [...this.#calls];
    return {
      finished: calls.filter((call) => call.result).map((call) => call.token),
      gone: calls.filter((call) => !call.result).map((call) => call.token),
      listsAll: this.#incompleteUntil <= now,
    };
  }

  /**
   * Returns the buffered results for replay, and retains them until `until`.
   * @param {number} until
   */
  results(until) {
    return [...this.#kept].map((call) => {
      call.until = until;
      return /** @type {WholeResult} */ (call.result);
    });
  }

  /** @param {number} now */
  #expire(now) {
    for (const oldest of this.#calls) {
      if (oldest.until > now) break;
      this.#forget(oldest);
    }
  }

  /** @param {EndedCall} call */
  #giveUp(call) {
    if (this.#kept.delete(call)) this.#bytes -= call.result?.payload.length ?? 0;
    call.result = undefined;
  }

  /** @param {EndedCall} call */
  #forget(call) {
    this.#giveUp(call);
    this.#calls.delete(call);
  }
}
