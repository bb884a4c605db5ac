// The error boundary around an action's handler. Any return value or exception is converted to a
// result that can be encoded, so a faulty handler fails only its own call.
/** @import { Action, CallContext, DeviceOptions } from '../../index.js' */
/** @import { Payload } from '../payload.js' */
/** @import { Call, Result } from '../wire/frames.js' */
/** @import { Cancellation } from './cancellation.js' */
/** @import { Enter, Write } from './pieces.js' */
import { ByteBuffer } from '../bytes.js';
import { callGuarded, describe, logError } from '../errors.js';
import { ERROR_MESSAGE } from '../limits.js';
import { withLowerCaseAliases } from '../metadata.js';
import { encodeValue, fromPayload } from '../payload.js';
import { isPromise } from '../promise.js';
import { escapeSurrogates } from '../text.js';
import { readHandlerError } from './handler_error.js';
import { isSource, produce } from './pieces.js';

/**
 * A handler's result: a payload, or an error with an empty payload.
 * @typedef {Result & { payload: Uint8Array }} Answer
 */
/** @typedef {NonNullable<DeviceOptions['onError']>} OnError */

/** @type {OnError} */
const logFailure = (error, { action }) => logError(`action ${JSON.stringify(action)} failed`, error);

const NOT_CALLED = 'the handler was not called: ';
const NOT_SENDABLE = "the handler's return value cannot be sent: ";

const CANCELLATION = Symbol('cancellation');

/**
 * `signal` is created on first use. It is an own property nevertheless, so that handlers can copy
 * the context with `...` and replace the signal.
 * @type {PropertyDescriptor & ThisType<any>}
 */
const LAZY_SIGNAL = {
  enumerable: true,
  configurable: true,
  get() {
    return this[CANCELLATION].signal;
  },
  set(value) {
    Object.defineProperty(this, 'signal', { value, writable: true, enumerable: true, configurable: true });
  },
};

/**
 * @param {Call} call
 * @param {Cancellation} cancellation
 * @returns {CallContext}
 */
function contextOf({ action, group, caller, requestId, contentType, metadata }, cancellation) {
  const context = { action, group, caller, requestId, contentType, metadata: withLowerCaseAliases(metadata) };
  Object.defineProperty(context, CANCELLATION, { value: cancellation });
  return /** @type {CallContext} */ (Object.defineProperty(context, 'signal', LAZY_SIGNAL));
}

/** One execution of a handler. No method throws or rejects. */
export class Invocation {
  #call;
  #cancellation;
  #maxPayload;
  #enter;
  #write;
  #onError;
  /** @type {CallContext} */
  #context;

  /**
   * @param {Call} call
   * @param {Cancellation} cancellation
   * @param {number} maxPayload
   * @param {Enter} enter
   * @param {Write | undefined} write receives the pieces of a streaming handler; without it, they
   *   are collected into the result
   * @param {OnError} [onError]
   */
  constructor(call, cancellation, maxPayload, enter, write, onError = logFailure) {
    this.#enter = enter;
    this.#write = write;
    this.#call = call;
    this.#cancellation = cancellation;
    this.#maxPayload = maxPayload;
    this.#onError = onError;
    this.#context = contextOf(call, cancellation);
  }

  /**
   * Runs the handler. Returns a promise only if its result is not available immediately.
   * @param {Action} handler
   * @returns {Answer | Promise<Answer>}
   */
  run(handler) {
    let stage = NOT_CALLED;
    try {
      const value = fromPayload(this.#call.payload, this.#call.contentType);
      stage = '';
      const returned = this.#enter(() => handler(value, this.#context));
      return isPromise(returned) ? this.#await(returned) : this.#encode(returned);
    } catch (error) {
      return this.#fail(stage, error);
    }
  }

  /** @param {PromiseLike<unknown>} returned */
  async #await(returned) {
    try {
      return this.#encode(await returned);
    } catch (error) {
      return this.#fail('', error);
    }
  }

  /** @param {unknown} value */
  #encode(value) {
    try {
      if (isSource(value)) return this.#produce(value);
      const encoded = encodeValue(value);
      if (!isPromise(encoded)) return this.#reply(encoded);
      return encoded.then((read) => this.#reply(read), (error) => this.#fail(NOT_SENDABLE, error));
    } catch (error) {
      return this.#fail(NOT_SENDABLE, error);
    }
  }

  /**
   * Runs a streaming handler until it has stopped.
   * @param {unknown} source
   * @returns {Promise<Answer>}
   */
  async #produce(source) {
    const collected = new ByteBuffer(this.#maxPayload);
    let payloadBytes = 0;
    let contentType = '';
    let hasBegun = false;
    /** @type {Write} */
    const collect = (bytes, type) => {
      hasBegun = true;
      contentType ||= type;
      payloadBytes += bytes.length;
      if (payloadBytes > this.#maxPayload) throw new RangeError(`the reply exceeds the node's limit of ${this.#maxPayload} bytes; call the action as a stream`);
      collected.append(bytes);
    };
    try {
      await produce(source, this.#write ?? collect, this.#cancellation, this.#enter);
      return this.#reply({ payload: collected.view().slice(), contentType });
    } catch (error) {
      if (payloadBytes > this.#maxPayload) return { ...failure('', describe(error)), payloadBytes };
      const answer = this.#fail('', error);
      // A handler that has produced output has run, even if the caller never receives that output.
      return hasBegun && answer.error ? { ...answer, error: { ...answer.error, rejected: false } } : answer;
    }
  }

  /**
   * @param {Payload} encoded
   * @returns {Answer}
   */
  #reply({ payload, contentType }) {
    const payloadBytes = payload.length;
    if (payloadBytes <= this.#maxPayload) return { payload, payloadBytes, contentType };
    // The node checks `payloadBytes` and reports `PAYLOAD_TOO_LARGE` to the caller.
    return { ...failure('', `the reply has ${payloadBytes} bytes; the node's limit is ${this.#maxPayload}`), payloadBytes };
  }

  /**
   * @param {string} stage
   * @param {unknown} error
   * @returns {Answer}
   */
  #fail(stage, error) {
    const onError = this.#onError;
    // A cancelled handler is expected to reject.
    if (!this.#cancellation.isAborted) void callGuarded('onError', () => onError(error, this.#context));
    if (stage === NOT_CALLED) return failure(stage, describe(error), { code: 'INVALID_PAYLOAD', rejected: true });
    const named = stage === NOT_SENDABLE ? undefined : readHandlerError(error);
    return failure(stage, named?.message ?? describe(error), named);
  }
}

/**
 * Builds a failed result. The start of a long description is kept, because it names the error.
 * @param {string} prefix
 * @param {string} description
 * @param {{ code?: string, rejected?: boolean }} [kind]
 */
function failure(prefix, description, { code, rejected } = {}) {
  const message = prefix + escapeSurrogates(description.slice(0, 2 * ERROR_MESSAGE));
  const { read } = new TextEncoder().encodeInto(message, new Uint8Array(ERROR_MESSAGE));
  return { payload: new Uint8Array(), error: { message: message.slice(0, read), code, rejected } };
}
