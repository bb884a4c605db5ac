// JSON in which integers keep all their digits: those that a `number` would round are a `BigInt`.
//
// The oldest supported runtimes give a reviver no access to a number's source, and let a replacer
// write no raw JSON. Such integers therefore pass through `JSON` as strings with a random prefix.
import { INTEGER_DIGITS } from './limits.js';

/** Matches every integer beyond the safe range, and little else. */
const LONG_INTEGER = /(?:^|[\s,:[])-?\d{16}/;
/** An escape sequence, a quote or a number. */
const TOKEN = /\\.|"|-?\d[\d.eE+-]*/g;

const randomPrefix = () => `${crypto.getRandomValues(new Uint32Array(4)).join('-')}:`;

/**
 * Like `JSON.parse`, but returns a `BigInt` for each integer beyond the safe range.
 * @param {string} text
 * @returns {any}
 */
export function parseJson(text) {
  // The scan below relies on the text being valid.
  const value = JSON.parse(text);
  if (!LONG_INTEGER.test(text)) return value;
  let prefix = '';
  let isInString = false;
  const quoted = text.replace(TOKEN, (token) => {
    if (token === '"') isInString = !isInString;
    if (isInString || !/^-?\d{16,}$/.test(token) || Number.isSafeInteger(Number(token))) return token;
    if (token.length > INTEGER_DIGITS) throw new RangeError(`an integer has more than ${INTEGER_DIGITS} digits`);
    return `"${(prefix ||= randomPrefix())}${token}"`;
  });
  if (!prefix) return value;
  return JSON.parse(quoted, (_, item) => (typeof item === 'string' && item.startsWith(prefix) ? BigInt(item.slice(prefix.length)) : item));
}

/**
 * Like `JSON.stringify`, but writes a `BigInt` as a number.
 * @param {unknown} value
 * @param {(holder: any, key: string, item: any) => void} check may throw to reject an item
 * @returns {string | undefined}
 */
export function stringifyJson(value, check) {
  let prefix = '';
  const text = JSON.stringify(value, function replace(key, item) {
    check(this, key, item);
    return typeof item === 'bigint' ? `${(prefix ||= randomPrefix())}${item}` : item;
  });
  return prefix ? text.replace(new RegExp(`"${prefix}(-?\\d+)"`, 'g'), '$1') : text;
}
