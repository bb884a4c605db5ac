// What was called, by whom, and what failed. Every row links to this page with one more filter.
import { reasonName } from '../../core/format.js';
import { may, mayEverywhere } from '../../core/identity.js';
import { poll } from '../../core/poll.js';
import { link, namespace, param, setParams, withParams } from '../../core/router.js';
import { html } from '../../core/view.js';
import { choice } from '../../ui/forms.js';
import { icon } from '../../ui/icons.js';
import { card, empty, groupChooser, loaded, missingNodes, moreLink, pageHeader, tabs } from '../../ui/layout.js';
import { deviceHref, groupHref } from '../../ui/links.js';
import { problemCard, problemsHere } from '../../ui/problems.js';
import { breakdown, callCharts, failureTable } from '../../ui/statistics.js';

/** @type {Record<string, string>} */
const WINDOWS = { '5m': '300s', '15m': '900s', '1h': '3600s' };
const FILTERS = ['group', 'action', 'caller', 'device', 'reason', 'node'];
const MORE_ROWS = 100;
const ROWS = 10;

const chosenWindow = () => (Object.hasOwn(WINDOWS, param('window')) ? param('window') : '5m');

/** The tabs that this page shares with the sampled calls. @param {'calls' | 'samples'} current */
export const callTabs = (current) =>
  tabs([
    ['Statistics', link(['calls'], { group: param('group') }), current === 'calls'],
    ['Sampled calls', link(['samples'], { group: param('group') }), current === 'samples'],
  ]);

/** @type {Page} */
export function statisticsPage(signal) {
  const isAllowed = () => Boolean(param('all')) || may('read', [param('group')]);
  const statistics = poll(signal, 'GetCallStatistics', () => isAllowed() && {
    ...(param('all') ? { all_namespaces: true } : { namespace: namespace() }),
    group: param('group'),
    action: param('action'),
    caller: param('caller'),
    device_id: param('device'),
    reason: param('reason') ? `REASON_${param('reason')}` : undefined,
    node: param('node'),
    window: WINDOWS[chosenWindow()],
    limit: param('more') ? MORE_ROWS : ROWS,
    failures_first: Boolean(param('failed')),
  });
  const activity = poll(signal, 'GetActivity', () => isAllowed() && !param('node') && {});

  /** @param {Statistics} value */
  function content(value) {
    if (!value.total?.calls) {
      return html`
        ${missingNodes(value)}
        ${card({}, empty('calls', 'No matching calls in this period', 'Choose a longer period, or remove a filter.'))}`;
    }
    const top = (title = '', /** @type {Breakdown} */ kind, /** @type {View} */ action = null) => {
      const more = !param('more') && value[kind]?.length === ROWS && moreLink(withParams({ more: '1' }), 'Show more');
      return card(
        { title, note: param('failed') && kind !== 'reasons' && 'by failures', action: action || more },
        breakdown(value, kind, withParams),
      );
    };
    return html`
      ${missingNodes(value)}
      ${callCharts(value, withParams, activity.value)}
      <div class="grid three">
        ${top('Groups', 'groups', param('group') && moreLink(groupHref(param('group')), 'Open group'))}
        ${top('Callers', 'callers')}
        ${top('Failures by reason', 'reasons')}
        ${top('Actions', 'actions')}
        ${top('Devices', 'devices', param('device') && moreLink(deviceHref(param('device')), 'Open device'))}
        ${top('Nodes', 'nodes', param('node') && moreLink(link(['nodes', param('node')]), 'Open node'))}
      </div>
      ${card({ title: 'Recent failures' }, failureTable(value.recent_failures, withParams))}`;
  }

  return () => html`
    ${pageHeader({
      title: 'Calls',
      actions: html`
        ${mayEverywhere('read') && choice(
          ['This namespace', 'All'],
          param('all') ? 'All' : 'This namespace',
          (name) => setParams({ all: name === 'All' ? '1' : '' }),
        )}
        ${choice(Object.keys(WINDOWS), chosenWindow(), (window) => setParams({ window }))}`,
    })}
    ${callTabs('calls')}
    ${activeFilters()}
    ${problemCard(
      problemsHere(({ group, reason }) => group === param('group') && reason && reasonName(reason) === param('reason')),
    )}
    ${isAllowed() ? loaded(statistics, content) : card({}, groupChooser('read', (group) => withParams({ group })))}`;
}

function activeFilters() {
  const active = FILTERS.filter((name) => param(name));
  return html`
    <nav class="chips" aria-label="Filters">
      <a href=${withParams({ failed: param('failed') ? '' : '1' })}
        aria-current=${Boolean(param('failed'))}><i class="dot bad" />Failures first</a>
      ${active.map((name) => html`
        <a key=${name} href=${withParams({ [name]: '' })} aria-current="true" title="Remove this filter">
          ${name}<b>${param(name)}</b>${icon('close')}
        </a>`)}
      ${!active.length && html`<span class="soft">Select any row to filter by it.</span>`}
    </nav>`;
}
