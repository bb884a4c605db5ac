// One WebSocket connection to a node: sends and receives frames, and enforces the handshake and
// heartbeat timeouts.
/** @import { Socket } from '../platform.js' */
/** @import { DownFrame, UpFrame } from '../wire/frames.js' */
/** @import { PendingCall } from './calls.js' */
/** @import { StreamRequest } from './reply_streams.js' */
import { bytesOf } from '../bytes.js';
import { describe } from '../errors.js';
import {
  ALIVE_INTERVAL, ATTACH_TIMEOUT, CHUNK_BYTES, CLOSE_TIMEOUT, DURATION_MAX, EVENT_AHEAD_BYTES, HEARTBEAT_INTERVAL, HEARTBEAT_RECHECK,
  MESSAGE_BYTES, PAYLOAD_BYTES, FAST_HANDLER, QUEUED_FRAMES, RESUME_WINDOW, RETIRE_GRACE, SEND_AGAIN, SEND_AHEAD_BYTES, SILENT_INTERVALS,
  WELCOME_TIMEOUT, WINDOW_BYTES,
} from '../limits.js';
import { subprotocols } from '../token.js';
import { VERSION } from '../version.js';
import { millis, toDuration } from '../wire/duration.js';
import { decodeFrame, encodeFrame } from '../wire/frame_codec.js';
import { Acks } from './acks.js';
import { usualCauses } from './causes.js';
import { Pacer, SHORT_QUEUE } from './pacer.js';
import { ResultQueue, SLOT } from './result_queue.js';

const PROTOCOL = 'rollcall.device.v1';
/**
 * The WebSocket close code used to keep the session resumable. Any code but 1000 and 1001 would do.
 */
const TO_BE_RESUMED = 4_000;

/**
 * Why a connection ended: a message, the node's close code and requested delay, whether the
 * heartbeat or the dial timed out, and whether the device must stop regardless of the code.
 * @typedef {{ message: string, code?: number, wait?: number, isSilent?: boolean, isSlow?: boolean, isFinal?: boolean }} Fault
 */

/**
 * The callbacks through which a connection reports frames and its end.
 * @typedef {object} Owner
 * @property {(connection: Connection, frame: Partial<DownFrame>) => void} take
 * @property {(connection: Connection, fault: Fault) => void} lost
 */

