// A device's open streams, and the requests with which callers read them.
//
// A stream belongs to no connection: its requests may arrive on any. They use no capacity, and are
// neither listed in `Attach` nor replayed, because the caller repeats a request that was lost.
/** @import { Read } from '../stream_control.js' */
/** @import { Call } from '../wire/frames.js' */
/** @import { PendingCall } from './calls.js' */
/** @import { Cancellation } from './cancellation.js' */
/** @import { Connection } from './connection.js' */
/** @import { StreamReply } from './stream_buffer.js' */
import { REPLY_IDLE, REPLY_WINDOW_BYTES } from '../limits.js';
import { parseRequest, STREAM_ACTION_KEY, STREAM_INSPECT_KEY, STREAM_KEY } from '../stream_control.js';
import { EMPTY } from '../wire/codec.js';
import { SLOT } from './result_queue.js';
import { StreamBuffer } from './stream_buffer.js';

/**
 * A stream request whose reply has not been sent. `stream` is set while it holds the request.
 * @typedef {{ connection: Connection, tag: number, token: Uint8Array, epoch: bigint, stream?: ReplyStream }} StreamRequest
 */

/**
 * @param {StreamRequest} request
 * @param {StreamReply} reply
 */
function respond(request, { status, payload = EMPTY, error, code }) {
  const { connection, tag, token, epoch } = request;
  request.stream = undefined;
  const outcome = status ? { metadata: { [STREAM_KEY]: status } } : { error: { message: error, code } };
  connection.reply({ tag, token, epoch, payload, payloadBytes: payload.length, ...outcome }, () => connection.release(tag));
  // The handler may block the event loop next.
  connection.flush();
}

export class ReplyStreams {
  /**
   * The streams that use capacity: those that are open or whose handler has not stopped.
   * @type {Map<string, ReplyStream>}
   */
  #streams = new Map();
  #connections;

  /** @param {() => Connection[]} connections a function that returns the attached connections */
  constructor(connections) {
    this.#connections = connections;
  }

