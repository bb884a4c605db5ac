// Reads the pieces that a streaming handler produces, and encodes them as bytes.
/** @import { Cancellation } from './cancellation.js' */
import { PRODUCER_SLICE } from '../limits.js';
import { BINARY, encodeValue, JSON_TYPE } from '../payload.js';
import { isPromise } from '../promise.js';
import { EMPTY } from '../wire/codec.js';

const TEXT = 'text/plain; charset=utf-8';
const JSON_LINES = 'application/x-ndjson';
const NEWLINE = 10;

const encoder = new TextEncoder();

/**
 * Receives a piece, and must copy its bytes. The handler is paused until a returned promise
 * resolves, and is stopped if the function throws.
 * @typedef {(bytes: Uint8Array, contentType: string) => void | Promise<void>} Write
 */

/**
 * Runs a function as part of the handler; see handler_scope.js.
 * @typedef {<R>(callback: () => R) => R} Enter
 */

/**
 * True for a generator, an async iterable or a `ReadableStream`, unless it defines a JSON form.
 * @param {any} value a handler's return value
 */
export function isSource(value) {
  if (typeof value !== 'object' || !value) return false;
  const tag = value[Symbol.toStringTag];
  return (tag === 'Generator' || tag === 'ReadableStream' || typeof value[Symbol.asyncIterator] === 'function') && !value.toJSON;
}

/**
 * @param {any} source
 * @returns {{ next: () => any, stop: () => unknown }}
 */
function iterate(source) {
  // Safari cannot iterate over a `ReadableStream`, and only `cancel()` interrupts a pending read.
  if (typeof source.getReader === 'function') {
    const reader = source.getReader();
    return { next: () => reader.read(), stop: () => reader.cancel() };
  }
  const iterator = source[Symbol.asyncIterator]?.() ?? source;
  // An unhandled error of a Node.js stream would end the process, and its iterator handles errors
  // only from the first `next()` on, which a cancellation can prevent.
  if (typeof source.pipe === 'function') source.on?.('error', () => {});
  const stop = () => {
    // The iterator of a Node.js stream does not return until the stream has produced more data.
    if (typeof source.pipe === 'function') source.destroy?.();
    return iterator.return?.();
  };
  return { next: () => iterator.next(), stop };
}

/**
 * Passes the pieces of `source` to `write`. Settles once the handler has stopped, which includes
 * the `finally` blocks of a generator.
 * @param {unknown} source a value for which `isSource` is true
 * @param {Write} write
 * @param {Cancellation} cancellation
 * @param {Enter} enter
 * @returns {Promise<void>}
 */
export function produce(source, write, cancellation, enter) {
  const iterator = iterate(source);
  const pieces = new PieceEncoder(write);
  /** @type {Promise<unknown> | undefined} */
  let stopping;
  // A handler that is being stopped is expected to reject.
  const stop = () => (stopping ??= (async () => enter(iterator.stop))().catch(() => {}));

  async function run() {
    // The first piece is sent before the handler continues, in case it then blocks the event loop.
    let pauseAt = 0;
    while (!stopping) {
      const { done, value } = await enter(iterator.next);
      if (stopping) return;
      if (done) return pieces.flush();
      try {
        const written = pieces.write(value);
        if (written) await written;
      } catch (error) {
        cancellation.interrupt();
        await stop();
        throw error;
      }
      if (performance.now() < pauseAt) continue;
      await nextTask();
      pauseAt = performance.now() + PRODUCER_SLICE;
    }
  }

  return new Promise((resolve, reject) => {
    // After a cancellation only `stop` is awaited, because a pending `next` may never settle.
    cancellation.onAbort(() => void stop().then(() => resolve()));
    run().then(() => cancellation.isAborted || resolve(), (error) => cancellation.isAborted || reject(error));
  });
}

/** Lets the event loop run. A timer would be throttled in a hidden page. */
function nextTask() {
  const { port1, port2 } = new globalThis.MessageChannel();
  return new Promise((resolve) => {
    port1.onmessage = () => resolve(port1.close());
    port2.postMessage(0);
  });
}

class PieceEncoder {
  #write;
  /** The first half of a surrogate pair that ended the previous string. */
  #surrogate = '';

  /** @param {Write} write */
  constructor(write) {
    this.#write = write;
  }

  /** @param {unknown} piece */
  write(piece) {
    if (typeof piece === 'string') return this.#writeText(this.#surrogate + piece);
    this.flush();
    if (piece === undefined) return this.#write(EMPTY, BINARY);
    if (ArrayBuffer.isView(piece)) return this.#write(new Uint8Array(piece.buffer, piece.byteOffset, piece.byteLength), BINARY);
    const encoded = encodeValue(piece);
    if (isPromise(encoded)) return encoded.then(({ payload, contentType }) => this.#write(payload, contentType));
    if (encoded.contentType !== JSON_TYPE) return this.#write(encoded.payload, encoded.contentType);
    const line = new Uint8Array(encoded.payload.length + 1);
    line.set(encoded.payload);
    line[encoded.payload.length] = NEWLINE;
    return this.#write(line, JSON_LINES);
  }

  /** Writes a surrogate whose second half did not follow, as U+FFFD. */
  flush() {
    if (this.#surrogate) void this.#write(encoder.encode(this.#surrogate), TEXT);
    this.#surrogate = '';
  }

  /** @param {string} text */
  #writeText(text) {
    this.#surrogate = /[\ud800-\udbff]/.test(text.slice(-1)) ? text.slice(-1) : '';
    return this.#write(encoder.encode(this.#surrogate ? text.slice(0, -1) : text), TEXT);
  }
}
