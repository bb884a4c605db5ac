// The fleet by the values of one label, or by agent. Each count links to the list of its devices.
import { rpc } from '../../core/api.js';
import { capitalize, count, percent, plural } from '../../core/format.js';
import { may } from '../../core/identity.js';
import { pollWith } from '../../core/poll.js';
import { link, namespace, param, withParams } from '../../core/router.js';
import { labelTerm, parseSearch, quote } from '../../core/search.js';
import { html } from '../../core/view.js';
import { filterField } from '../../ui/forms.js';
import { card, empty, groupChooser, loaded, pageHeader } from '../../ui/layout.js';
import { AGENT_LABEL } from '../../ui/links.js';
import { table } from '../../ui/table.js';
import { deviceSearch, deviceTabs, searchError } from './list.js';

/** Further keys are offered in a field. */
const SHOWN_KEYS = 10;

/** @typedef {LabelCounts & { label: string, search: string }} Counted A response with its request. */
/** @typedef {{ key: string, name: View, counts: DeviceCounts, search?: string }} Row */

const chosenLabel = () => param('by') || AGENT_LABEL;
const titleOf = (label = '') => (label === AGENT_LABEL ? 'Agent version' : label);

/** @type {Page} */
export function labelsPage(signal) {
  const isAllowed = () => may('read', [parseSearch(param('q')).group ?? '']);
  const counted = pollWith(
    signal,
    () => !searchError() && isAllowed() && { label: chosenLabel(), search: param('q') },
    async ({ label, search }, attempt) => {
      const query = { namespace: namespace(), ...parseSearch(search) };
      return { label, search, ...(await rpc('CountDevices', { query, label }, { signal: attempt })) };
    },
  );
  const content = () => {
    if (searchError()) return empty('search', 'This search is not valid', capitalize(searchError()));
    if (!isAllowed()) return groupChooser('read', (group) => withParams({ q: `group:${quote(group)}` }));
    return loaded(counted, valueTable);
  };
  return () => html`
    ${pageHeader({
      title: 'Devices',
      summary: counted.value && !counted.isOutdated
        ? plural(counted.value.total?.devices, param('q') ? 'matching device' : 'device')
        : '\u00a0',
    })}
    ${deviceTabs('labels')}
    <div class="toolbar">${deviceSearch()}${labelChooser(counted.value?.label_keys)}</div>
    ${card({}, content())}`;
}

/** @param {string[]} [keys] */
const labelChooser = (keys = []) => html`
  <nav class="chips" aria-label="Label">
    ${[...new Set([AGENT_LABEL, ...keys.slice(0, SHOWN_KEYS), chosenLabel()])].map((key) => html`
      <a key=${key} href=${withParams({ by: key === AGENT_LABEL ? '' : key })} aria-current=${key === chosenLabel()}>
        <span>${titleOf(key)}</span>
      </a>`)}
  </nav>
  ${keys.length > SHOWN_KEYS && filterField('by', { label: 'Another label', suggestions: keys })}`;

/** @param {Counted} counted */
function valueTable({ label, search, total, values = [], other_values: others = {}, unlabelled = {} }) {
  if (!total?.devices) return empty('devices', search ? 'No matching devices' : 'No devices yet');
  const searchFor = (value = '') =>
    (label in parseSearch(search).labels ? search : `${search} ${labelTerm(label, value)}`.trim());
  const remainder = (name = '', /** @type {DeviceCounts} */ counts) =>
    ({ key: name, name: html`<span class="soft">${name}</span>`, counts });
  /** No search selects the last two rows, so they have no links. @type {Row[]} */
  const rows = [
    ...values.map(({ value = '', counts = {} }) =>
      ({ key: `=${value}`, name: value || html`<i class="soft">empty</i>`, counts, search: searchFor(value) })),
    remainder('Other values', others),
    remainder(label === AGENT_LABEL ? 'Not reported' : 'Without this label', unlabelled),
  ].filter(({ counts }) => counts.devices);

  const listLink = (/** @type {Row} */ { search: q }, /** @type {View} */ text, state = '', kind = '') =>
    (q ? html`<a class=${kind} href=${link(['devices'], { q, state })}>${text}</a>` : html`<span>${text}</span>`);
  const share = (/** @type {Row} */ { counts }) => html`
    <span class="meter" title=${percent(Number(counts.devices), Number(total.devices))}>
      <i class="accent" style=${{ width: `${(100 * Number(counts.devices)) / Number(total.devices)}%` }} />
    </span>`;
  return table(rows, ({ key }) => key, [
    { title: titleOf(label), class: 'id', cell: (row) => listLink(row, row.name, '', 'row') },
    { title: 'Share', class: 'grow wide', cell: share },
    { title: 'Devices', class: 'number', cell: (row) => listLink(row, count(row.counts.devices)) },
    { title: 'Connected', class: 'number', cell: (row) => listLink(row, count(row.counts.connected), 'Connected') },
    {
      title: 'Missing',
      class: 'number wide',
      cell: (row) => listLink(row, count(row.counts.missing), 'Missing', row.counts.missing ? 'bad' : 'soft'),
    },
  ]);
}
