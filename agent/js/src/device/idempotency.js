// De-duplication of idempotent calls.
//
// Calls with the same request id share one execution while it runs, and get its cached result for a
// limited time afterwards. If the result has been evicted but the call is still remembered, a
// duplicate is refused rather than executed again.

/**
 * One execution of a handler, and the calls that wait for its result.
 * @template Waiter, Answer
 * @typedef {object} Execution
 * @property {Set<Waiter>} waiters
 * @property {string} [key] the request id, if the call is idempotent
 * @property {string} [digest] detects a request id that is reused for a different call
 * @property {Answer} [answer] the cached result; undefined while running and after eviction
 * @property {number} [bytes] the size of the cached result
 * @property {number} [until] the expiry time, set when the execution ends
 */

/** Running and recently finished idempotent calls. @template Waiter, Answer */
export class IdempotencyTable {
  #bounds;
  /** @type {Map<string, Execution<Waiter, Answer>>} */
  #entries = new Map();
  /** Finished executions, oldest first. @type {Set<Execution<Waiter, Answer>>} */
  #ended = new Set();
  /** The total size of the cached results. */
  #bytes = 0;

  /**
   * @param {{ bytes: number, names: number, age: number, waiters: number }} bounds limits on the
   *   total size of cached results, the number and age of finished calls, and the waiters per
   *   execution
   */
  constructor(bounds) {
    this.#bounds = bounds;
  }

  /**
   * Registers an idempotent call. Returns a new execution to run, the execution that it joined, the
   * cached result, or a refusal.
   * @param {string} key
   * @param {string} digest
   * @param {Waiter} waiter
   * @param {number} now
   * @returns {{ execute: Execution<Waiter, Answer> } | { joined: Execution<Waiter, Answer> } | { answer: Answer }
   *   | { refused: 'Conflict' | 'Crowded' | 'Lost' }}
   */
  begin(key, digest, waiter, now) {
    this.#expire(now);
    const known = this.#entries.get(key);
    if (!known) {
      const execute = { key, digest, waiters: new Set([waiter]) };
      this.#entries.set(key, execute);
      return { execute };
    }
    if (known.digest !== digest) return { refused: 'Conflict' };
    if (known.until !== undefined) return known.answer === undefined ? { refused: 'Lost' } : { answer: known.answer };
    if (known.waiters.size >= this.#bounds.waiters) return { refused: 'Crowded' };
    known.waiters.add(waiter);
    return { joined: known };
  }

  /**
   * Records the end of an execution. Without `answer`, the call is forgotten and can run again.
   * @param {Execution<Waiter, Answer>} execution
   * @param {Answer | undefined} answer
   * @param {number} bytes
   * @param {number} now
   * @returns {Waiter[]} the calls that were waiting for the result
   */
  end(execution, answer, bytes, now) {
    const waiters = [...execution.waiters];
    execution.waiters.clear();
    if (answer === undefined) {
      this.forget(execution);
    } else if (this.#contains(execution)) {
      Object.assign(execution, { answer, bytes, until: now + this.#bounds.age });
      this.#ended.add(execution);
      this.#bytes += bytes;
      this.#shrink();
    }
    return waiters;
  }

  /**
   * Removes an execution, so that a duplicate is treated as a new call.
   * @param {Execution<Waiter, Answer>} execution
   */
  forget(execution) {
    if (this.#contains(execution)) this.#entries.delete(String(execution.key));
    if (this.#ended.delete(execution)) this.#evictResult(execution);
  }

  /** @param {Execution<Waiter, Answer>} execution */
  #contains(execution) {
    return execution.key !== undefined && this.#entries.get(execution.key) === execution;
  }

  /** @param {number} now */
  #expire(now) {
    for (const oldest of this.#ended) {
      if (Number(oldest.until) > now) return;
      this.forget(oldest);
    }
  }

  #shrink() {
    for (const oldest of this.#ended) {
      if (this.#ended.size > this.#bounds.names) this.forget(oldest);
      else if (this.#bytes > this.#bounds.bytes) this.#evictResult(oldest);
      else return;
    }
  }

  /** @param {Execution<Waiter, Answer>} execution */
  #evictResult(execution) {
    this.#bytes -= execution.bytes ?? 0;
    execution.bytes = 0;
    execution.answer = undefined;
  }
}

/**
 * Fingerprints the action and payload with two 32-bit FNV-1a hashes and the length, to detect a
 * reused request id. The digest never leaves the device, and guards against mistakes rather than
 * forgery.
 * @param {string} action
 * @param {Uint8Array} payload
 */
export function callDigest(action, payload) {
  let [one, other] = [0x811c9dc5, 0x9747b28c];
  for (const byte of payload) {
    one = Math.imul(one ^ byte, 0x01000193);
    other = Math.imul(other ^ byte, 0x85ebca6b) ^ (other >>> 13);
  }
  return [payload.length, one, other, action].join(' ');
}
