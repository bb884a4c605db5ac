// A minimal WebSocket client for Node.js, because the built-in one requires a flag in Node.js 20.
// Browsers never load this file.
//
// It differs from the standard class to save system calls and copies. Messages that are sent while
// incoming data is being handled, or in one tick, share one write. A binary message is delivered as
// a `Uint8Array` that is valid only until `onmessage` returns. `Socket` in ../platform.d.ts
// describes the additional members.
import { createHash, randomBytes } from 'node:crypto';
import { Socket } from 'node:net';

import { CLOSE_TIMEOUT, MESSAGE_BYTES, WRITE_BYTES } from '../limits.js';
import { send } from './transport.js';
import { FrameReader, FrameWriter, Opcode } from './websocket_frames.js';

/** The GUID from RFC 6455 with which the server computes `Sec-WebSocket-Accept`. */
const ACCEPT = '258EAFA5-E914-47DA-95CA-C5AB0DC85B11';
const NO_CODE = 1_005;
const LOST = 1_006;

/** @typedef {{ code: number, reason: string }} Closed */

export class NodeWebSocket {
  readyState = 0;
  binaryType = 'arraybuffer';
  bytesReceived = 0;
  incompleteSince = Infinity;
  step = '';
  /** @type {Record<string, unknown> | undefined} */
  responseHeaders;
  /** @type {(() => void) | null} */
  onopen = null;
  /** @type {((event: { data: Uint8Array | string }) => void) | null} */
  onmessage = null;
  /** @type {((event: { message: string }) => void) | null} */
  onerror = null;
  /** @type {((event: Closed) => void) | null} */
  onclose = null;
  /** @type {(() => void) | null} */
  ondrain = null;
  /** @type {((since: number) => void) | null} */
  onpartial = null;
  #handshake = new AbortController();
  /** @type {import('node:stream').Duplex | undefined} */
  #socket;
  #frames = new FrameWriter();
  #isFlushDue = false;
  /** @type {NodeJS.Timeout | undefined} */
  #closeTimer;
  /** The code and reason of the peer's close frame, or `LOST` if there was none. @type {Closed} */
  #closed = { code: LOST, reason: '' };

