// One WebSocket that carries many calls: `GET /v1/calls` in docs/reference/http-grpc.md.
//
// Calls are queued, and written as one batch at the end of the event loop iteration. A retired
// stream accepts no new calls, and closes when its last call has ended.
//
// Calls have no timers of their own. While any are in flight, one periodic tick expires those whose
// result is overdue, and pings the node if it has sent nothing for a while. That time is counted in
// ticks rather than by the clock, so that a blocked event loop is not mistaken for a dead
// connection.
/** @import { ClientPlatform, Socket } from '../platform.js' */
/** @import { CallFields, CallResult, Reply } from '../wire/invoke.js' */
import { bytesOf } from '../bytes.js';
import { describe } from '../errors.js';
import {
  ANSWER_TIMEOUT, HANDSHAKE_TIMEOUT, PACKET_BYTES, STREAM_BYTES, STREAM_CALLS, STREAM_CONGESTED_AFTER, STREAM_PING_AFTER,
  STREAM_SILENT_AFTER, STREAM_TICK,
} from '../limits.js';
import { decodeResults, PACKET, writeCall, writeCancel } from '../wire/invoke.js';
import { startMessage } from '../wire/writer.js';
import { onAbort } from './abort.js';
import { CallError, cancelledError, isShutdown, deadlineError, fromWireFailure, fromErrorBody } from './call_error.js';

const PROTOCOL = 'rollcall.invoke.v1';
const PING = '{"ping":{}}';

/**
 * How a call ends on a stream. `resend` means that it did not run and needs another connection.
 * @typedef {Reply | CallError | 'resend'} StreamResult
 */

/**
 * A call that is queued or in flight. A cancelled call remains until its result arrives, because it
 * counts against the node's limits until then.
 * @typedef {object} StreamCall
 * @property {number} tag
 * @property {CallFields} fields
 * @property {number} bytes
 * @property {number} deadline
 * @property {boolean} isSent
 * @property {((result: StreamResult) => void) | undefined} resolve unset once the caller has a
 *   result
 * @property {(() => void) | undefined} unsubscribe
 */

/**
 * The callbacks through which a stream reports changes of its state.
 * @typedef {object} Owner
 * @property {() => void} ready the handshake has succeeded
 * @property {(isFault: boolean) => void} retired the stream accepts no new calls; `isFault` is true
 *   if the cause is the node or the network
 * @property {() => void} closed
 */

export class CallStream {
  openedAt = performance.now();
  /** The node's limit on the size of a message, or 0 until the handshake has succeeded. */
  messageBytes = 0;
  /** True once the node has accepted a call. */
  hasServed = false;

  #url;
  #platform;
  #idleTimeout;
  #owner;
  /** @type {Socket | undefined} */
  #socket;
  /** @type {Map<number, StreamCall>} */
  #calls = new Map();
  #lastTag = 0;
  /** The total size of `#calls`. */
  #bytes = 0;
  /** The number of `#calls` that a caller is waiting for. */
  #awaited = 0;
  /**
   * The calls to write in the next batch. For a call that was already sent, a cancellation is
   * written instead.
   * @type {StreamCall[]}
   */
  #batch = [];
  #isRetired = false;
  #isClosed = false;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;
  #isTicking = false;
  /** The latest tick, on the wall clock, which also advances while the machine is suspended. */
  #activeAt = Date.now();
  #silentFor = 0;
  /** The socket's counters at the previous tick. */
  #counters = { bytesReceived: 0, bufferedAmount: 0 };

  /**
   * @param {string} url the node's base URL
   * @param {ClientPlatform} platform
   * @param {number} idleTimeout
   * @param {Owner} owner
   */
  constructor(url, platform, idleTimeout, owner) {
    this.#url = url;
    this.#platform = platform;
    this.#idleTimeout = idleTimeout;
    this.#owner = owner;
  }

  /** Starts the handshake. @param {string} token */
  open(token) {
    try {
      this.#socket = this.#platform.openSocket?.(`${this.#url.replace(/^http/, 'ws')}/v1/calls`, PROTOCOL, token);
    } catch {
      // Browsers throw if the page may not connect. The HTTP fallback reports a better error.
    }
    const socket = this.#socket;
    if (!socket) return this.#fail('the handshake failed');
    socket.binaryType = 'arraybuffer';
    socket.onmessage = ({ data }) => this.#receive(data);
    socket.onerror = ({ message }) => this.#fail(message || 'the connection failed');
    socket.onclose = ({ reason }) => this.#fail(reason || 'the connection was closed');
    this.#setTimer(HANDSHAKE_TIMEOUT, () => this.#fail('the handshake timed out'));
  }

