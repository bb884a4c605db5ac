// Formats numbers, times and enum values.

const NUMBER = new Intl.NumberFormat('en', { maximumFractionDigits: 1 });
const COMPACT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
const PRECISE = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });

let clockOffset = 0;

/** Sets how far the node's clock is ahead of the browser's. */
export function setClockOffset(ms = 0) {
  clockOffset = ms;
}

/** `100,000` @param {number | string} [value] */
export const count = (value = 0) => NUMBER.format(Number(value));

/** `12.5K` */
export const compact = (value = 0) => COMPACT.format(value);

/** `1 device`, `2 devices` @param {number | string | undefined} value @param {string} noun */
export const plural = (value = 0, noun) => `${count(value)} ${noun}${Number(value) === 1 ? '' : 's'}`;

/** `0.03/s`, `1,250/s` */
export const rate = (value = 0) =>
  `${value < 1 ? Number(value.toPrecision(1)) : count(value < 100 ? value : Math.round(value))}/s`;

/** `2.5%`. A share that is neither none nor all is never rounded to 0% or 100%. */
export function percent(part = 0, whole = 0) {
  const value = whole ? (100 * part) / whole : 0;
  if (value > 0 && value < 0.1) return '<0.1%';
  return value > 99.9 && value < 100 ? '>99.9%' : `${count(value)}%`;
}

/** `0.72 ms`, `5.1 s` */
export const millis = (ms = 0) =>
  (ms < 999.5 ? `${PRECISE.format(Number(ms.toFixed(2)))} ms` : `${PRECISE.format(ms / 1_000)} s`);

/** `1.5 GiB` @param {number | string} [value] */
export function bytes(value = 0) {
  const power = Math.min(Math.floor(Math.log2(Number(value) || 1) / 10), 4);
  return `${count(Number(value) / 1_024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

/** `3 min`, `2 days` */
export function span(totalSeconds = 0) {
  const units = /** @type {const} */ ([[86_400, 'days'], [3_600, 'h'], [60, 'min']]);
  const [size, unit] = units.find(([size]) => totalSeconds >= size * 1.5) ?? [1, 's'];
  return `${Math.round(totalSeconds / size)} ${unit}`;
}

/** `3 min ago`, `in 2 days` */
export function relative(time = '') {
  const age = (Date.now() + clockOffset - Date.parse(time)) / 1_000;
  if (Math.abs(age) < 2) return 'just now';
  return age > 0 ? `${span(age)} ago` : `in ${span(-age)}`;
}

const EXACT = new Intl.DateTimeFormat('sv', { dateStyle: 'short', timeStyle: 'long' });
const TIME_OF_DAY = new Intl.DateTimeFormat('en-GB', { timeStyle: 'medium' });

/** `2026-12-21 10:00:00 CET` */
export const exactTime = (time = '') => EXACT.format(new Date(time));

/** `10:00:00` @param {string | number} time */
export const timeOfDay = (time) => TIME_OF_DAY.format(new Date(time));

/** Parses a JSON duration such as `1.5s`. */
export const seconds = (duration = '0s') => Number.parseFloat(duration);

/** `NODE_ROLE_LEADER` becomes `leader`. */
export const enumName = (value = '', prefix = '') => value.replace(prefix, '').replaceAll('_', ' ').toLowerCase();

/** `REASON_DEADLINE` becomes `DEADLINE`, as in errors and logs. */
export const reasonName = (value = '') => value.replace(/^(REASON|OUTCOME)_/, '');

/** Capitalizes a sentence, unless it starts with an identifier such as `n1` or `page_token`. */
export const capitalize = (text = '') => text.replace(/^[a-z](?=[a-z]*(\s|$))/, (letter) => letter.toUpperCase());

/** Quotes a word for a POSIX shell, if necessary. */
export const shellWord = (word = '') => (/^[\w.,/:-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** Compares names so that `pi-101` precedes `pi-1000`. */
export const compareNames = new Intl.Collator('en', { numeric: true }).compare;
