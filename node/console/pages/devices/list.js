// The device list. The node filters, sorts and counts, so the page holds only the visible rows.
import { deviceServers } from '../../core/cluster.js';
import { capitalize, count, enumName, plural, shellWord } from '../../core/format.js';
import { can, may, me } from '../../core/identity.js';
import { poll } from '../../core/poll.js';
import { link, namespace, param, withParams } from '../../core/router.js';
import { parseSearch } from '../../core/search.js';
import { html } from '../../core/view.js';
import { copyable, filterField } from '../../ui/forms.js';
import { HEALTH, healthBadge, healthCounts, healthOf, healthValue } from '../../ui/health.js';
import { card, empty, groupChooser, loaded, missingNodes, moment, pageHeader, tabs, tag } from '../../ui/layout.js';
import { AGENT_LABEL, deviceHref, groupDevicesHref, groupHref, labelHref } from '../../ui/links.js';
import { pager, sortOrder, table } from '../../ui/table.js';
import { exportDevices, importDevices } from './files.js';
import { Selection } from './selection.js';

const PAGE_SIZE = 50;
const INTERVAL_MS = 3_000;
const SHOWN_TAGS = 2;

/** The `DeviceOrder` for each value of the `sort` parameter. @type {Record<string, string>} */
const ORDERS = {
  id: 'DEVICE_ORDER_NATURAL',
  health: 'DEVICE_ORDER_HEALTH',
  seen: 'DEVICE_ORDER_LAST_SEEN',
  node: 'DEVICE_ORDER_NODE',
  address: 'DEVICE_ORDER_ADDRESS',
};

const chosenStates = () => param('health').split(',').filter(Boolean);

/** Why the search is invalid, or an empty string. */
export function searchError() {
  try {
    parseSearch(param('q'));
    return '';
  } catch (error) {
    return /** @type {Error} */ (error).message;
  }
}

/** The URL's filters, as fields of `ListDevicesRequest`. Throws if the search is invalid. */
const filters = () => ({
  namespace: namespace(),
  ...parseSearch(param('q')),
  connected_only: param('state') === 'Connected',
  disconnected_only: param('state') === 'Gone' || undefined,
  missing_only: param('state') === 'Missing' || undefined,
  health: chosenStates().map(healthValue),
});

/** The tabs that this page shares with the counts by label. @param {'devices' | 'labels'} current */
export const deviceTabs = (current) =>
  tabs([
    ['List', link(['devices'], { q: param('q') }), current === 'devices'],
    ['By label', link(['labels'], { q: param('q') }), current === 'labels'],
  ]);

export const deviceSearch = () =>
  filterField('q', { label: 'Search', placeholder: 'Search by ID, group:sign, node:n1 or site=hz1', isSearch: true });

/** @type {Page} */
export function devicesPage(signal) {
  const isAllowed = () => may('read', [filters().group ?? '']);
  const unknownState = () => chosenStates().find((state) => !Object.hasOwn(HEALTH, state));
  const list = poll(signal, 'ListDevices', () => !searchError() && isAllowed() && !unknownState() && {
    ...filters(),
    order: ORDERS[sortOrder('id').by],
    descending: sortOrder().isDescending,
    with_counts: true,
    page_size: PAGE_SIZE,
    page_token: param('page'),
  }, INTERVAL_MS);
  const counts = poll(signal, 'CountDevices', () =>
    !searchError() && isAllowed() && { query: { namespace: namespace(), ...parseSearch(param('q')) } });
  const refresh = () => Promise.all([list.refresh(), counts.refresh()]);
  const selection = new Selection(filters, list, refresh);
  const view = () => JSON.stringify(['q', 'state', 'health'].map((name) => param(name)));
  let shownView = view();
  addEventListener('hashchange', () => {
    if (view() !== shownView) selection.clear();
    shownView = view();
  }, { signal });

  const content = () => {
    if (searchError()) return empty('search', 'This search is not valid', capitalize(searchError()));
    if (!isAllowed()) return groupChooser('read', (group) => groupDevicesHref(group));
    if (unknownState()) return empty('search', `${unknownState()} is not a health state`, showAll());
    return loaded(list, (value) => rows(value, selection, list));
  };
  return () => html`
    ${pageHeader({
      title: 'Devices',
      summary: list.value?.total_size && !list.isOutdated
        ? `${plural(list.value.total_size, isFiltered() ? 'matching device' : 'device')}`
        : '\u00a0',
      actions: [
        can('ExportDevices') && !searchError() && isAllowed()
          && html`<button onClick=${() => exportDevices(filters())}>Export</button>`,
        can('PlanDeviceImport') && html`<button onClick=${() => importDevices(refresh)}>Import</button>`,
      ],
    })}
    ${deviceTabs('devices')}
    <div class="toolbar">${deviceSearch()}${healthFilter(list, counts.value?.total)}</div>
    ${missingNodes(list.value)}
    ${card({}, content())}
    ${selection.toolbar(list.value)}`;
}

