// Waits for running calls while a device closes.
//
// A handler that awaits `close()` would deadlock, because `close()` waits for that handler's call.
// Inside a handler, `close()` therefore resolves early: when all other calls have ended or the
// grace period has expired, plus `CLOSING_HANDLER_DELAY`. The delay covers a handler that starts
// `close().then(exit)` and returns without awaiting it. In that case the promise must not resolve
// before the reply is sent.
/** @import { PendingCall, Run } from './calls.js' */
import { CLEANUP_TIMEOUT, CLOSE_TIMEOUT, CLOSING_HANDLER_DELAY, DURATION_MAX, STOP_GRACE } from '../limits.js';

export class Drain {
  #calls;
  /** The calls whose handlers have called `close()`. @type {Set<PendingCall>} */
  #closers = new Set();
  /** @type {Set<() => void>} */
  #watchers = new Set();
  #isFinished = false;
  #endGrace = () => {};
  /**
   * Resolves if calls are still running after the grace period, or by default after `STOP_GRACE`.
   * @type {Promise<void>}
   */
  graceExpired = new Promise((resolve) => (this.#endGrace = resolve));

  /** @param {ReadonlySet<PendingCall>} calls the live set of calls that have not ended */
  constructor(calls) {
    this.#calls = calls;
  }

  /**
   * Resolves when all calls have ended, or cancels them after the grace period. The result is the
   * time at which that period ends.
   * @param {number | undefined} grace by default, `STOP_GRACE` after the last call with a deadline
   * @param {boolean} mayMissClosers whether handlers may be awaiting `close()` undetected; if so,
   *   they get one event loop iteration to return before they are aborted
   */
  async finish(grace, mayMissClosers) {
    if (grace === undefined) await this.#awaitCalls();
    const period = grace ?? STOP_GRACE;
    const end = performance.now() + period;
    const isIdle = () => !this.#calls.size;
    await this.#until(isIdle, period);
    if (isIdle()) return end;
    this.#endGrace();
    if (mayMissClosers) await this.#until(isIdle, 0);
    for (const call of this.#calls) if (!this.#closers.has(call)) call.run?.cancellation?.abort();
    await this.#until(() => !this.#closers.size, CLOSE_TIMEOUT);
    for (const call of this.#closers) call.run?.cancellation?.abort();
    this.#isFinished = true;
    this.#notify();
    return end;
  }

  /** Waits until each call has ended, was cancelled or has passed its deadline. Streams have none. */
  async #awaitCalls() {
    // A handler that awaits `close()` must be released before its own deadline.
    const timer = setTimeout(this.#endGrace, STOP_GRACE);
    for (const call of this.#calls) {
      const isOver = () => !this.#calls.has(call) || !!call.run?.cancellation?.isAborted;
      if (call.deadline < Infinity) await this.#until(isOver, call.deadline - performance.now());
    }
    clearTimeout(timer);
  }

  /** Resolves when the handlers that `finish` aborted have ended, or after `CLEANUP_TIMEOUT`. */
  cleanedUp() {
    return this.#until(() => !this.#calls.size, CLEANUP_TIMEOUT);
  }

  /**
   * Waits for the other calls after the handler of `run` has called `close()`. Returns true if that
   * handler is still running afterwards, in which case it is assumed to be awaiting `close()`.
   * @param {Run} run
   */
  async isAwaitedBy(run) {
    for (const call of run.waiters) this.#closers.add(call);
    this.#notify();
    const hasReturned = () => !run.waiters.size;
    const othersEnded = this.#until(() => this.#isFinished || this.#calls.size <= this.#closers.size, DURATION_MAX);
    await Promise.race([othersEnded, this.graceExpired]);
    await this.#until(hasReturned, CLOSING_HANDLER_DELAY);
    return !hasReturned();
  }

  /**
   * Records that a call has ended, and rechecks the pending waits.
   * @param {PendingCall} call the call, which must already be removed from `calls`
   */
  ended(call) {
    if (this.#closers.size) this.#closers.delete(call);
    if (this.#watchers.size) this.#notify();
  }

  #notify() {
    for (const watcher of this.#watchers) watcher();
  }

  /**
   * Resolves when a condition holds, or after a timeout.
   * @param {() => boolean} condition
   * @param {number} timeout
   * @returns {Promise<void>}
   */
  #until(condition, timeout) {
    return new Promise((resolve) => {
      if (condition()) return resolve();
      const done = () => {
        clearTimeout(timer);
        this.#watchers.delete(watcher);
        resolve();
      };
      const watcher = () => condition() && done();
      const timer = setTimeout(done, Math.min(Math.max(timeout, 0), DURATION_MAX));
      this.#watchers.add(watcher);
    });
  }
}
