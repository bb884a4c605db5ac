// Follows a server-streaming method across reconnects.
/** @import { Messages } from './messages.js' */
/** @import { Nodes } from './nodes.js' */
import { CALL, pause } from '../backoff.js';
import { HANDOVER_TIMEOUT, STABLE_SUBSCRIPTION } from '../limits.js';
import { onAbort, sleep } from './abort.js';
import { CallError } from './call_error.js';
import { Handover } from './handover.js';
import { messagesOf } from './messages.js';
import { methodRequest } from './methods.js';
import { mayRetry } from './retry.js';

/**
 * The messages of a streaming method. The stream opens on `ready()` or the first iteration, and is
 * reopened after a retryable failure.
 */
export class Subscription {
  #nodes;
  #method;
  #message;
  #options;
  /** @type {Promise<Messages> | undefined} */
  #messages;
  #wasOpen = false;
  /**
   * Aborts the open or opening stream. Also aborted by the caller's signal.
   * @type {AbortController | undefined}
   */
  #abort;
  #unsubscribe = () => {};

  /**
   * @param {Nodes} nodes
   * @param {string} method
   * @param {object} message
   * @param {{ timeout?: number, signal?: AbortSignal }} options the stream's options; `timeout`
   *   applies each time the stream is opened
   */
  constructor(nodes, method, message, options) {
    this.#nodes = nodes;
    this.#method = method;
    this.#message = message;
    this.#options = options;
  }

  async ready() {
    await this.#connected();
  }

  /**
   * Passes the messages to `convert` and returns the resulting generator, with `return()` and
   * `throw()` overridden to end the subscription immediately. By default they would wait for a
   * pending `next()`, and would run no cleanup before the first `next()`.
   * @template T
   * @param {(messages: AsyncIterable<{ message: any, isInterrupted: boolean }>) => AsyncGenerator<T, void, void>} convert
   */
  iterate(convert) {
    const generator = convert(this.#all());
    const [finish, fail] = [generator.return.bind(generator), generator.throw.bind(generator)];
    generator.return = (value) => (this.#stop(), finish(value));
    generator.throw = (error) => (this.#stop(), fail(error));
    return generator;
  }

  /** Yields each message, and whether the stream was interrupted before it. */
  async *#all() {
    let failures = 0;
    /** @type {Handover<Messages>} */
    const handover = new Handover();
    const signal = this.#signal();
    const isStopped = () => signal !== this.#abort?.signal;
    try {
      while (!isStopped()) {
        const messages = await this.#connected();
        const openedAt = performance.now();
        let isPlanned = false;
        try {
          for (let message; (message = await handover.read(messages)); ) {
            // After a failure, the stream is reopened when it ends.
            if (message.ending) handover.successor ??= await this.#open(HANDOVER_TIMEOUT, signal).catch(() => undefined);
            yield handover.filter(message);
          }
        } catch (error) {
          if (!mayReopen(error)) throw error;
          isPlanned = /** @type {CallError} */ (error).reason === 'SHUTTING_DOWN';
        } finally {
          messages.close();
        }
        const successor = handover.ended(isPlanned, messages.waited);
        if (successor && !isStopped()) {
          this.#messages = Promise.resolve(successor);
          continue;
        }
        // Back off if the stream keeps ending shortly after it was opened.
        if (performance.now() - openedAt > STABLE_SUBSCRIPTION) failures = 0;
        if (failures) await sleep(pause(CALL, failures), signal);
        failures += 1;
        if (!isStopped()) this.#messages = undefined;
      }
    } catch (error) {
      if (!isStopped()) throw error;
    } finally {
      if (!isStopped()) this.#stop();
    }
  }

  #signal() {
    if (!this.#abort) {
      const abort = (this.#abort = new AbortController());
      const { signal } = this.#options;
      this.#unsubscribe = onAbort(signal, () => abort.abort(signal?.reason));
    }
    return this.#abort.signal;
  }

  /**
   * Closes the connection, or cancels the attempt to open one. The subscription can be used again.
   */
  #stop() {
    this.#unsubscribe();
    this.#abort?.abort();
    this.#abort = this.#messages = undefined;
  }

  async #connected() {
    const opening = (this.#messages ??= this.#open());
    try {
      return await opening;
    } catch (error) {
      if (this.#messages === opening) this.#messages = undefined;
      throw error;
    }
  }

  #open(timeout = this.#options.timeout, signal = this.#signal()) {
    return this.#nodes.ask({
      ...methodRequest(this.#method, this.#message),
      limit: undefined,
      isStreaming: true,
      isPersistent: true,
      isReopened: this.#wasOpen,
      read: async (response, url) => {
        const messages = await messagesOf(response, url, signal);
        this.#wasOpen = true;
        return messages;
      },
    }, { timeout, signal });
  }
}

/**
 * True if a stream that ended with this error is worth reopening. A node ends a stream when its
 * token expires or the access rules change; the next request shows whether the caller is still
 * allowed.
 * @param {unknown} error
 */
function mayReopen(error) {
  return error instanceof CallError && (['unauthenticated', 'permission_denied'].includes(error.code) || mayRetry(error, true));
}
