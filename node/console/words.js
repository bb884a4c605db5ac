// Formats numbers, times and states, using the CLI's terms.
import { h } from './dom.js';

let ahead = 0;

/** Sets the offset of the node's clock from the browser's. */
export const setClock = (ms = 0) => (ahead = ms);

/** Formats a number: `100,000`. @param {number | string} [number] */
export const count = (number = 0) => Number(number).toLocaleString('en', { maximumFractionDigits: 1 });

/** Formats seconds: `3 min`, `2 days`. */
export function span(seconds = 0) {
  const [size, unit] = /** @type {const} */ ([[86_400, ' days'], [3_600, ' h'], [60, ' min'], [0, ' s']]).find(([size]) => seconds >= size * 1.5) ?? [0, ' s'];
  return Math.round(seconds / (size || 1)) + unit;
}

/** A relative time, with the exact time on hover. */
export function moment(time = '') {
  const at = new Date(time);
  const seconds = (Date.now() + ahead - at.getTime()) / 1_000;
  const words = Math.abs(seconds) < 2 ? 'just now' : seconds > 0 ? `${span(seconds)} ago` : `in ${span(-seconds)}`;
  return h('time', { title: at.toLocaleString('sv', { timeZoneName: 'short' }) }, words);
}

/** Formats milliseconds: `0.72 ms`, `5.1 s`. */
export const millis = (ms = 0) => (ms < 1_000 ? `${ms.toPrecision(ms < 1 ? 2 : 3)} ms` : `${(ms / 1_000).toPrecision(3)} s`);

/** Parses a JSON duration such as `1.5s`. */
export const seconds = (duration = '0s') => Number.parseFloat(duration);

/** Formats an enum value: `NODE_ROLE_LEADER` becomes `leader`. */
export const name = (value = '', prefix = '') => value.replace(prefix, '').replaceAll('_', ' ').toLowerCase();

/** Formats a disconnect reason. */
export const reason = (value = '') => name(value, 'DISCONNECT_REASON_') || 'reason unknown';

/** @param {Device} device */
export const stateOf = ({ enabled, session }) => (!enabled ? 'disabled' : session ? 'connected' : 'disconnected');

/** A status icon; states differ in shape as well as colour. */
export const mark = (state = '') => h('i.mark', { class: state, title: state, role: 'img' });
