// The devices page: search and a virtualised list.
import { h, redraw } from './dom.js';
import { ownGroups } from './groups.js';
import { cluster, nodes } from './live.js';
import { can, may } from './me.js';
import { Roll } from './roll.js';
import { link } from './routes.js';
import { choice, copyable, empty, problem } from './ui.js';
import { count, mark, moment, reason, stateOf } from './words.js';

/** Off-screen rows rendered for keyboard navigation. */
const SPARE = 12;
/** The next page is fetched when this many loaded rows remain. */
const AHEAD = 200;
const STATES = ['All', 'Connected', 'Gone'];
const LABELS = ['All', 'Connected', 'Disconnected'];

/** The current list and its URL, kept across navigation. */
let roll = new Roll('', '');
let address = '';
/** The previous list, shown until a new search has results. */
let former = roll;

/** @type {Page} */
export function devicesPage({ params }, signal) {
  const [text, state] = [params.get('q') ?? '', params.get('state') ?? STATES[0]];
  if (address !== location.hash) {
    address = location.hash;
    former = roll;
    roll = new Roll(text, state);
  }
  const isAllowed = may('read', [roll.query.group || '*']);
  if (isAllowed && can('WatchDevices')) roll.follow(signal);
  else if (isAllowed) roll.more();
  // Restore the scroll position between rendering and painting.
  redraw();
  requestAnimationFrame(() => document.querySelector('.roll')?.scrollTo(0, roll.top));

  const go = (q = '', state = '') => location.replace(link(['devices'], { q, state }));
  return () => {
    roll.settle();
    const shown = roll.rows.length || roll.isComplete || roll.error ? roll : former;
    return [
      h('header.bar', h('h1', 'Devices'),
        h('input.search', {
          id: 'search', type: 'search', value: text, placeholder: 'id, group:sign, site=hz1', 'aria-label': 'Search',
          // Debounce typing.
          oninput: ({ target }) => setTimeout((typed = '') => typed === target.value && go(typed, state), 200, target.value),
        }),
        choice(LABELS, LABELS[STATES.indexOf(state)], (name) => go(text, STATES[LABELS.indexOf(name)]))),
      problem(roll),
      !isAllowed ? ownGroups() : shown.rows.length ? list(shown) : shown.isComplete && nothing(text || state !== STATES[0]),
    ];
  };
}

/** @param {Roll} roll */
function list(roll) {
  const height = innerWidth > 700 ? 32 : 52;
  const first = Math.max(Math.floor(roll.top / height) - SPARE, 0);
  const end = first + Math.ceil(innerHeight / height) + 2 * SPARE;
  if (end + AHEAD > roll.rows.length) roll.more();
  const rows = roll.rows.slice(first, end).map(({ id, device }, at) =>
    h('div.device', { key: id, role: 'row', 'aria-rowindex': first + at + 1 }, cells(device).map((cell) => h('span', { role: 'cell' }, cell))));
  return h('div.list', { role: 'table', 'aria-label': 'Devices', 'aria-rowcount': roll.isComplete ? roll.rows.length : -1 },
    h('div.head', { role: 'row' }, ['device', 'connected to', 'groups', 'labels'].map((name) => h('span', { role: 'columnheader' }, name))),
    h('div.roll', { role: 'rowgroup', onscroll: ({ target }) => (roll.top = target.scrollTop) },
      h('div', { style: { height: `${roll.rows.length * height}px`, paddingTop: `${first * height}px` } }, rows)),
    h('footer', `${count(roll.rows.length)}${roll.isComplete ? '' : ` of ${count(cluster.value?.devices)}`} devices`));
}

/** @param {Device} device */
const cells = (device) => [
  [mark(stateOf(device)), h('a.row', { href: link(['devices', device.device_id]), title: device.device_id }, device.device_id)],
  device.session?.node ?? h('span.soft', !device.enabled ? 'disabled' : device.disconnect_time ? [moment(device.disconnect_time), `, ${reason(device.disconnect_reason)}`] : 'disconnected'),
  device.groups?.join(' '),
  h('span.soft', Object.entries(device.labels ?? {}).map((label) => label.join('=')).join(' ')),
];

/** @param {string | boolean} searched */
const nothing = (searched) =>
  searched ? empty('No matching devices', h('a', { href: link(['devices']) }, 'Show all devices'))
    : empty('No devices yet', 'Attach one and it will appear here:',
      copyable(`rollcall-agent --server ${location.protocol}//${nodes.value?.nodes?.[0]?.device_addr ?? `${location.hostname}:${Number(location.port) + 1}`} --device-id phone-1 --group sign --action echo=echo`));
