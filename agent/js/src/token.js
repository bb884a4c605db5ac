// The option `token`. Error messages never contain the token itself.
/** @import { Token } from '../index.js' */
import { text } from './arguments.js';
import { fromBase64, toBase64Url } from './bytes.js';

/**
 * Throws unless the option is absent, a valid token, a function or a promise. Returns the token if
 * it is constant.
 * @param {any} token
 */
export function checkTokenOption(token) {
  return typeof token === 'function' || typeof token?.then === 'function' ? undefined : normalize(token);
}

/** Returns the current token, or an empty string for none. @param {Token | undefined} token */
export async function fetchToken(token) {
  return normalize(await (typeof token === 'function' ? token() : token));
}

/**
 * Returns the subprotocols of a WebSocket handshake. The token is one of them, because browsers
 * cannot set headers and URLs end up in logs.
 * @param {string} protocol
 * @param {string | undefined} token
 */
export function subprotocols(protocol, token) {
  if (!token) return [protocol];
  return [protocol, `rollcall.bearer.${toBase64Url(new TextEncoder().encode(token))}`];
}

/**
 * Returns when a JWT expires, on the `Date.now()` clock, or `Infinity` for any other token.
 * @param {string} token
 */
export function expiryOf(token) {
  try {
    const [, claims] = token.split('.');
    const { exp } = JSON.parse(new TextDecoder().decode(fromBase64(claims.replaceAll('-', '+').replaceAll('_', '/'))));
    return typeof exp === 'number' ? exp * 1_000 : Infinity;
  } catch {
    return Infinity;
  }
}

/** @param {unknown} token */
function normalize(token) {
  const trimmed = token ? text('token', token).trim() : '';
  if (/[\0\r\n]/.test(trimmed)) throw new TypeError('token must be a single line');
  return trimmed;
}
