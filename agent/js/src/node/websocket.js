// A minimal WebSocket client for Node.js, because the built-in one requires a flag in Node.js 20.
// Browsers never load this file.
import { createHash, randomBytes } from 'node:crypto';

import { CLOSE_TIMEOUT, MESSAGE_BYTES } from '../limits.js';
import { send } from './transport.js';
import { FrameReader, frame, Opcode } from './websocket_frames.js';

/** The GUID from RFC 6455 with which the server computes `Sec-WebSocket-Accept`. */
const ACCEPT = '258EAFA5-E914-47DA-95CA-C5AB0DC85B11';
const NO_CODE = 1_005;
const LOST = 1_006;

/** @typedef {{ code: number, reason: string }} Closed */

export class NodeWebSocket {
  readyState = 0;
  binaryType = 'arraybuffer';
  /** @type {(() => void) | null} */
  onopen = null;
  /** @type {((event: { data: ArrayBuffer | string }) => void) | null} */
  onmessage = null;
  /** @type {((event: { message: string }) => void) | null} */
  onerror = null;
  /** @type {((event: Closed) => void) | null} */
  onclose = null;
  #handshake = new AbortController();
  /** @type {import('node:stream').Duplex | undefined} */
  #socket;
  /** The code and reason of the peer's close frame, or `LOST` if there was none. @type {Closed} */
  #closed = { code: LOST, reason: '' };

  /**
   * @param {string} url
   * @param {string[]} protocols
   */
  constructor(url, protocols) {
    const key = randomBytes(16).toString('base64');
    const headers = {
      'sec-websocket-version': '13',
      'sec-websocket-key': key,
      'sec-websocket-protocol': protocols.join(', '),
    };
    const request = { method: 'GET', headers, upgrade: 'websocket', signal: this.#handshake.signal };
    send(url.replace(/^ws/, 'http'), request).then(({ status, headers: answer, body, socket }) => {
      if (this.readyState !== 0) return void (socket ?? body)?.destroy();
      if (!socket) return this.#fail(`the server responded with HTTP ${status}`);
      this.#socket = socket;
      const accepted = createHash('sha1').update(key + ACCEPT).digest('base64');
      if (answer['sec-websocket-accept'] !== accepted) return this.#fail('invalid WebSocket handshake response');
      if (!protocols.includes(String(answer['sec-websocket-protocol']))) return this.#fail('the server did not select a requested subprotocol');
      if (socket.destroyed) return this.#fail('the connection was lost during the handshake');
      this.#serve(socket);
    }).catch((error) => this.#fail(error?.message || error?.code || 'the request failed'));
  }

  get bufferedAmount() {
    return this.#socket?.writableLength ?? 0;
  }

  /** @param {Uint8Array} data */
  send(data) {
    if (this.readyState === 1) this.#socket?.write(frame(Opcode.BINARY, data));
  }

  /**
   * Starts the closing handshake after any pending data.
   * @param {number} [code]
   */
  close(code) {
    if (this.readyState === 0) return this.#fail('the connection was closed during the handshake');
    if (this.readyState > 1) return;
    this.readyState = 2;
    const said = Buffer.alloc(code ? 2 : 0);
    if (code) said.writeUInt16BE(code);
    this.#socket?.write(frame(Opcode.CLOSE, said));
    setTimeout(() => this.#socket?.destroy(), CLOSE_TIMEOUT).unref();
  }

  /** @param {import('node:stream').Duplex} socket */
  #serve(socket) {
    if ('setNoDelay' in socket) /** @type {import('node:net').Socket} */ (socket).setNoDelay(true);
    const reader = new FrameReader(MESSAGE_BYTES);
    socket.on('error', (error) => this.onerror?.(error));
    socket.on('close', () => this.#end());
    socket.on('end', () => socket.end());
    socket.on('data', (data) => {
      try {
        for (const { opcode, payload } of reader.read(data)) this.#take(socket, opcode, payload);
      } catch (error) {
        this.#fail(String(error));
      }
    });
    socket.resume();
    this.readyState = 1;
    this.onopen?.();
  }

  /**
   * @param {import('node:stream').Duplex} socket
   * @param {number} opcode
   * @param {Buffer} payload
   */
  #take(socket, opcode, payload) {
    if (opcode === Opcode.PING && this.bufferedAmount > MESSAGE_BYTES) this.#fail('the server sends pings but does not read');
    else if (opcode === Opcode.PING) socket.write(frame(Opcode.PONG, payload));
    else if (opcode === Opcode.BINARY) this.onmessage?.({ data: new Uint8Array(payload).buffer });
    else if (opcode === Opcode.TEXT) this.onmessage?.({ data: payload.toString() });
    else if (opcode === Opcode.CLOSE) {
      this.#closed = { code: payload.length > 1 ? payload.readUInt16BE() : NO_CODE, reason: payload.subarray(2).toString() };
      if (this.readyState === 1) socket.write(frame(Opcode.CLOSE, payload.subarray(0, 2)));
      this.readyState = 2;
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
