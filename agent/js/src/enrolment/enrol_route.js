// The requests to `/v1/enrol` on a device port.
/** @import { HttpRequest } from '../platform.js' */
import { ATTACH_PATH } from '../addresses.js';
import { usualCauses } from '../device/causes.js';
import { INVALID, UNAUTHENTICATED } from '../device/close_codes.js';
import { describe } from '../errors.js';
import { ENROL_TIMEOUT } from '../limits.js';

/** A failure to obtain credentials. The close code determines when the device tries again. */
export class EnrolError extends Error {
  /**
   * @param {string} message
   * @param {number} [code]
   * @param {boolean} [isFinal] the device must stop regardless of `code`
   */
  constructor(message, code = 0, isFinal = false) {
    super(message);
    this.code = code;
    this.isFinal = isFinal;
  }
}

/**
 * @param {typeof fetch} send
 * @returns {HttpRequest}
 */
export const byFetch = (send) => async (url, body, signal) => {
  // A string body is sent as `text/plain`, which needs no CORS preflight.
  const response = await send(url, { method: body ? 'POST' : 'GET', body, signal, cache: 'no-store', redirect: 'error' });
  return { status: response.status, date: response.headers.get('date') ?? '', text: await response.text() };
};

export class EnrolRoute {
  #request;
  #stopped;
  /** How many milliseconds the nodes' clock is ahead of the local clock. */
  clockOffset = 0;

  /**
   * @param {HttpRequest} request
   * @param {AbortSignal} stopped aborts all requests
   */
  constructor(request, stopped) {
    this.#request = request;
    this.#stopped = stopped;
  }

  /**
   * Updates `clockOffset`, unless the node cannot be reached.
   * @param {string} attachUrl
   */
  async readClock(attachUrl) {
    await this.#send(attachUrl).catch(() => {});
  }

  /**
   * Binds a public key to a device. Throws an `EnrolError` unless the node confirms that.
   * @param {string} attachUrl
   * @param {{ token: string, namespace: string, device_id: string, public_key: string }} request
   */
  async enrol(attachUrl, request) {
    const { url, status, text } = await this.#send(attachUrl, JSON.stringify(request));
    const { cluster_id: clusterId, code, message } = parseObject(text);
    if (status === 200 && typeof clusterId === 'string') return;
    if ([200, 404, 415].includes(status)) {
      throw new EnrolError(`${url} does not offer enrolment (HTTP ${status}); check that this is the device port`);
    }
    if (typeof message !== 'string') throw new EnrolError(`${url} responded with HTTP ${status}`);
    // A response without a node's error code comes from a proxy, so it is no verdict on the request.
    if (status === 400 && code === 'invalid_argument') throw new EnrolError(`invalid enrolment request: ${message}`, INVALID);
    if (status === 401 && code === 'unauthenticated') throw new EnrolError(`enrolment refused: ${message}`, UNAUTHENTICATED);
    throw new EnrolError(`${url} responded with HTTP ${status}: ${message}`);
  }

  /**
   * @param {string} attachUrl
   * @param {string} [body]
   */
  async #send(attachUrl, body) {
    const url = `${attachUrl.replace(/^ws/, 'http').slice(0, -ATTACH_PATH.length)}/v1/enrol`;
    const request = new AbortController();
    const abort = () => request.abort();
    const timer = setTimeout(abort, ENROL_TIMEOUT);
    this.#stopped.addEventListener('abort', abort);
    try {
      if (this.#stopped.aborted) throw new Error('the device has stopped');
      const response = await this.#request(url, body, request.signal);
      const offset = Date.parse(response.date) - Date.now();
      if (!Number.isNaN(offset)) this.clockOffset = offset;
      return { url, ...response };
    } catch (error) {
      const why = request.signal.aborted ? 'timed out' : describe(error);
      throw new EnrolError(`cannot enrol at ${url}: ${why}${usualCauses(url)}`);
    } finally {
      clearTimeout(timer);
      this.#stopped.removeEventListener('abort', abort);
    }
  }
}

/**
 * Returns an empty object if `text` is not JSON.
 * @param {string} text
 * @returns {Record<string, unknown>}
 */
function parseObject(text) {
  try {
    return JSON.parse(text) ?? {};
  } catch {
    return {};
  }
}
