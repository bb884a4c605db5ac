// Further call streams to one node, for the calls that a browser must not send by HTTP.
//
// If a reused connection breaks before the response begins, a browser sends the request again, even
// a POST, and does not tell the page. It never does so for a WebSocket message. A call that is not
// idempotent and does not suit the node's main stream therefore uses a spare one, where it delays no
// small calls. Another is opened whenever all are busy, and each closes soon after its last call.
/** @import { ClientPlatform } from '../platform.js' */
/** @import { CallFields } from '../wire/invoke.js' */
/** @import { StreamResult } from './call_stream.js' */
import { FIRST_STREAM_IDLE, HANDSHAKE_TIMEOUT, STREAM_AFTER_EXPIRY, STREAMS, TOKEN_MARGIN } from '../limits.js';
import { expiryOf } from '../token.js';
import { callBytes } from '../wire/invoke.js';
import { sleep } from './abort.js';
import { CallStream } from './call_stream.js';

/**
 * `handshake` resolves when the stream is ready or retired.
 * @typedef {{ stream: CallStream, token: string, isRetired: boolean, handshake: Promise<void>, closed: Promise<void> }} Spare
 */

export class SpareStreams {
  #url;
  #platform;
  #onReady;
  /** @type {Set<Spare>} */
  #open = new Set();

  /**
   * @param {string} url the node's base URL
   * @param {ClientPlatform} platform
   * @param {(stream: CallStream) => void} onReady
   */
  constructor(url, platform, onReady) {
    this.#url = url;
    this.#platform = platform;
    this.#onReady = onReady;
  }

  /**
   * Sends a call, or returns `http` if no stream can be opened for it.
   * @param {CallFields} call
   * @param {string} token
   * @param {number} deadline
   * @param {AbortSignal | undefined} signal
   * @returns {Promise<StreamResult | 'http'>}
   */
  async call(call, token, deadline, signal) {
    const bytes = callBytes(call);
    const left = deadline - performance.now();
    if (signal?.aborted || left <= 0 || expiryOf(token) + STREAM_AFTER_EXPIRY - TOKEN_MARGIN < Date.now() + left) return 'http';
    const spare = this.#find(token, bytes) ?? this.#connect(token);
    if (!spare) return 'http';
    const { stream } = spare;
    if (stream.messageBytes) return stream.hasRoom(bytes) ? stream.call(call, bytes, deadline, signal) : 'http';
    // A proxy may never respond to the handshake, so keep half of the time for HTTP.
    await sleep(Math.min(left / 2, HANDSHAKE_TIMEOUT), signal, spare.handshake);
    if (!stream.messageBytes) return 'http';
    return spare.isRetired ? 'resend' : this.call(call, token, deadline, signal);
  }

  /** Resolves when the streams have finished their calls and closed. */
  async close() {
    await Promise.all([...this.#open].map(({ stream, closed }) => (stream.retire(), closed)));
  }

  /**
   * Returns a stream that can take the call, that is still opening, or that shows the call to be too
   * large for any stream.
   * @param {string} token
   * @param {number} bytes
   */
  #find(token, bytes) {
    for (const spare of this.#open) {
      const { stream } = spare;
      if (stream.isStale || (spare.token !== token && stream.messageBytes)) stream.retire();
      if (spare.isRetired || spare.token !== token || stream.isFull || stream.isCongested(performance.now())) continue;
      if (bytes > stream.messageBytes || stream.hasRoom(bytes)) return spare;
    }
    return undefined;
  }

  /** @param {string} token */
  #connect(token) {
    if (this.#open.size >= STREAMS) return undefined;
    let endHandshake = () => {};
    let endClose = () => {};
    const stream = new CallStream(this.#url, this.#platform, FIRST_STREAM_IDLE, {
      ready: () => (this.#onReady(stream), endHandshake()),
      retired: () => ((spare.isRetired = true), endHandshake()),
      closed: () => (this.#open.delete(spare), endClose()),
    });
    /** @type {Spare} */
    const spare = {
      stream, token, isRetired: false, handshake: new Promise((resolve) => (endHandshake = resolve)), closed: new Promise((resolve) => (endClose = resolve)),
    };
    this.#open.add(spare);
    stream.open(token);
    return spare;
  }
}
