// Sends a request that must not run twice. A browser silently repeats an HTTP request if a reused
// connection breaks, but never a WebSocket message; see docs/reference/http-grpc.md.

const PART_BYTES = 256 * 1024;

/** The WebSocket could not be opened, so nothing was sent. */
export class NotSentError extends Error {}

/** @param {string} bearer */
function protocols(bearer) {
  const bytes = String.fromCharCode(...new TextEncoder().encode(bearer));
  const encoded = btoa(bytes).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
  return ['rollcall.requests.v1', ...(bearer ? [`rollcall.bearer.${encoded}`] : [])];
}

/**
 * Posts to `path` below `root`, like `fetch`.
 * @param {string} root
 * @param {string} path
 * @param {{ body: string, type: string, bearer: string, signal?: AbortSignal }} request
 * @returns {Promise<Response>}
 */
export function postOnSocket(root, path, { body, type, bearer, signal }) {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const socket = new WebSocket(`${root.replace(/^http/, 'ws')}v1/requests`, protocols(bearer));
    socket.binaryType = 'arraybuffer';
    let wasSent = false;
    /** @type {ReadableStreamDefaultController<Uint8Array>} */
    let output;
    const stream = new ReadableStream({ start: (controller) => void (output = controller), cancel: () => close() });
    function close() {
      socket.onclose = socket.onmessage = null;
      signal?.removeEventListener('abort', abort);
      socket.close();
    }
    /** @param {unknown} error */
    function fail(error) {
      close();
      reject(error);
      output.error(error);
    }
    const abort = () => fail(signal?.reason);
    signal?.addEventListener('abort', abort);
    socket.onclose = () => fail(wasSent ? new Error('the connection to the node was lost') : new NotSentError());
    socket.onmessage = ({ data }) => {
      if (typeof data === 'string') return resolve(new Response(stream, JSON.parse(data)));
      if (data.byteLength) return output.enqueue(new Uint8Array(data));
      close();
      output.close();
    };
    socket.onopen = () => {
      wasSent = true;
      const bytes = new TextEncoder().encode(body);
      socket.send(JSON.stringify({ path: `/${path}`, headers: { 'content-type': type } }));
      for (let at = 0; at < bytes.length; at += PART_BYTES) socket.send(bytes.subarray(at, at + PART_BYTES));
      socket.send(new Uint8Array());
    };
  });
}