  /**
   * Opens a stream for a handler that has produced its first output.
   * @param {string} id
   * @param {string} action
   * @param {PendingCall} opening
   * @param {Cancellation} cancellation
   * @param {() => void} onFinished runs once the stream is closed and its handler has stopped
   */
  open(id, action, opening, cancellation, onFinished) {
    if (this.#streams.has(id)) throw new Error(`the stream ${id} is already open`);
    const stream = new ReplyStream(action, opening, cancellation, () => {
      this.#streams.delete(id);
      this.#reportCount();
      onFinished();
    });
    this.#streams.set(id, stream);
    this.#reportCount();
    return stream;
  }

  /**
   * Handles a call of `rollcall.stream`.
   * @param {Connection} connection
   * @param {Call} call
   * @param {number} remaining
   */
  serve(connection, { tag, token, epoch, metadata }, remaining) {
    /** @type {StreamRequest} */
    const request = { connection, tag, token, epoch };
    connection.streamRequests.set(tag, request);
    const parsed = parseRequest(metadata[STREAM_KEY] ?? '');
    if (!parsed) return respond(request, { error: `the metadata ${STREAM_KEY} is not a valid stream request` });
    const stream = this.#streams.get(parsed.id);
    if (!stream || stream.isClosed || stream.action !== metadata[STREAM_ACTION_KEY]) return respond(request, { status: 'gone' });
    if (metadata[STREAM_INSPECT_KEY] === undefined) {
      stream.opening = undefined;
      stream.keep();
    }
    if (parsed.read) return stream.read(request, parsed.read, remaining);
    if (parsed.operation === 'write') return respond(request, { error: 'the stream is not a tunnel, so it cannot be written to' });
    if (parsed.operation === 'close') stream.close();
    respond(request, { status: 'done' });
  }

  /**
   * Handles a `Cancel` for a held request, or for a call that has already opened a stream.
   * @param {Connection} connection
   * @param {{ tag: number, token: Uint8Array }} cancel
   */
  cancel(connection, { tag, token }) {
    const request = connection.streamRequests.get(tag);
    if (request?.stream) {
      request.stream.drop(request);
      connection.send({ slot: SLOT, cancelled: { tag, executed: false } });
      connection.release(tag);
    }
    if (request) return;
    /** @param {PendingCall} call */
    const isCancelled = (call) => (tag ? call.connection === connection && call.tag === tag : String(call.token) === String(token));
    for (const stream of this.#streams.values()) if (stream.opening && isCancelled(stream.opening)) stream.close();
  }

  /** Reports the number of streams after an `Attached`. @param {Connection} connection */
  attached(connection) {
    if (this.#streams.size) this.#reportCount([connection]);
  }

  /** Drops the requests of a lost connection. @param {Connection} connection */
  lost(connection) {
    for (const request of connection.streamRequests.values()) request.stream?.drop(request);
    connection.streamRequests.clear();
  }

  closeAll() {
    for (const stream of this.#streams.values()) stream.close();
  }

  /** @param {Connection[]} [connections] */
  #reportCount(connections = this.#connections()) {
    for (const connection of connections) connection.send({ slot: SLOT, streams: { open: this.#streams.size } });
  }
}

/** Connects the handler of one stream to its reads. */
export class ReplyStream {
  isClosed = false;
  /** The opening call, until a request shows that its reply has arrived. @type {PendingCall | undefined} */
  opening;
  /** @type {StreamBuffer<StreamRequest>} */
  #buffer = new StreamBuffer(REPLY_WINDOW_BYTES);
  #cancellation;
  #onFinished;
  #isRunning = true;
  /** Resumes a handler that waits for room. */
  #resume = () => {};
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #idleTimer;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #holdTimer;

  /**
   * @param {string} action
   * @param {PendingCall} opening
   * @param {Cancellation} cancellation
   * @param {() => void} onFinished
   */
  constructor(action, opening, cancellation, onFinished) {
    this.action = action;
    this.opening = opening;
    this.#cancellation = cancellation;
    this.#onFinished = onFinished;
    this.keep();
    cancellation.onAbort(() => this.close());
  }

  /**
   * Appends the handler's output. Returns a promise if the handler must wait for room.
   * @param {Uint8Array} bytes
   * @returns {Promise<void> | undefined}
   */
  write(bytes) {
    if (this.isClosed) return undefined;
    this.#buffer.push(bytes);
    this.#serveReads();
    return this.#buffer.hasRoom ? undefined : new Promise((resolve) => (this.#resume = resolve));
  }

  /**
   * Records that the handler has stopped.
   * @param {string} [error] its message, if it failed
   * @param {string} [code] its name for the error
   */
  end(error, code) {
    this.#isRunning = false;
    if (this.isClosed) return this.#onFinished();
    this.#buffer.end(error, code);
    this.#serveReads();
  }

  /**
   * @param {StreamRequest} request
   * @param {Read} read
   * @param {number} remaining
   */
  read(request, read, remaining) {
    request.stream = this;
    const maxBytes = Math.min(read.maxBytes, request.connection.maxPayload);
    const immediate = this.#buffer.read(request, { ...read, maxBytes }, remaining, performance.now());
    if (immediate) respond(...immediate);
    this.#serveReads();
    if (this.#buffer.hasRoom) this.#resume();
  }

  /** Forgets a held read. @param {StreamRequest} request */
  drop(request) {
    this.#buffer.remove(request);
  }

  /** Restarts the time after which a stream without requests is closed. */
  keep() {
    clearTimeout(this.#idleTimer);
    this.#idleTimer = setTimeout(() => this.close(), REPLY_IDLE);
  }

  close() {
    if (this.isClosed) return;
    this.isClosed = true;
    clearTimeout(this.#idleTimer);
    clearTimeout(this.#holdTimer);
    for (const request of this.#buffer.removeAll()) respond(request, { status: 'gone' });
    if (this.#isRunning) this.#cancellation.abort();
    else this.#onFinished();
  }

  #serveReads() {
    const now = performance.now();
    for (let next; (next = this.#buffer.nextReply(now)); ) respond(...next);
    clearTimeout(this.#holdTimer);
    const { wakeAt } = this.#buffer;
    this.#holdTimer = wakeAt < Infinity ? setTimeout(() => this.#serveReads(), Math.ceil(wakeAt - now)) : undefined;
  }
}
