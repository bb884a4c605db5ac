// The errors with which a handler names a failure or rejects a call.
/** @import { HandlerErrorOptions } from '../../index.js' */
import { optional, optionsOf, text } from '../arguments.js';
import { ERROR_CODE_BYTES } from '../limits.js';

/** @param {unknown} value */
function codeOf(value) {
  const code = optional(text, 'code', value);
  if (code && (code.length > ERROR_CODE_BYTES || /[^\w.-]/.test(code))) {
    throw new TypeError(`code must be at most ${ERROR_CODE_BYTES} ASCII letters, digits, "_", "-" and ".", not ${JSON.stringify(code)}`);
  }
  return code || undefined;
}

export class HandlerError extends Error {
  /**
   * @param {string} message
   * @param {HandlerErrorOptions} [options]
   */
  constructor(message, options) {
    super(message);
    const { code, cause } = optionsOf('new HandlerError()', options, ['code', 'cause']);
    // Define `cause` explicitly, because older browsers ignore that constructor option.
    if (cause !== undefined) Object.defineProperty(this, 'cause', { value: cause, writable: true, configurable: true });
    this.name = 'HandlerError';
    this.code = codeOf(code);
  }
}

export class Rejected extends HandlerError {
  /** @override */
  name = 'Rejected';
}

/**
 * Returns the fields of a `HandlerError`, or undefined for any other value. Never throws.
 * @param {unknown} thrown
 */
export function readHandlerError(thrown) {
  try {
    if (!(thrown instanceof HandlerError)) return undefined;
    return { message: String(thrown.message || thrown.name), code: codeOf(thrown.code), rejected: thrown instanceof Rejected };
  } catch {
    // The value is a revoked Proxy, has a throwing getter, or was assigned an invalid code.
    return undefined;
  }
}
