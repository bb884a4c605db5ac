// Strings with lone surrogates have no UTF-8 encoding. `TextEncoder` and `URLSearchParams` silently
// replace them with U+FFFD.

/** With the `u` flag, a surrogate pair is one code point and does not match. */
const LONE_SURROGATES = /[\ud800-\udfff]/gu;

/** @param {string} text */
export const isWellFormed = (text) => text.search(LONE_SURROGATES) < 0;

/** Writes lone surrogates as `\ud83d`, as JSON does. @param {string} text */
export const escapeSurrogates = (text) => text.replace(LONE_SURROGATES, (unit) => `\\u${unit.charCodeAt(0).toString(16)}`);

/** The length in UTF-8. @param {string} text */
export const byteLength = (text) => new TextEncoder().encode(text).length;

/** Converts only `A` to `Z` to lower case, as HTTP does with header names. @param {string} text */
export const asciiLowerCase = (text) => text.replace(/[A-Z]+/g, (letters) => letters.toLowerCase());

const UNPRINTABLE = /[^\x20-\x7e\xa0-\uffff]|[\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/;

/**
 * False if `text` has control characters, line separators or bidirectional formatting characters.
 * @param {string} text
 */
export const isPrintable = (text) => !UNPRINTABLE.test(text);