const isFiltered = () => Boolean(param('q') || param('state') || param('health'));
const showAll = () => html`<a href=${link(['devices'])}>Show all devices</a>`;

/**
 * One link for each state that has devices or is chosen, with its count.
 * @param {Polled<DeviceList>} request
 * @param {DeviceCounts} [matching] the devices that match the search, in any state
 */
function healthFilter({ value: list = {}, isOutdated }, { missing } = {}) {
  const counts = healthCounts(list);
  const chosen = chosenStates();
  const connection = { Connected: 'Connected', Gone: 'Disconnected' }[param('state')];
  const isMissing = param('state') === 'Missing';
  const chip = (state = '') => html`
    <a key=${state} href=${withParams({ health: chosen.join() === state ? '' : state })}
      aria-current=${chosen.includes(state)} title=${HEALTH[state]}>
      <i class="dot ${state}" />${capitalize(state)}${list.health_counts && html`<b>${count(counts.get(state))}</b>`}
    </a>`;
  return html`
    <nav class="chips" aria-label="Health" aria-busy=${isOutdated}>
      <a href=${withParams({ health: '', state: '' })} aria-current=${!chosen.length && !param('state')}>All</a>
      ${connection && html`<a href=${withParams({ state: '' })} aria-current="true">${connection}</a>`}
      ${Object.keys(HEALTH).filter((state) => counts.get(state) || chosen.includes(state)).map(chip)}
      ${(missing || isMissing) && html`
        <a href=${withParams({ health: '', state: isMissing ? '' : 'Missing' })} aria-current=${isMissing}
          title="Expected to be online, but not connected"><i class="dot missing" />Missing<b>${count(missing)}</b></a>`}
    </nav>`;
}

/** @param {View[]} tags */
const firstTags = (tags) =>
  [tags.slice(0, SHOWN_TAGS), tags.length > SHOWN_TAGS && html`<span class="soft">+${tags.length - SHOWN_TAGS}</span>`];

/** @param {DeviceList} list @param {Selection} selection @param {Polled<DeviceList>} request */
function rows({ devices = [], total_size: total, next_page_token: next }, selection, request) {
  if (!devices.length) {
    if (param('page')) {
      return empty('search', 'No more devices', html`<a href=${withParams({})}>Go to the first page</a>`);
    }
    return isFiltered() ? empty('search', 'No matching devices', showAll()) : attachHint();
  }
  return html`
    ${table(devices, (device) => device.device_id, [
      can('UpdateDevice') && selection.column(devices),
      {
        title: 'Device',
        sort: 'id',
        class: 'id',
        cell: ({ device_id: id }) => html`<a class="row" href=${deviceHref(id)}>${id}</a>`,
      },
      {
        title: 'Health',
        sort: 'health',
        cell: (device) => html`${healthBadge(healthOf(device))}
          ${device.missing && html`<small class="bad reason">missing</small>`}
          ${healthOf(device) === 'offline' && device.disconnect_reason
            && html`<small class="soft wide reason">${enumName(device.disconnect_reason, 'DISCONNECT_REASON_')}</small>`}`,
      },
      {
        title: 'Groups',
        class: 'wide narrow',
        cell: ({ groups = [] }) => firstTags(groups.map((group) => tag(group, groupHref(group)))),
      },
      {
        title: 'Labels',
        class: 'wide grow',
        cell: ({ labels = {} }) =>
          firstTags(Object.entries(labels).sort().map(([key, value]) => tag(`${key}=${value}`, labelHref(key, value)))),
      },
      {
        title: 'Agent',
        class: 'widest soft',
        cell: ({ agent }) => agent && html`<a href=${labelHref(AGENT_LABEL, agent)}>${agent}</a>`,
      },
      {
        title: 'Node',
        sort: 'node',
        class: 'wide',
        cell: ({ session }) => session && html`<a href=${link(['nodes', session.node])}>${session.node}</a>`,
      },
      {
        title: 'Address',
        sort: 'address',
        class: 'wide soft',
        cell: (device) => html`<code>${device.remote_addr}</code>`,
      },
      {
        title: 'Last seen',
        sort: 'seen',
        class: 'soft time',
        cell: (device) => (device.last_seen_time || !device.disconnect_time ? moment(device.last_seen_time) : 'Unknown'),
      },
    ], 'id')}
    ${pager(request, { shown: devices.length, next, total: total ? Number(total) : undefined })}`;
}

export function attachHint() {
  // The command has no credentials.
  if (!me.open && !(me.credential === 'none' && may('attach'))) {
    return empty('devices', 'No devices yet', can('InviteDevice')
      && html`<a href=${link(['enrolment'])}>Create an enrolment token</a> to get the command that attaches one.`);
  }
  return empty('devices', 'No devices yet', 'Attach one, and it appears here:',
    copyable(
      `rollcall-agent --server ${shellWord(deviceServers().servers)} \\\n  ${namespace() && `--namespace ${shellWord(namespace())} `}`
        + '--device-id phone-1 --group sign --action echo=echo',
    ));
}
