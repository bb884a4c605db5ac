// Charts of the last 15 minutes, with a shared hover position.
import { h } from './dom.js';
import { span } from './words.js';

const HEIGHT = 50;
const MINUTES = 15;

/** The hovered point, in intervals before now. */
let pointed = 0;

/** @param {Curve} curve */
export function chart({ title, tone, values, show, interval }) {
  const length = MINUTES * 60 / interval;
  const last = length - 1;
  const most = Math.max(0, ...values.map((value = 0) => value));
  const line = values.map((value, at) => {
    const start = values[at - 1] === undefined ? 'M' : 'L';
    // `h0` draws an isolated point as a dot.
    return value === undefined ? '' : `${start}${length - values.length + at} ${HEIGHT - 2 - (value / (most || 1)) * (HEIGHT - 4)}h0`;
  });
  const value = values.at(-1 - pointed);
  return h('figure', { class: tone },
    h('figcaption', title, h('span.soft', pointed ? `${span(pointed * interval)} ago` : `max ${show(most)}`)),
    h('strong', value === undefined ? '–' : show(value)),
    h('svg', {
      viewBox: `0 0 ${last} ${HEIGHT}`, preserveAspectRatio: 'none', onpointerleave: () => (pointed = 0),
      onpointermove: ({ offsetX, currentTarget }) => (pointed = Math.round(last * (1 - offsetX / currentTarget.clientWidth))),
    },
      h('path', { d: line.join('') }), h('path', { d: pointed ? `M${last - pointed} 0v${HEIGHT}` : '' })));
}
