// Reads a streamed reply part by part, as "Writing a reader" in docs/reference/streams.md describes.
//
// Each request is one attempt through the next node. The device keeps a part until the following
// read acknowledges it, so any request can be repeated after a failure.
/** @import { Answer } from '../../index.js' */
/** @import { CallFields } from '../wire/invoke.js' */
/** @import { Limits, Nodes } from './nodes.js' */
import { CALL, pause } from '../backoff.js';
import {
  ATTEMPTS, CLOSE_TIMEOUT, REPLY_FIRST_BYTES, REPLY_IDLE, REPLY_KEEP_INTERVAL, REPLY_MIN_PART_BYTES, REPLY_PART_BYTES, REPLY_PART_TIME,
  REPLY_REQUEST_TIMEOUT, REPLY_SLOW_READ_TIMEOUT,
} from '../limits.js';
import { parseMore, STREAM_KEY } from '../stream_control.js';
import { EMPTY } from '../wire/codec.js';
import { onAbort, sleep } from './abort.js';
import { CallError, cancelledError, withOutcome } from './call_error.js';

/** The reasons after which repeating a request cannot succeed. */
const FINAL = ['DEVICE_ERROR', 'REJECTED', 'DEVICE_DISABLED', 'ACTION_UNKNOWN', 'PERMISSION_DENIED', 'UNAUTHENTICATED', 'INVALID_ARGUMENT'];

export class ReplyReader {
  /** True once the last part has arrived. */
  isComplete = false;
  /** Why the stream was cut or cancelled. @type {CallError | undefined} */
  failure;
  #nodes;
  #call;
  #onClosed;
  /** Ends the request in flight when the reader is closed. */
  #abort = new AbortController();
  #unsubscribe = () => {};
  /** The stream's id, while the device may have the stream. @type {string | undefined} */
  #id;
  #received = 0;
  #partBytes = REPLY_FIRST_BYTES;
  /** The number of failed requests since the device's last reply, and when the first was sent. */
  #failures = 0;
  #failingSince = 0;
  /** The latest time at which the device is known to have been connected. */
  #aliveAt = 0;
  /** True if a reply was late during the current read, although the device is connected. */
  #isCongested = false;
  /** The timer of the next `keep`. Unset while reading, unless the part is late. @type {ReturnType<typeof setTimeout> | undefined} */
  #keepTimer;
  /** @type {Promise<void> | undefined} */
  #closing;

  /**
   * @param {Nodes} nodes
   * @param {CallFields} call
   * @param {() => void} onClosed
   */
  constructor(nodes, call, onClosed) {
    this.#nodes = nodes;
    this.#call = { ...call, isRaw: true };
    this.#onClosed = onClosed;
  }

