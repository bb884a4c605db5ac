// Validates the arguments of the public API. Each function returns the value in the type that the
// protocol needs, or throws a TypeError that names the argument. For optional arguments,
// `undefined` and `null` mean absent.
import { WARNED_OPTIONS } from './limits.js';
import { typeOf } from './payload.js';
import { isWellFormed } from './text.js';

/** @param {unknown} value @returns {value is undefined | null} */
export const isAbsent = (value) => value === undefined || value === null;

/** True for a plain object or a module namespace. @param {unknown} value */
const isRecord = (value) => ['Object', 'Module'].includes(typeOf(value));

/**
 * @param {string} what the name of the argument, for the error message
 * @param {string} expected
 * @param {unknown} value
 */
function wrongType(what, expected, value) {
  const actual = typeof value === 'number' || isAbsent(value) ? value : `a value of type ${typeOf(value)}`;
  return new TypeError(`${what} must be ${expected}, not ${actual}`);
}

/**
 * Applies a validator unless the value is absent.
 * @template T
 * @param {(what: string, value: unknown) => T} validate
 * @param {string} what
 * @param {unknown} value
 */
export const optional = (validate, what, value) => (isAbsent(value) ? undefined : validate(what, value));

/** @type {Set<string>} */
const warned = new Set();

/** Prints each warning once. @param {string} message */
export function warnOnce(message) {
  if (warned.has(message)) return;
  if (warned.size >= WARNED_OPTIONS) warned.clear();
  warned.add(message);
  console.warn(`rollcall: ${message}`);
}

/**
 * Validates an options object. Unknown options cause a warning rather than an error, because
 * programs often pass objects that carry other properties too. One that may be meant to select devices is an
 * error, because other devices would run the request.
 * @template {object} T
 * @param {string} method
 * @param {T | undefined} options
 * @param {readonly string[]} known
 * @returns {Partial<T>}
 */
export function optionsOf(method, options, known) {
  if (isAbsent(options)) return {};
  if (!isRecord(options)) throw wrongType(`the options of ${method}`, 'an object', options);
  for (const key of Object.keys(options)) {
    if (known.includes(key)) continue;
    if (known.includes('signal') && /^(dev|lab|select|target|ids?$)/i.test(key)) {
      throw new TypeError(`${method} has no option ${JSON.stringify(key)};${known.includes('device') ? ' use "device" to name a device;' : ''} its options are ${known.join(', ')}`);
    }
    warnOnce(`${method} ignores the unknown option ${JSON.stringify(key)}; its options are ${known.join(', ')}`);
  }
  return options;
}

/**
 * A string that UTF-8 can encode. Integers are converted.
 * @param {string} what
 * @param {unknown} value
 */
export function text(what, value) {
  if (typeof value === 'bigint' || Number.isSafeInteger(value)) return String(value);
  if (typeof value !== 'string') throw wrongType(what, 'a string', value);
  if (!isWellFormed(value)) throw new TypeError(`${what} contains a lone surrogate; the string was probably cut inside a character`);
  return value;
}

/**
 * Like `text`, but rejects an empty string, which nodes would treat as matching everything.
 * @param {string} what
 * @param {unknown} value
 */
export function name(what, value) {
  const checked = text(what, value);
  if (!checked) throw new TypeError(`${what} must not be empty`);
  return checked;
}

/**
 * The items of an array or another iterable. Any other value is a list of one.
 * @param {any} value
 * @returns {unknown[]}
 */
export const listOf = (value) => (typeof value === 'object' && value?.[Symbol.iterator] ? [...value] : [value]);

/**
 * The entries of an object or a `Map`, with validated keys.
 * @param {string} what
 * @param {any} value
 * @returns {[string, unknown][]}
 */
export function entriesOf(what, value) {
  const isMap = ['Map', 'Headers', 'URLSearchParams'].includes(typeOf(value));
  if (!isMap && !isRecord(value)) throw wrongType(what, 'an object or a Map', value);
  return (isMap ? [...value] : Object.entries(value)).map(([key, item]) => [name(`a name in ${what}`, key), item]);
}

/**
 * @param {string} what
 * @param {[string, unknown][]} entries
 */
function textsOf(what, entries) {
  return Object.fromEntries(entries.map(([key, item]) => {
    const isConvertible = typeof item === 'boolean' || Number.isFinite(item);
    return [key, isConvertible ? String(item) : text(`${what}[${JSON.stringify(key)}]`, item)];
  }));
}

/**
 * Validates labels. A label without a value is an error, because dropping it would select more
 * devices.
 * @param {unknown} value
 */
export const labelsOf = (value) => (isAbsent(value) ? undefined : textsOf('labels', entriesOf('labels', value)));

/** Metadata, without the items whose value is absent. @param {unknown} value */
export function metadataOf(value) {
  return isAbsent(value) ? undefined : textsOf('metadata', entriesOf('metadata', value).filter(([, item]) => !isAbsent(item)));
}

/**
 * The option `device`. Replies and events name it `deviceId`, and ignoring that mistake like other
 * unknown options would address the whole group.
 * @param {{ device?: unknown, deviceId?: unknown }} options
 */
export function deviceOf({ device, deviceId }) {
  if (!isAbsent(deviceId)) throw new TypeError('unknown option "deviceId": use "device"');
  return optional(name, 'device', device);
}

/**
 * A number. Decimal strings, as read from environment variables, are converted.
 * @param {string} what
 * @param {unknown} value
 */
export function number(what, value) {
  if (typeof value === 'string' && /^\d+(\.\d+)?$/.test(value)) return Number(value);
  if (typeof value !== 'number' || Number.isNaN(value)) throw wrongType(what, 'a number', value);
  return value;
}

/**
 * A finite `number` that is not negative, rounded up.
 * @param {string} what
 * @param {unknown} value
 */
export function count(what, value) {
  const rounded = Math.ceil(number(what, value));
  if (!Number.isSafeInteger(rounded) || rounded < 0) throw wrongType(what, 'a finite number that is not negative', value);
  return rounded;
}

/**
 * @param {string} what
 * @param {unknown} value
 */
export function percentage(what, value) {
  const checked = number(what, value);
  if (checked < 0 || checked > 100) throw wrongType(what, 'a number from 0 to 100', checked);
  return checked;
}

/**
 * A valid `Date`, formatted in UTC.
 * @param {string} what
 * @param {any} value
 * @returns {string}
 */
export function timestamp(what, value) {
  if (typeOf(value) !== 'Date' || Number.isNaN(value.getTime())) throw wrongType(what, 'a valid Date', value);
  return value.toISOString();
}

/**
 * @param {string} what
 * @param {unknown} value
 */
export function flag(what, value) {
  if (typeof value !== 'boolean' && value !== 0 && value !== 1) throw wrongType(what, 'true or false', value);
  return !!value;
}

/**
 * @param {string} what
 * @param {unknown} value
 * @returns {any}
 */
export function callback(what, value) {
  if (typeof value !== 'function') throw wrongType(what, 'a function', value);
  return value;
}

/**
 * @param {any} value
 * @returns {AbortSignal | undefined}
 */
export function signalOf(value) {
  if (isAbsent(value)) return undefined;
  if (typeof value.aborted !== 'boolean' || typeof value.addEventListener !== 'function') throw wrongType('signal', 'an AbortSignal', value);
  return value;
}
