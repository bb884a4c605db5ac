// Line icons on a 20 by 20 grid.
import { html } from '../core/view.js';

const circle = (x = 0, y = 0, r = 0) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
const box = (x = 0, y = 0, width = 0, height = 0) =>
  `M${x + 1.5} ${y}h${width - 3}q1.5 0 1.5 1.5v${height - 3}`
  + `q0 1.5-1.5 1.5h${3 - width}q-1.5 0-1.5-1.5v${3 - height}q0-1.5 1.5-1.5z`;

const PATHS = {
  overview: box(3, 3, 5.5, 8) + box(11.5, 3, 5.5, 4) + box(3, 14, 5.5, 3) + box(11.5, 10, 5.5, 7),
  devices: `${box(5, 5, 10, 10)}M8 2v3m4-3v3M8 15v3m4-3v3M2 8h3m-3 4h3m10-4h3m-3 4h3`,
  groups: 'M10 3l7.5 4-7.5 4-7.5-4zM2.5 10.5l7.5 4 7.5-4M2.5 14l7.5 4 7.5-4',
  calls: 'M2 10.5h3.5L8 4l4 12.5 2.5-6H18',
  call: 'M17.5 2.5l-5 15-3.5-6.5-6.5-3.5zM17.5 2.5L9 11',
  commands: `${box(2.5, 3.5, 15, 13)}M6 8l2.5 2L6 12m5 .5h3`,
  events: 'M11 2L4 11.5h5.5L9 18l7-9.5h-5.5z',
  nodes: `${box(3, 3, 14, 5.5)}${box(3, 11.5, 14, 5.5)}M6 5.75h.1M6 14.25h.1`,
  enrolment: `${circle(6.5, 13.5, 3.5)}M9 11l8-8m-3 3l2.5 2.5`,
  access: 'M10 2.5l6.5 2.5v5c0 3.5-2.5 6.3-6.5 7.5C6 16.3 3.5 13.5 3.5 10V5zM7.5 10l2 2 3-4',
  user: `${circle(10, 7, 3)}M4 17c.5-3 3-4.5 6-4.5s5.5 1.5 6 4.5`,
  good: `${circle(10, 10, 7.5)}M6.8 10.2l2.2 2.2 4.2-4.8`,
  warn: 'M10 3l8 13.5H2zM10 8.5v3.5m0 2.3v.1',
  bad: `${circle(10, 10, 7.5)}M10 6v4.5m0 3v.1`,
  info: `${circle(10, 10, 7.5)}M10 9.5V14m0-7.5v.1`,
  neutral: `${circle(10, 10, 7.5)}M7 10h6`,
  lock: `${box(4, 9, 12, 8.5)}M6.5 9V6.5a3.5 3.5 0 0 1 7 0V9`,
  check: 'M4.5 10.5l3.5 3.5 7.5-8',
  close: 'M5 5l10 10M15 5L5 15',
  next: 'M8 5l5 5-5 5',
  search: `${circle(9, 9, 5.5)}M13 13l4 4`,
  menu: 'M3 5.5h14M3 10h14M3 14.5h14',
  plus: 'M10 4v12M4 10h12',
  light: `${circle(10, 10, 3)}M10 2v2m0 12v2M2 10h2m12 0h2M4.5 4.5l1.3 1.3m8.4 8.4l1.3 1.3m0-11l-1.3 1.3m-8.4 8.4l-1.3 1.3`,
  dark: 'M17 11.5A7 7 0 1 1 8.5 3a5.8 5.8 0 0 0 8.5 8.5z',
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export const icon = (name) =>
  html`<svg class="icon" viewBox="0 0 20 20" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;
