// Reads the response of a server-streaming method, which has one JSON message per line.
import { LINE_BYTES } from '../limits.js';
import { onAbort } from './abort.js';
import { CallError, fromErrorBody, fromErrorResponse, fromTransportError } from './call_error.js';
import { LineReader } from './line_reader.js';

/**
 * Returns the messages of a response once the first has arrived, or throws a `CallError`.
 * @param {Response} response
 * @param {string} url
 * @param {AbortSignal} [signal]
 */
export async function messagesOf(response, url, signal) {
  if (!response.ok) throw await fromErrorResponse(response, url);
  const messages = new Messages(response, url, signal);
  await messages.begin().catch((error) => {
    messages.close();
    throw error;
  });
  return messages;
}

/** The messages of one response. */
export class Messages {
  /** How long the latest read took. */
  waited = 0;
  #url;
  #reader;
  #lines = new LineReader(LINE_BYTES);
  /** The first message, held until `next()` is called. @type {any} */
  #first;
  #unsubscribe = () => {};

  /**
   * @param {Response} response
   * @param {string} url
   * @param {AbortSignal} [signal]
   */
  constructor({ body }, url, signal) {
    this.#url = url;
    this.#reader = /** @type {ReadableStream<Uint8Array>} */ (body).getReader();
    this.#unsubscribe = onAbort(signal, () => this.close());
  }

  /** Waits for the first message, which confirms that the node has accepted the stream. */
  async begin() {
    this.#first = await this.next();
    if (!this.#first) throw new CallError({ message: `${this.#url} ended the stream before its first message`, outcome: 'UNKNOWN' });
  }

  /** Returns the next message, or undefined at the end of the stream. */
  async next() {
    const first = this.#first;
    this.#first = undefined;
    if (first) return first;
    let message;
    while (!(message = this.#parse())) {
      const readAt = performance.now();
      const { done, value } = await this.#reader.read().catch((error) => {
        throw fromTransportError(this.#url, error);
      });
      this.waited = performance.now() - readAt;
      if (done) {
        this.close();
        return undefined;
      }
      this.#lines.push(value);
    }
    if (message.error) throw fromErrorBody(message.error);
    return message;
  }

  close() {
    this.#unsubscribe();
    this.#reader.cancel().catch(() => {});
  }

  /** Parses the next message from the received bytes, if it is complete. */
  #parse() {
    try {
      const line = this.#lines.next();
      if (line === undefined) return undefined;
      const message = JSON.parse(line);
      if (typeof message !== 'object' || !message) throw new TypeError('a line is not a JSON object');
      return message;
    } catch (cause) {
      throw new CallError({ message: `${this.#url} is not a Rollcall node: the stream is malformed`, outcome: 'NOT_EXECUTED', cause });
    }
  }
}
