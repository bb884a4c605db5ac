// The console's entry point: routing, layout and keyboard shortcuts.
import { accessPage, tokenForm } from './access.js';
import { callPage } from './call.js';
import { clusterPage } from './cluster.js';
import { devicePage } from './device.js';
import { devicesPage } from './devices.js';
import { h, redraw } from './dom.js';
import { groupPage, groupsPage } from './groups.js';
import { cluster } from './live.js';
import { can, me } from './me.js';
import { link, place } from './routes.js';
import { notice } from './ui.js';
import { mark, setClock } from './words.js';

/** Each page's required method, main view and detail view. @type {Record<string, [string, Page, Page?]>} */
const PAGES = {
  cluster: ['GetCluster', clusterPage],
  devices: ['ListDevices', devicesPage, devicePage],
  groups: ['ListGroups', groupsPage, groupPage],
  call: ['Invoke', callPage],
  access: ['WhoAmI', accessPage],
};

let current = '';
let leaving = new AbortController();
/** @type {() => Children[]} */
let view;

/** Opens the page for the current URL. */
function go() {
  leaving.abort();
  leaving = new AbortController();
  const here = place();
  const [first, name] = here.path;
  current = first in PAGES ? first : can('GetCluster') ? 'cluster' : 'access';
  const [, all, one] = PAGES[current];
  document.title = `${name || current} – Rollcall`;
  view = ((name && one) || all)(here, leaving.signal);
  redraw(page);
}

function page() {
  const { value, error, at } = cluster;
  if (error?.status === 401) return signIn(error.message);
  if (value) setClock(Date.parse(value.clock) - at);
  const isWell = value?.has_quorum && !error;
  return [
    h('header.top', h('a.brand', { href: '#/' }, 'Rollcall'),
      h('nav', Object.entries(PAGES).map(([name, [needed]]) => can(needed) && h('a', { href: link([name]), 'aria-current': name === current && 'page' }, name))),
      (value || error) && h('span', mark(isWell ? 'up' : 'down'), isWell ? value.node : error ? 'unreachable' : 'no quorum')),
    h('main', { key: place().path.join('/') }, view()),
    notice(),
  ];
}

/** The view for unauthenticated users. */
const signIn = (problem = '') => [h('main', h('section.empty', h('h1', 'Sign in'), h('p', problem), tokenForm()))];

/** `/` focuses the search, arrows move between rows, Escape goes back. @param {KeyboardEvent} event */
function press(event) {
  const target = /** @type {HTMLElement} */ (event.target);
  const search = document.getElementById('search');
  const isTyping = target.matches('input, textarea');
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (event.key === 'Escape' && isTyping) target.blur();
  else if (event.key === 'Escape' && place().path[1]) history.back();
  else if (event.key === '/' && !isTyping) search ? search.focus() : (location.hash = link(['devices']));
  else if (step && (!isTyping || target === search)) {
    const rows = /** @type {HTMLElement[]} */ ([search, ...document.querySelectorAll('a.row')].filter(Boolean));
    rows[Math.max(rows.indexOf(target), 0) + step]?.focus();
  } else return;
  event.preventDefault();
}

addEventListener('hashchange', ({ oldURL }) => {
  go();
  // When returning to a list, focus the row that was opened.
  requestAnimationFrame(() => /** @type {HTMLElement?} */ (document.querySelector(`a.row[href="${new URL(oldURL).hash}"]`))?.focus());
});
addEventListener('keydown', press);
// Keep relative times current.
setInterval(() => redraw(), 1_000);
if (me.open || !me.problem) go();
else redraw(() => signIn(me.problem));
