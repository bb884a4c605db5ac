// A `fetch` for streaming responses and long calls in Node.js. The built-in one aborts a request that
// has been idle for five minutes.
import { send } from './transport.js';

/**
 * Implements the subset of `fetch` that the client uses. It does not ask for compression.
 * @param {string | URL | Request} url
 * @param {RequestInit} [options]
 * @returns {Promise<Response>}
 */
export async function endlessFetch(url, { method = 'GET', headers, body, signal } = {}) {
  try {
    const request = { method, headers: Object.fromEntries(new Headers(headers)), body: /** @type {Uint8Array} */ (body) };
    const { status, headers: received, body: stream, socket } = await send(String(url), { ...request, signal: signal ?? new AbortController().signal });
    if (stream && (status === 200 || (status >= 400 && status < 600))) {
      return new Response(toWebStream(stream), { status, headers: /** @type {Record<string, string>} */ (received) });
    }
    (stream ?? socket)?.destroy();
    throw new Error(`unexpected HTTP ${status}`);
  } catch (cause) {
    // Throw the same error as `fetch` does for network failures and refused redirects.
    throw new TypeError('fetch failed', { cause });
  }
}

/**
 * Reads only on demand, so a slow subscriber applies backpressure to the node. `Readable.toWeb` in
 * Node.js 20 buffers thousands of chunks.
 * @param {import('node:stream').Readable} stream
 */
function toWebStream(stream) {
  const chunks = stream[Symbol.asyncIterator]();
  return new ReadableStream({
    async pull(controller) {
      const { done, value } = await chunks.next();
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel: () => void stream.destroy(),
  });
}
