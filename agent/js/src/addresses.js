// Parses and validates node addresses.
import { listOf, text } from './arguments.js';
import { typeOf } from './payload.js';

/** The path of the WebSocket on a device port. */
export const ATTACH_PATH = '/v1/attach';

/** Replaces `URL.canParse`, which Safari has only since version 17. @param {string} address */
export function parseUrl(address) {
  try {
    return new URL(address);
  } catch {
    return undefined;
  }
}

/**
 * Returns the base URL of each node, without a trailing slash or `/v1/attach`.
 * @param {unknown} urls a string or a `URL`, or a list of them; a string may hold several,
 *   separated by commas
 * @param {readonly string[]} schemes the accepted URL schemes; error messages suggest the first one
 */
export function baseUrls(urls, schemes) {
  const addresses = listOf(urls).flatMap((url) => text('the address of a node', typeOf(url) === 'URL' ? String(url) : url).split(/,(?=\s*\w+:\/\/)/));
  if (!addresses.length) throw new TypeError('at least one node address is required');
  return addresses.map((address) => {
    const url = parseUrl(address.trim());
    if (!url || !schemes.includes(url.protocol.slice(0, -1)) || url.username || url.password || url.search || url.hash || url.host.includes(',')) {
      throw new TypeError(`${JSON.stringify(redact(address))} is not of the form ${schemes[0]}://HOST:PORT`);
    }
    let path = url.pathname;
    while (path.endsWith('/')) path = path.slice(0, -1);
    return `${url.protocol}//${url.host}${path.endsWith(ATTACH_PATH) ? path.slice(0, -ATTACH_PATH.length) : path}`;
  });
}

/** Hides the parts of an address that may hold credentials. @param {string} address */
const redact = (address) => address.replace(/\/\/[^/]*@/, '//…@').replace(/\?.*/, '?…');