  /**
   * Makes the opening call, and returns its reply, whose value is the first piece.
   * @param {Limits} limits
   * @returns {Promise<Answer<Uint8Array>>}
   */
  async open({ timeout, signal }) {
    this.#unsubscribe = onAbort(signal, () => void this.cancel(signal?.reason));
    const head = await this.#nodes.call(this.#withControl('open'), { timeout, signal: this.#abort.signal }).catch((error) => {
      void this.close();
      throw error;
    });
    const status = head.metadata[STREAM_KEY] ?? '';
    this.#id = parseMore(status);
    delete head.metadata[STREAM_KEY];
    const { deviceId, requestId, index } = head;
    // `minIndex` keeps a node that lags behind from refusing a request for a device or action that
    // the opening call has already found.
    const routing = { deviceId, requestId, minIndex: index, labels: undefined, connectWait: undefined };
    this.#call = { ...this.#call, ...routing, payload: EMPTY, contentType: '', acceptGzip: false };
    // An older device may echo the call's metadata, so other values do not indicate a stream.
    this.isComplete = !status.startsWith('more');
    if (this.isComplete) void this.close();
    else if (!this.#id) this.#lose(`the opening reply has the malformed status ${JSON.stringify(status)}`);
    else this.#scheduleKeep(REPLY_KEEP_INTERVAL);
    return head;
  }

  /**
   * Returns the next part, which may be empty, or throws if the stream was cut.
   * @returns {Promise<Uint8Array>}
   */
  async read() {
    clearTimeout(this.#keepTimer);
    this.#keepTimer = undefined;
    this.#isCongested = false;
    while (!this.failure) {
      const sentAt = performance.now();
      // The device would give the stream up while a slow part is in transit.
      if (this.#isCongested && !this.#keepTimer) this.#scheduleKeep(REPLY_KEEP_INTERVAL);
      const timeout = this.#isCongested ? REPLY_SLOW_READ_TIMEOUT : REPLY_REQUEST_TIMEOUT;
      const reply = await this.#request(`read ${this.#id} ${this.#received} ${this.#received} ${this.#partBytes}`, ['data', 'last', 'wait'], timeout);
      if (!reply) await sleep(pause(CALL, this.#failures - 1), this.#abort.signal);
      if (!reply || reply.status === 'wait') continue;
      this.#received += 1;
      this.#adjustPartSize(reply.payload.length, performance.now() - sentAt);
      this.isComplete = reply.status === 'last';
      if (this.isComplete) void this.close();
      else this.#scheduleKeep(REPLY_KEEP_INTERVAL);
      return reply.payload;
    }
    throw this.failure;
  }

  /** Closes the stream, so that reading it fails. @param {unknown} [reason] */
  cancel(reason) {
    this.#abort.abort(reason);
    this.failure ??= withOutcome(cancelledError(this.#abort.signal, true), 'EXECUTED');
    return this.close();
  }

  /** Resolves once the device has closed the stream, or after a short timeout. Never rejects. */
  close() {
    return (this.#closing ??= this.#close());
  }

  async #close() {
    clearTimeout(this.#keepTimer);
    this.#abort.abort();
    const deadline = performance.now() + CLOSE_TIMEOUT;
    // If no attempt succeeds, the device closes the stream after `REPLY_IDLE`.
    for (let attempt = 0; this.#id && attempt < ATTEMPTS && performance.now() < deadline; attempt += 1) {
      const result = await this.#nodes.callOnce(this.#withControl(`close ${this.#id}`), deadline);
      if (!(result instanceof CallError) || FINAL.includes(result.reason)) break;
      await sleep(pause(CALL, attempt));
    }
    this.#unsubscribe();
    this.#onClosed();
  }

  /**
   * Sends one request. Returns `undefined` if it failed, and sets `failure` if that is final.
   * @param {string} control
   * @param {string[]} expected the valid statuses of the reply
   * @param {number} [timeout]
   * @returns {Promise<{ status: string, payload: Uint8Array } | undefined>}
   */
  async #request(control, expected, timeout = REPLY_REQUEST_TIMEOUT) {
    const sentAt = performance.now();
    const result = await this.#nodes.callOnce(this.#withControl(control), sentAt + timeout, this.#abort.signal);
    if (this.#closing) return undefined;
    if (result instanceof CallError) return this.#failed(result, sentAt);
    this.#failures = 0;
    this.#aliveAt = performance.now();
    const status = result.metadata[STREAM_KEY];
    if (expected.includes(status)) return { status, payload: result.value };
    if (status !== 'gone') return this.#lose(`the reply to a stream request has the unexpected status ${JSON.stringify(status ?? '')}`);
    this.#id = undefined;
    return this.#lose('the device has closed the stream, because it stopped, restarted or received no request in time');
  }

  /**
   * @param {CallError} error
   * @param {number} sentAt
   */
  #failed(error, sentAt) {
    if (!this.#failures++) this.#failingSince = sentAt;
    // Only errors from a node have a `code`. A token function that has failed may recover.
    if (error.code && FINAL.includes(error.reason)) return this.#cut(withOutcome(error, 'EXECUTED'));
    // A node accepts a request only while bytes from the device keep arriving.
    if (error.reason === 'DEADLINE' && (error.stage === 'write' || error.stage === 'device')) {
      this.#aliveAt = Math.max(this.#aliveAt, sentAt);
      this.#isCongested = true;
      return undefined;
    }
    if (performance.now() - Math.max(this.#failingSince, this.#aliveAt) < REPLY_IDLE) return undefined;
    return this.#lose(`the device has been unreachable for ${REPLY_IDLE / 1_000} s`, error);
  }

  /**
   * @param {string} message
   * @param {CallError} [cause]
   */
  #lose(message, cause) {
    return this.#cut(new CallError({ message, reason: 'DEVICE_LOST', outcome: 'EXECUTED', deviceId: this.#call.deviceId, cause }));
  }

  /** @param {CallError} error */
  #cut(error) {
    this.failure = error;
    void this.close();
    return undefined;
  }

  /** Keeps the stream open while it is not read. @param {number} delay */
  #scheduleKeep(delay) {
    if (this.#closing) return;
    clearTimeout(this.#keepTimer);
    const timer = setTimeout(async () => {
      const reply = await this.#request(`keep ${this.#id}`, ['done']);
      if (this.#keepTimer === timer) this.#scheduleKeep(reply ? REPLY_KEEP_INTERVAL : pause(CALL, this.#failures));
    }, delay);
    timer.unref?.();
    this.#keepTimer = timer;
  }

  /**
   * Sizes parts so that one takes about `REPLY_PART_TIME`, and does not time out on a slow network.
   * @param {number} bytes the size of the latest part
   * @param {number} duration
   */
  #adjustPartSize(bytes, duration) {
    // A much smaller part was limited by the handler, not by the network.
    if (bytes <= this.#partBytes / 2) return;
    const fitting = Math.ceil((bytes * REPLY_PART_TIME) / duration);
    this.#partBytes = Math.max(Math.min(fitting, 2 * this.#partBytes, REPLY_PART_BYTES), REPLY_MIN_PART_BYTES);
  }

  /** @param {string} control */
  #withControl(control) {
    return { ...this.#call, metadata: { ...this.#call.metadata, [STREAM_KEY]: control } };
  }
}
