// The retry policy. It matches the Rust client's in proto/src/client/retry.rs.
/** @import { CallError } from './call_error.js' */
import { RETRY_EARNS, RETRY_TOKENS } from '../limits.js';

/**
 * Returns true if a failed call may be retried. A call that may have executed is retried only if it
 * is `idempotent`.
 * @param {CallError} error
 * @param {boolean} idempotent
 */
export function mayRetry({ outcome, code, reason, retryAfter }, idempotent) {
  if (outcome === 'NOT_EXECUTED') return code === 'unavailable' || (code === 'resource_exhausted' && retryAfter !== undefined);
  // An error without a reason comes from the connection or from a proxy.
  return outcome === 'UNKNOWN' && idempotent && (code === 'aborted' || !reason);
}

/**
 * Picks the error to report. A call that may have executed in an earlier attempt is never reported
 * as `NOT_EXECUTED`.
 * @param {CallError} last
 * @param {CallError | undefined} uncertain the last attempt that may have run
 */
export function finalError(last, uncertain) {
  if (uncertain && last.reason === 'DEADLINE') {
    last.message = last.message.replace(last.outcome, 'UNKNOWN');
    last.outcome = 'UNKNOWN';
  }
  return uncertain && last.outcome === 'NOT_EXECUTED' ? uncertain : last;
}

/**
 * Keeps retries from multiplying an overload. Each failure costs a token, and retries stop when
 * half of the tokens are used.
 */
export class RetryBudget {
  #tokens = RETRY_TOKENS;

  /** Credits the budget after a success, or after a failure that is not retryable. */
  succeeded() {
    this.#tokens = Math.min(this.#tokens + RETRY_EARNS, RETRY_TOKENS);
  }

  /** Charges a retryable failure. Returns true if the budget allows the retry. */
  failed() {
    this.#tokens = Math.max(this.#tokens - 1, 0);
    return this.#tokens > RETRY_TOKENS / 2;
  }
}
