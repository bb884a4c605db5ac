// Metadata in HTTP headers. `rollcall-meta-NAME` loses the case of a name, and proxies drop it if
// the name contains `_` or `.`. `rollcall-metadata: NAME=VALUE,…` preserves any name.
import { withLowerCaseAliases } from '../metadata.js';
import { asciiLowerCase } from '../text.js';

const EXACT = 'rollcall-metadata';
const PREFIX = 'rollcall-meta-';
/** Matches metadata names that pass through proxies unchanged as part of a header name. */
const PLAIN = /^[a-z0-9-]+$/;

/** @param {string} character */
const percent = (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`;
/** Percent-encodes everything except unreserved characters. @param {string} text */
const encodeStrictly = (text) => encodeURIComponent(text).replace(/[!'()*]/g, percent);

/**
 * Encodes metadata as request headers. Always includes `rollcall-metadata`, because its presence
 * makes the node preserve the exact names in the reply.
 * @param {Record<string, string>} metadata
 * @returns {[string, string][]}
 */
export function metadataHeaders(metadata) {
  const items = Object.entries(metadata);
  /** @type {Map<string, number>} */
  const spellings = new Map();
  for (const [name] of items) spellings.set(asciiLowerCase(name), (spellings.get(asciiLowerCase(name)) ?? 0) + 1);
  // On the node, a `rollcall-metadata` entry `userId` overrides the header `rollcall-meta-userid`.
  // Names that differ only in case are therefore all listed in `rollcall-metadata`.
  const hasOwnHeader = (/** @type {string} */ name) => PLAIN.test(name) && spellings.get(name) === 1;
  /** @type {[string, string][]} */
  const own = items.filter(([name]) => hasOwnHeader(name)).map(([name, value]) => [PREFIX + name, encodeURIComponent(value)]);
  const exact = items.filter(([name]) => !hasOwnHeader(name)).map((item) => item.map(encodeStrictly).join('='));
  return [...own, [EXACT, exact.join(',')]];
}

/** The metadata of a response, in either form. @param {Headers} headers */
export function readMetadata(headers) {
  const own = [...headers].filter(([name]) => name.startsWith(PREFIX)).map(([name, value]) => [name.slice(PREFIX.length), value]);
  const exact = (headers.get(EXACT) ?? '').split(',').map((item) => item.trim()).filter(Boolean).map((item) => {
    const [name, ...value] = item.split('=');
    return [name, value.join('=')];
  });
  return withLowerCaseAliases(Object.fromEntries([...own, ...exact].map((item) => item.map(decodeHeader))));
}

/**
 * Decodes percent-encoding. A malformed value, such as one that a proxy has added, is returned
 * unchanged.
 * @param {string} text
 */
export function decodeHeader(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}
