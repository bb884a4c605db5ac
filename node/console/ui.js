// Shared components.
import { h, redraw } from './dom.js';
import { mark, span } from './words.js';

const NOTICE_MS = 8_000;
const SURE_MS = 4_000;

/** A table. A link of class `row` in the first cell makes the whole row clickable. @param {Column[]} columns @param {Children[][]} rows */
export const table = (columns, rows) =>
  h('table', h('tr', columns.map(([name, kind]) => h('th', { class: kind }, name))),
    rows.map((cells) => h('tr', columns.map(([, kind], at) => h('td', { class: kind }, cells[at])))));

/** A definition list that omits empty values. @param {Record<string, Children>} pairs */
export const facts = (pairs) =>
  h('dl', Object.entries(pairs).map(([name, value]) => [value].flat(9).some((part) => part || part === 0) && h('div', h('dt', name), h('dd', value))));

/** The steps of a route explanation. @param {Route} [route] */
export const steps = (route) =>
  route && h('section', h('h2', `${route.reachable ? 'Reachable' : 'Not reachable'} from ${route.from}`),
    h('ol', route.steps?.map(({ name, ok, detail }) => h('li', mark(ok ? 'up' : 'down'), h('b', name), detail))));

/** An empty state. @param {string} title @param {Children[]} lines */
export const empty = (title, ...lines) => h('section.empty', h('h2', title), lines.map((line) => h('p', line)));

/** A load error, with the age of any stale data. @param {Partial<Live<unknown>>} live */
export const problem = ({ error, value, at = 0 }) =>
  error && h('p.problem', { role: 'alert' }, `${error.message}${value ? `; this data is ${span((Date.now() - at) / 1_000)} old` : ''}`);

/** A segmented control. @param {string[]} names @param {string} current @param {(name: string) => unknown} choose */
export const choice = (names, current, choose) =>
  h('div.choice', names.map((name) => h('button', { type: 'button', 'aria-pressed': String(name === current), onclick: () => choose(name) }, name)));

export const copyable = (text = '') =>
  h('div.code', h('pre', text), button('Copy', async () => {
    // `navigator.clipboard` requires a secure context.
    getSelection()?.selectAllChildren(/** @type {Element} */ (document.querySelector('.code pre')));
    document.execCommand('copy');
    return 'Copied';
  }));

/** @type {{ text?: string, isBad?: boolean }} */
let result = {};
let timer = 0;

/** A toast with the last action's result. */
export const notice = () => h('div.notice', { role: 'status', hidden: !result.text, class: result.isBad && 'bad' }, result.text);

/** Runs `work` and shows its result or error. @param {() => Promise<string>} work */
export async function attempt(work) {
  result = await work().then((text) => ({ text }), (error) => ({ text: error.message, isBad: true }));
  clearTimeout(timer);
  timer = setTimeout(() => (result = {}), NOTICE_MS);
  redraw();
}

/** The pending confirmation. */
let asked = '';

/** A button that runs `work`. If `question` is set, a second click must confirm it. @param {string} name @param {() => Promise<string>} work @param {string} [question] */
export function button(name, work, question = '') {
  const isAsked = question && asked === question;
  const press = () => {
    asked = isAsked ? '' : question;
    if (!asked) attempt(work);
    else setTimeout(() => (asked = ''), SURE_MS);
  };
  return h('button', { type: 'button', class: isAsked && 'danger', onclick: press }, isAsked ? question : name);
}
