// Records of recently finished calls and their results, for session resumption.
//
// A node treats a call that a complete `Attach` does not list as never started. The lists are
// therefore marked incomplete whenever a record was evicted early.
/** @import { WholeResult } from './result_queue.js' */
import { ENDED_CALLS, KEPT_BYTES, KEPT_RESULTS } from '../limits.js';
import { releasePayload } from '../payload.js';
import { Queue } from '../queue.js';

/** @typedef {{ token: Uint8Array, until: number, result?: WholeResult, ownsPayload: boolean }} EndedCall */

/** Finished calls, oldest first. */
export class EndedCalls {
  /** @type {Queue<EndedCall>} */
  #calls = new Queue();
  /** The calls whose results are still buffered. @type {Queue<EndedCall>} */
  #kept = new Queue();
  #bytes = 0;
  /** The latest expiry time of any call that was evicted early. */
  #incompleteUntil = 0;

  /**
   * Records a finished call whose caller may wait for another `keptFor` milliseconds.
   * @param {Uint8Array} token
   * @param {number} now
   * @param {number} keptFor
   * @param {WholeResult} [result] the result to buffer for replay after a reconnect
   * @param {boolean} [ownsPayload] no queue or cache refers to the result's payload
   */
  add(token, now, keptFor, result, ownsPayload = false) {
    this.#expire(now);
    if (!token.length) return;
    const until = now + keptFor;
    const call = { token, until, result, ownsPayload };
    this.#calls.push(call);
    if (result) {
      this.#kept.push(call);
      this.#bytes += result.payload.length;
    }
    while (this.#kept.length > KEPT_RESULTS || this.#bytes > KEPT_BYTES) this.#evictResult();
    if (this.#calls.length > ENDED_CALLS) this.#incompleteUntil = Math.max(this.#incompleteUntil, this.#forgetOldest().until);
  }

  /**
   * Returns the lists of finished calls for an `Attach`.
   * @param {number} now
   * @param {Uint8Array[]} [inTransit] the tokens of results that wait for an acknowledgement
   */
  lists(now, inTransit = []) {
    this.#expire(now);
    const finished = [...this.#kept.items().map((call) => call.token), ...inTransit];
    // A call with a large result may have been recorded more than once.
    const gone = new Map(this.#calls.items().map(({ token }) => [token.join(), token]));
    for (const token of finished) gone.delete(token.join());
    return { finished, gone: [...gone.values()], listsAll: this.#incompleteUntil <= now };
  }

  /**
   * Returns true if a buffered result matches.
   * @param {number} now
   * @param {(result: WholeResult) => boolean} matches
   */
  hasResult(now, matches) {
    this.#expire(now);
    return this.#kept.items().some(({ result }) => result && matches(result));
  }

  /**
   * Removes buffered results and returns them with tag 0. The caller must record their calls again.
   * @param {(result: WholeResult) => boolean} isChosen
   */
  takeResults(isChosen) {
    const taken = [];
    for (const call of this.#kept.items()) {
      const result = /** @type {WholeResult} */ (call.result);
      if (isChosen(result)) {
        taken.push({ ...result, tag: 0 });
        call.ownsPayload = false;
        // Otherwise the long retention of an unsent result would delay the expiry of all later records.
        call.until = 0;
        this.#evictResult();
      } else {
        this.#kept.shift();
        this.#kept.push(call);
      }
    }
    return taken;
  }

  /** @param {number} now */
  #expire(now) {
    while ((this.#calls.peek()?.until ?? Infinity) <= now) this.#forgetOldest();
  }

  /** Discards the oldest buffered result, and keeps the record of its call. */
  #evictResult() {
    const call = /** @type {EndedCall} */ (this.#kept.shift());
    this.#bytes -= call.result?.payload.length ?? 0;
    // Reuse the buffer: by now it is in the old generation, where only a full garbage collection
    // would free it.
    if (call.result && call.ownsPayload) releasePayload(call.result.payload);
    call.result = undefined;
  }

  #forgetOldest() {
    const call = /** @type {EndedCall} */ (this.#calls.shift());
    if (call.result) this.#evictResult();
    return call;
  }
}
