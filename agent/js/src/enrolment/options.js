// Validates the option `enrolment` of a device.
/** @import { EnrolmentOptions } from '../../index.js' */
/** @import { EnrolmentPlatform } from '../platform.js' */
import { callback, isAbsent, name, optional, optionsOf, text } from '../arguments.js';
import { typeOf } from '../payload.js';
import { byFetch } from './enrol_route.js';
import { indexedDbStore } from './indexed_db.js';
import { textStore } from './text_store.js';

const KNOWN = ['token', 'tokenFile', 'keyDir', 'store', 'fetch'];

/**
 * @param {EnrolmentOptions} options
 * @param {string} device `NAMESPACE/ID`
 * @param {EnrolmentPlatform} [platform] absent in browsers
 */
export function readEnrolmentOptions(options, device, platform) {
  const given = optionsOf('enrolment', options, KNOWN);
  if (!globalThis.crypto?.subtle) {
    throw new TypeError('enrolment needs WebCrypto, which browsers offer only in a secure context; serve the page over https: or from localhost');
  }
  const tokenFile = optional(path, 'enrolment.tokenFile', given.tokenFile);
  const keyDir = optional(path, 'enrolment.keyDir', given.keyDir);
  const ownFetch = optional(callback, 'enrolment.fetch', given.fetch);
  if ((tokenFile || keyDir) && !platform) throw new TypeError('enrolment.tokenFile and enrolment.keyDir work only in Node.js');
  if (tokenFile && given.token) throw new TypeError('pass either enrolment.token or enrolment.tokenFile, not both');
  if (keyDir && given.store) throw new TypeError('pass either enrolment.keyDir or enrolment.store, not both');
  const defaultStore = () => (platform ? platform.fileStore(keyDir, device) : indexedDbStore(device));
  return {
    readToken: tokenFile ? platform?.tokenReader(tokenFile) : tokenReader(given.token),
    isTokenInFile: !!tokenFile,
    store: isAbsent(given.store) ? defaultStore() : ownStore(given.store),
    request: ownFetch || !platform ? byFetch(ownFetch ?? fetch) : platform.request,
  };
}

/**
 * Extracts the token from pasted text, which may have quotes or a `Bearer` prefix. Errors never
 * quote the text.
 * @param {unknown} pasted
 */
export function cleanToken(pasted) {
  const words = text('the enrolment token', pasted).replace(/["']/g, ' ').trim().split(/\s+/);
  const [token, ...rest] = words.filter((word) => !/^(authorization:|bearer)$/i.test(word));
  if (!token) throw new TypeError('the enrolment token is empty');
  if (rest.length || !/^[!-~]+$/.test(token) || token.startsWith('{')) {
    throw new TypeError('expected only the enrolment token, as one line of printable ASCII without spaces');
  }
  return token;
}

/**
 * @param {any} token
 * @returns {(() => Promise<string>) | undefined}
 */
function tokenReader(token) {
  if (isAbsent(token) || token === '') return undefined;
  if (typeof token === 'function') return async () => cleanToken(await token());
  if (typeof token.then === 'function') {
    // An enrolled device never awaits the promise, so its rejection would be unhandled.
    token.then(undefined, () => {});
    return async () => cleanToken(await token);
  }
  const constant = cleanToken(token);
  return async () => constant;
}

/** @param {import('../../index.js').KeyStore} store */
function ownStore(store) {
  callback('enrolment.store.load', store.load);
  callback('enrolment.store.save', store.save);
  optional(callback, 'enrolment.store.create', store.create);
  return textStore('enrolment.store', store, ownServerStore(store));
}

/** @param {import('../../index.js').KeyStore} store */
function ownServerStore(store) {
  if (isAbsent(store.loadServers) && isAbsent(store.saveServers)) return undefined;
  return {
    load: callback('enrolment.store.loadServers', store.loadServers).bind(store),
    save: callback('enrolment.store.saveServers', store.saveServers).bind(store),
  };
}

/**
 * @param {string} what
 * @param {unknown} value
 */
const path = (what, value) => (typeOf(value) === 'URL' ? /** @type {URL} */ (value) : name(what, value));
