// The error boundary around an action's handler. Any return value or exception is converted to a
// result that can be encoded, so a faulty handler fails only its own call.
/** @import { Action, CallContext, DeviceOptions } from '../../index.js' */
/** @import { Call, Result } from '../wire/frames.js' */
import { callGuarded, describe, logError } from '../errors.js';
import { ERROR_MESSAGE } from '../limits.js';
import { withLowerCaseAliases } from '../metadata.js';
import { fromPayload, toPayload } from '../payload.js';
import { escapeSurrogates } from '../text.js';

/**
 * A handler's result: a payload, or an error with an empty payload.
 * @typedef {Result & { payload: Uint8Array }} Answer
 */
/** @typedef {NonNullable<DeviceOptions['onError']>} OnError */

/** @type {OnError} */
const logFailure = (error, { action }) => logError(`action ${JSON.stringify(action)} failed`, error);

/**
 * Runs a handler. Never rejects.
 * @param {Action} handler
 * @param {Call} call
 * @param {{ signal: AbortSignal, maxPayload: number, onError?: OnError }} options
 * @returns {Promise<Answer>}
 */
export async function answerOf(handler, call, { signal, maxPayload, onError = logFailure }) {
  const { action, group, requestId, contentType, metadata, payload } = call;
  /** @type {CallContext} */
  const context = { action, group, requestId, contentType, metadata: withLowerCaseAliases(metadata), signal: guardListeners(signal) };
  let stage = 'the handler was not called: ';
  try {
    const value = fromPayload(payload, contentType);
    stage = '';
    const returned = await handler(value, context);
    stage = "the handler's return value cannot be sent: ";
    const made = await toPayload(returned);
    const payloadBytes = made.payload.length;
    if (payloadBytes <= maxPayload) return { ...made, payloadBytes };
    // The node checks `payloadBytes` and reports `PAYLOAD_TOO_LARGE` to the caller.
    return { ...failure('', `the reply has ${payloadBytes} bytes; the node's limit is ${maxPayload}`), payloadBytes };
  } catch (error) {
    // A cancelled handler is expected to reject.
    if (!signal.aborted) void callGuarded('onError', () => onError(error, context));
    return failure(stage, describe(error));
  }
}

/**
 * Builds a failed result. A long description is truncated at the start, as on nodes, and never
 * inside a surrogate pair.
 * @param {string} prefix
 * @param {string} description
 */
function failure(prefix, description) {
  const characters = [...escapeSurrogates(description.slice(-2 * ERROR_MESSAGE))];
  return { payload: new Uint8Array(), error: { message: prefix + characters.slice(prefix.length - ERROR_MESSAGE).join('') } };
}

/** The guarded version of each listener, so that `removeEventListener` finds it. @type {WeakMap<object, EventListener>} */
const guards = new WeakMap();

/** @param {any} listener */
function guarded(listener) {
  if (Object(listener) !== listener) return listener;
  if (!guards.has(listener)) {
    guards.set(listener, /** @this {AbortSignal} */ function (event) {
      void callGuarded('an abort listener', () => (typeof listener === 'function' ? listener.call(this, event) : listener.handleEvent(event)));
    });
  }
  return guards.get(listener);
}

/** @type {PropertyDescriptorMap} */
const GUARDED_METHODS = Object.fromEntries(/** @type {const} */ (['addEventListener', 'removeEventListener']).map((name) => [name, {
  configurable: true,
  writable: true,
  value: /** @this {AbortSignal} @param {string} type @param {unknown} listener @param {any} options */ function (type, listener, options) {
    AbortSignal.prototype[name].call(this, type, guarded(listener), options);
  },
}]));

/**
 * Catches exceptions from the signal's listeners. Node.js would report them as uncaught and end the
 * process.
 * @param {AbortSignal} signal
 */
const guardListeners = (signal) => Object.defineProperties(signal, GUARDED_METHODS);
