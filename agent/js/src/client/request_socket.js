// A WebSocket that carries HTTP requests, one at a time; see docs/reference/http-grpc.md.
/** @import { ClientPlatform, Gunzip, Socket } from '../platform.js' */
import { readAll } from '../bytes.js';
import { FIRST_STREAM_IDLE, REPLY_BYTES, REQUEST_HANDSHAKE_TIMEOUT, REQUEST_PART_BYTES } from '../limits.js';
import { onAbort } from './abort.js';

const PROTOCOL = 'rollcall.requests.v1';

export class RequestSocket {
  /** @type {'opening' | 'idle' | 'busy' | 'closed'} */
  state = 'opening';
  hasOpened = false;

  /** @type {Socket | undefined} */
  #socket;
  /** @type {Gunzip | undefined} */
  #gunzip;
  #onChange;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;
  /** On the `Date.now()` clock, which keeps running while a page is frozen. */
  #idleSince = 0;
  /** Fails the current request. @type {(error: Error) => void} */
  #fail = () => {};

  /**
   * @param {string} token
   * @param {() => void} onChange called when the socket has become idle or has closed
   */
  constructor(token, onChange) {
    this.token = token;
    this.#onChange = onChange;
  }

  /**
   * @param {string} url the node's base URL
   * @param {ClientPlatform} platform
   */
  open(url, platform) {
    this.#gunzip = platform.gunzip;
    try {
      this.#socket = platform.openSocket?.(`${url.replace(/^http/, 'ws')}/v1/requests`, PROTOCOL, this.token);
    } catch {
      // Browsers throw if the page may not connect, which counts as a failed handshake.
    }
    if (!this.#socket) return this.close();
    this.#socket.binaryType = 'arraybuffer';
    this.#socket.onopen = () => ((this.hasOpened = true), this.release());
    this.#socket.onerror = this.#socket.onclose = () => this.close();
    this.#timer = setTimeout(() => this.close(), REQUEST_HANDSHAKE_TIMEOUT);
  }

  /** True if the socket is idle, and its timer has not been delayed. */
  get isUsable() {
    return this.state === 'idle' && Math.abs(Date.now() - this.#idleSince) <= FIRST_STREAM_IDLE;
  }

  /** Reserves the socket, until its response has ended or `release` is called. */
  reserve() {
    clearTimeout(this.#timer);
    this.state = 'busy';
    return this;
  }

  release() {
    if (this.state === 'closed') return;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.close(), FIRST_STREAM_IDLE);
    this.#idleSince = Date.now();
    this.state = 'idle';
    this.#onChange();
  }

  /** Closes the socket, which cancels its request. */
  close() {
    if (this.state === 'closed') return;
    this.state = 'closed';
    clearTimeout(this.#timer);
    this.#socket?.close();
    this.#fail(new Error('the connection was closed'));
    this.#onChange();
  }

  /**
   * Sends a POST request, like `fetch`.
   * @param {string} path
   * @param {Headers} given
   * @param {Uint8Array<ArrayBuffer>} body
   * @param {AbortSignal} signal
   * @returns {Promise<Response>}
   */
  post(path, given, body, signal) {
    const socket = /** @type {Socket} */ (this.#socket);
    const gunzip = this.#gunzip;
    // The handshake has carried the token.
    const headers = Object.fromEntries([['accept-encoding', gunzip ? 'gzip' : 'identity'], ...given].filter(([name]) => name !== 'authorization'));
    return new Promise((resolve, reject) => {
      let isReusable = true;
      /** @type {ReadableStreamDefaultController<Uint8Array<ArrayBuffer>>} */
      let output;
      let hasEnded = false;
      const stream = new ReadableStream({ start: (controller) => void (output = controller), cancel: () => void (hasEnded || this.close()) });
      this.#fail = (error) => (reject(error), output.error(error));
      const unsubscribe = onAbort(signal, () => this.close());
      socket.onmessage = ({ data }) => {
        if (this.state === 'closed') return;
        if (typeof data === 'string') {
          const head = JSON.parse(data);
          const isCompressed = new Headers(head.headers).get('content-encoding') === 'gzip';
          // A draining node responds with 503, and the next connection may reach another.
          isReusable = head.status < 500;
          return resolve(new Response(isCompressed && gunzip ? decompressed(stream, gunzip) : stream, head));
        }
        if (data.byteLength) return output.enqueue(new Uint8Array(data));
        hasEnded = true;
        this.#fail = () => {};
        unsubscribe();
        output.close();
        return isReusable ? this.release() : this.close();
      };
      socket.send(JSON.stringify({ path, headers }));
      for (let start = 0; start < body.length; start += REQUEST_PART_BYTES) socket.send(body.subarray(start, start + REQUEST_PART_BYTES));
      socket.send(new Uint8Array());
    });
  }
}

/**
 * @param {ReadableStream<Uint8Array>} stream
 * @param {Gunzip} gunzip
 */
const decompressed = (stream, gunzip) => new ReadableStream({
  async start(output) {
    output.enqueue(await gunzip(await readAll(stream, REPLY_BYTES), REPLY_BYTES));
    output.close();
  },
});