  /** True if the stream has reached the node's limit on calls in flight. */
  get isFull() {
    return this.#calls.size >= STREAM_CALLS;
  }

  /** True if the process was frozen for so long that a middlebox may have dropped the connection. */
  get isStale() {
    return Math.abs(Date.now() - this.#activeAt) > this.#idleTimeout + STREAM_SILENT_AFTER;
  }

  /**
   * True if the result of a new call would have to wait behind a message that is arriving slowly.
   * @param {number} now
   */
  isCongested(now) {
    const since = this.#socket?.incompleteSince;
    // A standard WebSocket hides incomplete messages, so the only sign is a late response to a ping.
    return since === undefined ? this.#silentFor > STREAM_PING_AFTER : now - since > STREAM_CONGESTED_AFTER;
  }

  /**
   * True if a call of this size fits into one message and within the stream's memory limit.
   * @param {number} bytes
   */
  hasRoom(bytes) {
    // The node's memory budget for a connection is a multiple of its payload limit.
    const limit = Math.min(STREAM_BYTES, 4 * this.messageBytes);
    const used = Math.max(this.#bytes, this.#socket?.bufferedAmount ?? 0);
    return bytes <= this.messageBytes && (!used || used + bytes <= limit);
  }

  /**
   * Queues a call. The stream must be ready, and `hasRoom` must be true for the call.
   * @param {CallFields} fields
   * @param {number} bytes
   * @param {number} deadline
   * @param {AbortSignal | undefined} signal a signal that is not aborted yet
   * @returns {Promise<StreamResult>}
   */
  call(fields, bytes, deadline, signal) {
    return new Promise((resolve) => {
      /** @type {StreamCall} */
      const call = { tag: (this.#lastTag += 1), fields, bytes, deadline, isSent: false, resolve, unsubscribe: undefined };
      this.#enqueue(call);
      this.#calls.set(call.tag, call);
      this.#bytes += bytes;
      if (!this.#awaited++) this.#socket?.keepProcessAlive?.(true);
      if (!this.#isTicking) this.#scheduleTick();
      if (signal) call.unsubscribe = onAbort(signal, () => this.#cancel(call, cancelledError(signal, call.isSent)));
    });
  }

  /**
   * Stops accepting calls, and closes the stream when the current ones have ended.
   * @param {boolean} [isFault]
   */
  retire(isFault = false) {
    if (!this.#isRetired) {
      this.#isRetired = true;
      this.#owner.retired(isFault);
    }
    if (isFault) for (const call of this.#batch) if (!call.isSent) this.#finish(call, 'resend');
    if (!this.#awaited) this.#close();
  }

  /** @param {StreamCall} call */
  #enqueue(call) {
    if (this.#batch.push(call) === 1) this.#platform.schedule(this.#flush, !this.#awaited);
  }

  #flush = () => {
    const socket = this.#socket;
    if (socket?.readyState !== 1) this.retire(true);
    const batch = this.#batch;
    this.#batch = [];
    if (socket?.readyState !== 1) return;
    const now = performance.now();
    const packetBytes = Math.min(PACKET_BYTES, this.messageBytes);
    for (let at = 0; at < batch.length; ) {
      const writer = startMessage();
      const packet = writer.begin(PACKET, batch[at].isSent ? 0 : batch[at].fields.payload.length);
      const empty = writer.length;
      do {
        const call = batch[at++];
        if (call.isSent) writeCancel(writer, call.tag);
        else if (call.deadline <= now) this.#finish(call, deadlineError('NOT_EXECUTED'));
        else if (call.resolve) {
          writeCall(writer, call.tag, call.fields, Math.max(Math.round(call.deadline - now), 1));
          call.isSent = true;
        }
      } while (at < batch.length && writer.length + batch[at].bytes <= packetBytes);
      if (writer.length === empty) continue;
      writer.end(packet);
      socket.send(writer.finish());
    }
    socket.flush?.();
  };

  /** @param {ArrayBuffer | Uint8Array | string} data */
  #receive(data) {
    this.#silentFor = 0;
    try {
      if (typeof data === 'string') this.#takeText(data);
      else for (const result of decodeResults(bytesOf(data))) this.#takeResult(result);
    } catch (error) {
      this.#fail(`the node violated the protocol: ${describe(error)}`);
    }
  }

  /** @param {string} text */
  #takeText(text) {
    const { ready, error } = parseText(text);
    if (error) {
      const cause = fromErrorBody(error);
      // Only an explicit outcome proves that the remaining calls did not run.
      this.#fail(`the node ended the stream: ${[cause.reason, error.message].filter(Boolean).join(': ')}`, isShutdown(error));
    } else if (ready && !this.messageBytes) {
      if (!(ready.message_bytes > 0)) throw new Error('`ready` has no `message_bytes`');
      this.messageBytes = Number(ready.message_bytes);
      this.#socket?.keepProcessAlive?.(false);
      this.#setTimer(this.#idleTimeout, () => this.retire());
      this.#owner.ready();
    }
  }

  /** @param {CallResult} result */
  #takeResult({ tag, reply, failure }) {
    const call = this.#calls.get(tag);
    const result = reply ?? (failure && fromWireFailure(failure));
    if (!call?.isSent || !result) return;
    const isRefused = result instanceof CallError && isShutdown(result);
    if (isRefused) this.retire(true);
    else this.hasServed = true;
    this.#finish(call, isRefused ? 'resend' : result);
  }

  /**
   * Fails a call before its result has arrived.
   * @param {StreamCall} call
   * @param {CallError} error
   */
  #cancel(call, error) {
    if (!call.isSent) return this.#finish(call, error);
    if (call.resolve) this.#enqueue(call);
    this.#resolve(call, error);
  }

  /**
   * @param {StreamCall} call
   * @param {StreamResult} result
   */
  #finish(call, result) {
    if (this.#calls.delete(call.tag)) this.#bytes -= call.bytes;
    this.#resolve(call, result);
  }

  /**
   * @param {StreamCall} call
   * @param {StreamResult} result
   */
  #resolve(call, result) {
    if (!call.resolve) return;
    call.resolve(result);
    call.resolve = undefined;
    call.unsubscribe?.();
    if (--this.#awaited) return;
    if (this.#isRetired) this.#close();
    else this.#socket?.keepProcessAlive?.(false);
  }

  #scheduleTick() {
    this.#isTicking = true;
    this.#setTimer(STREAM_TICK, () => this.#tick());
  }

  #tick() {
    if (this.isStale) this.retire();
    if (this.#isClosed) return;
    this.#activeAt = Date.now();
    if (!this.#awaited) {
      this.#isTicking = false;
      return this.#setTimer(this.#idleTimeout, () => this.retire());
    }
    this.#scheduleTick();
    // Wait past the deadline for the node's result, which reports the stage that timed out.
    const overdue = performance.now() - ANSWER_TIMEOUT + STREAM_TICK;
    for (const call of this.#calls.values()) {
      if (call.resolve && call.deadline <= overdue) this.#cancel(call, deadlineError(call.isSent ? 'UNKNOWN' : 'NOT_EXECUTED'));
    }
    this.#checkLiveness();
  }

  #checkLiveness() {
    const { bytesReceived = 0, bufferedAmount = 0 } = this.#socket ?? {};
    // A large message in either direction delays the response to a ping.
    const isTransferring = bytesReceived > this.#counters.bytesReceived || bufferedAmount < this.#counters.bufferedAmount;
    this.#counters = { bytesReceived, bufferedAmount };
    this.#silentFor = isTransferring ? 0 : this.#silentFor + STREAM_TICK;
    if (this.#silentFor === STREAM_SILENT_AFTER) this.retire(true);
    if (this.#silentFor !== STREAM_PING_AFTER) return;
    this.#socket?.send(PING);
    this.#socket?.flush?.();
  }

  /**
   * Replaces the stream's timer. It does not keep a Node.js process alive.
   * @param {number} ms
   * @param {() => void} callback
   */
  #setTimer(ms, callback) {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(callback, ms);
    // In browsers, a timer is a number.
    Object(this.#timer).unref?.();
  }

  /**
   * Ends all calls, because no more results will arrive.
   * @param {string} why
   * @param {boolean} [areUnexecuted] the node has confirmed that none of them ran
   */
  #fail(why, areUnexecuted = false) {
    this.retire(true);
    const message = `no response from ${this.#url}: ${why}`;
    for (const call of this.#calls.values()) {
      this.#finish(call, areUnexecuted || !call.isSent ? 'resend' : new CallError({ message, outcome: 'UNKNOWN', code: 'unavailable' }));
    }
  }

  #close() {
    if (this.#isClosed) return;
    this.#isClosed = true;
    clearTimeout(this.#timer);
    const socket = this.#socket;
    this.#socket = undefined;
    if (socket) {
      socket.onmessage = socket.onerror = socket.onclose = null;
      socket.keepProcessAlive?.(false);
      socket.close(1_000);
    }
    this.#owner.closed();
  }
}

/**
 * Parses a text message. Unknown messages are ignored, whatever their format.
 * @param {string} text
 */
function parseText(text) {
  try {
    return JSON.parse(text) ?? {};
  } catch {
    return {};
  }
}