  /**
   * @param {string} url
   * @param {string[]} protocols
   * @param {{ headers?: Record<string, string>, maxBytes?: number, replacesFetch?: boolean }} [options]
   */
  constructor(url, protocols, { headers: extra, maxBytes = MESSAGE_BYTES, replacesFetch } = {}) {
    const key = randomBytes(16).toString('base64');
    const headers = {
      ...extra,
      'sec-websocket-version': '13',
      'sec-websocket-key': key,
      'sec-websocket-protocol': protocols.join(', '),
    };
    const onStep = (/** @type {string} */ step) => void (this.step = step);
    const request = { method: 'GET', headers, upgrade: 'websocket', signal: this.#handshake.signal, replacesFetch, onStep };
    send(url.replace(/^ws/, 'http'), request).then(({ status, headers: answer, body, socket }) => {
      if (this.readyState !== 0) return void (socket ?? body)?.destroy();
      if (!socket) return this.#fail(`the server responded with HTTP ${status}`);
      this.#socket = socket;
      this.responseHeaders = answer;
      const accepted = createHash('sha1').update(key + ACCEPT).digest('base64');
      if (answer['sec-websocket-accept'] !== accepted) return this.#fail('invalid WebSocket handshake response');
      if (!protocols.includes(String(answer['sec-websocket-protocol']))) return this.#fail('the server did not select a requested subprotocol');
      if (socket.destroyed) return this.#fail('the connection was lost during the handshake');
      this.#serve(socket, maxBytes);
    }).catch((error) => this.#fail(error?.message || error?.code || 'the request failed'));
  }

  get bufferedAmount() {
    return this.#frames.length + (this.#socket?.writableLength ?? 0);
  }

  /** Sends a message. `data` is copied before this returns. @param {Uint8Array | string} data */
  send(data) {
    if (this.readyState !== 1) return;
    if (typeof data === 'string') this.#push(Opcode.TEXT, Buffer.from(data));
    else this.#push(Opcode.BINARY, data);
  }

  flush() {
    if (this.#frames.length) this.#socket?.write(this.#frames.take());
  }

  /** @param {boolean} isKept */
  keepProcessAlive(isKept) {
    if (!(this.#socket instanceof Socket)) return;
    if (isKept) this.#socket.ref();
    else this.#socket.unref();
  }

  /**
   * Starts the closing handshake after any pending data.
   * @param {number} [code]
   */
  close(code) {
    if (this.readyState === 0) return this.#fail('the connection was closed during the handshake');
    if (this.readyState > 1) return;
    this.readyState = 2;
    this.#push(Opcode.CLOSE, code ? Uint8Array.of(code >> 8, code & 255) : new Uint8Array());
    this.flush();
    this.destroyAfter(CLOSE_TIMEOUT);
  }

  /** @param {number} ms */
  destroyAfter(ms) {
    clearTimeout(this.#closeTimer);
    if (this.readyState === 2) this.#closeTimer = setTimeout(() => this.#socket?.destroy(), ms).unref();
  }

  /**
   * @param {number} opcode
   * @param {Uint8Array} payload
   */
  #push(opcode, payload) {
    // Other kinds of streams may hold on to a buffer after they have reported it as written.
    if (this.#socket instanceof Socket && !this.#socket.writableLength) this.#frames.recycle();
    this.#frames.push(opcode, payload);
    if (this.#frames.length >= WRITE_BYTES) return this.flush();
    if (!this.#isFlushDue) process.nextTick(this.#flushDue);
    this.#isFlushDue = true;
  }

  #flushDue = () => {
    this.#isFlushDue = false;
    this.flush();
  };

  /**
   * @param {import('node:stream').Duplex} socket
   * @param {number} maxBytes
   */
  #serve(socket, maxBytes) {
    // The device and call stream protocols detect dead connections themselves, and TCP keepalive
    // would wake the radio of a device that has requested a long heartbeat interval.
    if (socket instanceof Socket) socket.setNoDelay(true).setKeepAlive(false);
    const reader = new FrameReader(maxBytes, (opcode, payload) => this.#take(socket, opcode, payload));
    socket.on('error', (error) => this.onerror?.(error));
    socket.on('close', () => this.#end());
    socket.on('end', () => {
      this.flush();
      this.readyState = Math.max(this.readyState, 2);
      socket.end();
    });
    socket.on('drain', () => this.ondrain?.());
    socket.on('data', (data) => {
      this.bytesReceived += data.length;
      this.#isFlushDue = true;
      try {
        reader.read(data);
      } catch (error) {
        this.#fail(String(error));
      }
      if (!reader.isMidMessage) this.incompleteSince = Infinity;
      else if (this.incompleteSince === Infinity) this.incompleteSince = performance.now();
      else this.onpartial?.(this.incompleteSince);
      this.#flushDue();
    });
    socket.resume();
    this.readyState = 1;
    this.onopen?.();
  }

  /**
   * @param {import('node:stream').Duplex} socket
   * @param {number} opcode
   * @param {Uint8Array} payload
   */
  #take(socket, opcode, payload) {
    // Control frames can arrive between the fragments of a message.
    if (opcode < Opcode.CLOSE) this.incompleteSince = Infinity;
    if (opcode === Opcode.BINARY) this.onmessage?.({ data: payload });
    else if (opcode === Opcode.TEXT) this.onmessage?.({ data: Buffer.from(payload).toString() });
    else if (opcode === Opcode.PING && this.bufferedAmount > MESSAGE_BYTES) this.#fail('the server sends pings but does not read');
    else if (opcode === Opcode.PING && this.readyState === 1) this.#push(Opcode.PONG, payload);
    else if (opcode === Opcode.CLOSE) {
      const body = Buffer.from(payload);
      this.#closed = { code: body.length > 1 ? body.readUInt16BE() : NO_CODE, reason: body.subarray(2).toString() };
      if (this.readyState === 1) this.#push(Opcode.CLOSE, body.subarray(0, 2));
      this.flush();
      this.readyState = Math.max(this.readyState, 2);
      socket.end();
    }
  }

  /** @param {string} message */
  #fail(message) {
    if (this.readyState === 3) return;
    this.readyState = 3;
    this.#handshake.abort();
    this.#socket?.destroy();
    queueMicrotask(() => {
      this.onerror?.({ message });
      this.onclose?.(this.#closed);
    });
  }

  #end() {
    if (this.readyState === 3) return;
    this.readyState = 3;
    this.onclose?.(this.#closed);
  }
}