export class Connection {
  /**
   * The in-flight calls that arrived on this connection, by tag.
   * @type {Map<number, PendingCall>}
   */
  calls = new Map();
  /** The in-flight requests about streamed replies, by tag. @type {Map<number, StreamRequest>} */
  streamRequests = new Map();
  queue = new ResultQueue();
  node = '';
  maxPayload = PAYLOAD_BYTES;
  acks = new Acks(() => this.#requestAck());
  heartbeat = HEARTBEAT_INTERVAL;
  resumeWindow = RESUME_WINDOW;
  /** How long the socket took to open. */
  dialDuration = 0;
  /** When the device attached, or 0 if it has not. */
  attachedAt = 0;
  /** True if the node accepts results of calls from earlier connections. */
  takesReplays = false;
  /** True once the node has ended the session, usually because the device moved to a newer connection. */
  isSuperseded = false;
  /**
   * The variable parts of the profile that was last sent in an `Attach` or `Update`.
   * @type {{ actionsVersion: number, labels: Readonly<Record<string, string>> }}
   */
  sentProfile = { actionsVersion: 0, labels: {} };
  /** The number of the `Update` that the node has not confirmed yet, or 0. */
  pendingUpdate = 0;

  #owner;
  /** @type {Socket | undefined} */
  #socket;
  #pacer = new Pacer(SHORT_QUEUE, () => performance.now());
  #isWelcomed = false;
  #lastReceivedAt = 0;
  /** When the latest unsolicited `Pong` was sent. */
  #livenessSentAt = -Infinity;
  /** True if an unsolicited `Pong` has already been sent for the current batch of calls. */
  #isLivenessSent = false;
  #isHeartbeatOverdue = false;
  #isClosed = false;
  #isAttaching = false;
  /** True once the node has closed the session, and would discard its results. */
  #hasSessionEnded = false;
  #isEnding = false;
  /** The deadline of the current step. @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;
  /** The heartbeat timer. @type {ReturnType<typeof setTimeout> | undefined} */
  #watching;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #pumping;

  /**
   * @param {string} url
   * @param {Owner} owner
   */
  constructor(url, owner) {
    this.url = url;
    this.#owner = owner;
  }

  /**
   * Opens the WebSocket and sends `Hello`.
   * @param {import('../../index.js').WebSocketConstructor} Socket
   * @param {string | undefined} token
   * @param {number} timeout
   * @param {number} [heartbeat] the heartbeat interval to request
   */
  open(Socket, token, timeout, heartbeat) {
    // The connection may have been dropped while the token was being fetched.
    if (this.#isClosed) return;
    const unreachable = (why = '') => `cannot connect to ${this.url}${why && `: ${why}`}${usualCauses(this.url)}`;
    let isOpen = false;
    /** @type {Socket} */
    let socket;
    try {
      socket = new Socket(this.url, subprotocols(PROTOCOL, token));
    } catch (error) {
      return this.drop({ message: unreachable(describe(error)) });
    }
    this.#socket = socket;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.drop({ message: unreachable(socket.step ? `${socket.step} timed out` : 'timed out'), isSlow: true }), timeout);
    socket.binaryType = 'arraybuffer';
    const dialledAt = performance.now();
    socket.onopen = () => {
      this.dialDuration = performance.now() - dialledAt;
      isOpen = true;
      this.expect(WELCOME_TIMEOUT, "timed out waiting for the node's Welcome frame");
      const heartbeatInterval = heartbeat ? toDuration(heartbeat) : undefined;
      this.send({ hello: { protocolMin: 1, protocolMax: 1, agent: `rollcall-js/${VERSION}`, credit: true, windowBytes: WINDOW_BYTES, heartbeatInterval, streams: true, resends: true, acks: true } });
    };
    socket.ondrain = () => this.#pump();
    socket.onpartial = (since) => this.#receiving(since);
    socket.onmessage = ({ data }) => this.#receive(data);
    socket.onerror = (event) => {
      // Chromium sends no close event if the Content-Security-Policy forbids the connection.
      if (!isOpen) this.drop({ message: unreachable('message' in event ? String(event.message) : '') });
    };
    socket.onclose = ({ code, reason }) => {
      this.drop({ message: isOpen ? `${this.url} closed the connection: ${reason || `code ${code}`}` : unreachable() });
    };
  }

  /** True once the device has obtained a token and dialled. */
  get wasDialled() {
    return !!this.#socket;
  }

  /** True if the handshake response reported a revoked key. Browsers hide that response. */
  get isKeyRevoked() {
    return this.#socket?.responseHeaders?.['rollcall-key-revoked'] === 'true';
  }

  /** Sends a small frame. @param {UpFrame} frame */
  send(frame) {
    this.queue.push(frame);
    this.#pump();
  }

  /** Sends a control frame ahead of all queued frames. @param {UpFrame} frame */
  sendFirst(frame) {
    this.queue.pushControl(frame);
    this.#pump();
  }

  get isClosed() {
    return this.#isClosed;
  }

  /** False if the send buffer is full. */
  get hasRoomForEvents() {
    return this.#socket?.readyState === 1 && this.#socket.bufferedAmount < EVENT_AHEAD_BYTES;
  }

  /**
   * Writes an event directly to the socket.
   * @param {import('../wire/frames.js').Event} event
   */
  emit(event) {
    // The program may exit or block as soon as `emit()` resolves.
    if (this.#socket?.readyState === 1 && this.#write(this.#socket, { slot: SLOT, event })) this.flush();
  }

  /**
   * Sends an unsolicited `Pong` as a liveness signal before a handler starts, because the device
   * cannot respond to a ping while the handler blocks the event loop. One `Pong` is sent per batch
   * of calls, or one per second if the handlers are known to be fast.
   * @param {boolean} isFast the handler is known to return quickly
   * @param {number} now
   */
  signalLiveness(isFast, now) {
    const age = now - this.#livenessSentAt;
    if (isFast ? age < ALIVE_INTERVAL : this.#isLivenessSent && age < FAST_HANDLER) return;
    this.#livenessSentAt = now;
    this.#isLivenessSent = true;
    queueMicrotask(() => (this.#isLivenessSent = false));
    this.probe();
  }

  /**
   * Writes an unsolicited `Pong` immediately. If the network route is gone, the write makes the
   * connection fail.
   */
  probe() {
    if (this.#socket?.readyState !== 1 || !this.attachedAt) return;
    this.#write(this.#socket, { pong: {} });
    this.flush();
  }

  /** Writes the frames that the socket is batching. */
  flush() {
    this.#socket?.flush?.();
  }

  /**
   * Sends a result, in chunks if it is large.
   * @param {import('./result_queue.js').WholeResult} result
   * @param {() => void} [done] a callback that runs once the last chunk is passed to the socket
   */
  reply(result, done) {
    this.queue.pushResult(result, done);
    this.#pump();
  }

  /**
   * Adds credit that the node has granted for a chunked result.
   * @param {number} tag
   * @param {number} bytes
   */
  addCredit(tag, bytes) {
    this.queue.addCredit(tag, bytes);
    this.#pump();
  }

  /** Stops sending a large result, if one is queued. @param {number} tag */
  cancelResult(tag) {
    this.queue.cancel(tag);
    this.#pump();
  }

  /**
   * Applies the node's settings and starts the heartbeat timer.
   * @param {NonNullable<DownFrame['welcome']>} welcome
   */
  welcome(welcome) {
    this.#isWelcomed = true;
    this.node = welcome.node;
    this.maxPayload = welcome.maxPayloadBytes || this.maxPayload;
    this.heartbeat = millis(welcome.heartbeatInterval) || this.heartbeat;
    this.resumeWindow = millis(welcome.resumeWindow) ?? this.resumeWindow;
    this.queue.setChunkBytes(Math.min(welcome.chunkBytes || CHUNK_BYTES, MESSAGE_BYTES / 2));
    this.#watch();
  }

  /** Sends `Attach` and starts its timeout. @param {NonNullable<UpFrame['attach']>} attach */
  attach(attach) {
    this.#isAttaching = true;
    this.expect(ATTACH_TIMEOUT, 'the node did not answer Attach');
    this.send({ slot: SLOT, attach });
  }

  /** Records that the node has refused the `Attach`. The device may send another one. */
  refused() {
    this.#isAttaching = false;
    clearTimeout(this.#timer);
  }

  /** Records that the node has closed the session, and discards the frames queued for it. */
  endSession() {
    this.#hasSessionEnded = true;
    this.isSuperseded = true;
    this.queue = new ResultQueue();
  }

  /** Records the attach. @param {boolean} takesReplays */
  attached(takesReplays) {
    this.#isAttaching = false;
    this.attachedAt = performance.now();
    this.takesReplays = takesReplays;
    clearTimeout(this.#timer);
  }

  /**
   * Gives this connection `RETIRE_GRACE` to deliver its results after the device has attached on a
   * newer connection. The limit is lifted if the node confirms the move.
   */
  retire() {
    if (!this.isSuperseded) this.expect(RETIRE_GRACE, 'the device has moved');
    this.endIfIdle();
  }

  /**
   * Records that the node has confirmed the switch to a newer connection, and will send no more
   * calls.
   */
  superseded() {
    clearTimeout(this.#timer);
    this.isSuperseded = true;
    this.endIfIdle();
  }

  /** Removes a finished call or stream request. @param {number} tag */
  release(tag) {
    if (!this.calls.delete(tag)) this.streamRequests.delete(tag);
    this.endIfIdle();
  }

  /** Closes a superseded connection once its node has received the last result. */
  endIfIdle() {
    if (this.isSuperseded && !this.calls.size && !this.streamRequests.size && this.confirmClose()) this.end();
  }

  /** Returns true if closing the connection, which has no calls, would lose nothing. Otherwise requests the proof. */
  confirmClose() {
    if (!this.#isWelcomed || this.#isClosed || this.#hasSessionEnded || this.#isEnding) return true;
    // Calls may follow `Attached`, so the last request has to come after that.
    return !this.#isAttaching && this.acks.confirmClose();
  }

  /** Asks the node to send the device no more calls. */
  announceStop() {
    if (this.attachedAt && !this.isSuperseded) this.send({ slot: SLOT, stopping: {} });
  }

  #requestAck() {
    this.queue.requestAck();
    this.#pump();
  }

  /** Flushes the queued frames, detaches if attached, and closes the socket. */
  end() {
    // A socket that is still connecting has nothing to flush.
    if (!this.#socket?.readyState) return this.drop({ message: 'the device is stopping' });
    if (this.#isClosed) return;
    if (this.attachedAt && !this.isSuperseded) this.queue.push({ slot: SLOT, detach: { reason: 'the device is stopping' } });
    this.#pump(Infinity);
    this.#isEnding = true;
    clearTimeout(this.#watching);
    this.expect(CLOSE_TIMEOUT, 'timed out closing the connection');
    this.#useSocket(() => {
      this.#socket?.close(1_000);
      this.#socket?.destroyAfter?.(CLOSE_TIMEOUT);
    });
  }

  /** Closes the connection immediately, leaving the session resumable. @param {Fault} fault */
  drop(fault) {
    if (this.#isClosed) return;
    this.#isClosed = true;
    clearTimeout(this.#timer);
    clearTimeout(this.#watching);
    clearTimeout(this.#pumping);
    const socket = this.#socket;
    if (socket) {
      socket.onopen = socket.onmessage = socket.onclose = null;
      this.#useSocket(() => socket.close(TO_BE_RESUMED));
    }
    this.#owner.lost(this, fault);
  }

  /** Drops the connection if a heartbeat is overdue, which suggests that its network is gone. */
  dropIfLate() {
    const isLate = performance.now() - this.#lastReceivedAt > this.heartbeat * 1.25;
    if (this.attachedAt && isLate) this.drop({ message: 'a heartbeat is overdue after the page resumed or the network changed', isSilent: true });
  }

  /**
   * Calls a method of the socket, which may be a user's class, and drops the connection if it
   * throws. Returns false in that case.
   * @param {() => void} use
   */
  #useSocket(use) {
    try {
      use();
      return true;
    } catch (error) {
      // Deferred, because the caller may be in the middle of updating a call.
      queueMicrotask(() => this.drop({ message: `the WebSocket to ${this.url} failed: ${describe(error)}` }));
      return false;
    }
  }

  /**
   * Passes a frame to the socket. Returns false if that fails.
   * @param {Socket} socket
   * @param {UpFrame} frame
   */
  #write(socket, frame) {
    const bytes = encodeFrame(frame);
    // The encoder reuses its buffer, and only the package's own socket is known to copy the bytes.
    return this.#useSocket(() => socket.send(socket.flush ? bytes : bytes.slice()));
  }

  /**
   * Shows that the device is alive while a large frame arrives slowly, ahead of the node's ping.
   * @param {number} since when the frame began to arrive
   */
  #receiving(since) {
    this.#lastReceivedAt = performance.now();
    this.#isHeartbeatOverdue = false;
    if (this.#lastReceivedAt - Math.max(since, this.#livenessSentAt) < ALIVE_INTERVAL) return;
    this.#livenessSentAt = this.#lastReceivedAt;
    this.probe();
  }

  /** @param {ArrayBuffer | Uint8Array | string} data */
  #receive(data) {
    // A closing connection cannot carry responses.
    if (this.#isEnding) return;
    this.#lastReceivedAt = performance.now();
    this.#isHeartbeatOverdue = false;
    if (this.queue.length > QUEUED_FRAMES) return this.drop({ message: `${this.url} keeps sending but does not read` });
    try {
      if (typeof data === 'string') throw new Error('unexpected text message');
      if (data.byteLength > MESSAGE_BYTES) throw new Error(`a message of ${data.byteLength} bytes is too large`);
      const frame = decodeFrame(bytesOf(data));
      if (frame.chunk) this.#pacer.callChunkReceived();
      if (!(frame.ack && this.#pacer.acknowledge(frame.ack.clockMillis))) this.#owner.take(this, frame);
      if (frame.ack && !this.#pumping) this.#pump();
    } catch (error) {
      this.drop({ message: `${this.url} violated the protocol: ${error instanceof Error ? error.message : error}` });
    }
  }

  /**
   * Writes queued frames to the socket until it has buffered `ahead` bytes.
   * @param {number} [ahead]
   */
  #pump(ahead = globalThis.document?.hidden ? Infinity : SEND_AHEAD_BYTES) {
    // Browsers throttle timers in hidden pages, so a hidden page writes all frames immediately
    // instead of polling the socket.
    clearTimeout(this.#pumping);
    this.#pumping = undefined;
    const socket = this.#socket;
    while (socket?.readyState === 1) {
      if (socket.bufferedAmount >= ahead) {
        this.#pumping = setTimeout(() => this.#pump(), SEND_AGAIN);
        return;
      }
      const next = this.#pacer.pop(this.queue, ahead === Infinity);
      if (!next) return;
      if (!this.#write(socket, next.frame)) return;
      next.done?.();
    }
  }

  /**
   * Drops the connection with `message` after `ms`, unless the timer is replaced first.
   * @param {number} ms
   * @param {string} message
   */
  expect(ms, message) {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.drop({ message }), ms);
  }

  /** Drops the connection after two heartbeat intervals without a frame. */
  #watch() {
    clearTimeout(this.#watching);
    const left = this.#lastReceivedAt + SILENT_INTERVALS * this.heartbeat - performance.now();
    if (left <= 0 && this.#isHeartbeatOverdue) return this.drop({ message: 'heartbeat timeout: no frame received for two heartbeat intervals', isSilent: true });
    // If the event loop was suspended, frames may be waiting to be read. Check once more before
    // dropping the connection.
    this.#isHeartbeatOverdue = left <= 0;
    this.#watching = setTimeout(() => this.#watch(), left > 0 ? Math.min(left, DURATION_MAX) : HEARTBEAT_RECHECK);
  }
}
