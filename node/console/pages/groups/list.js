// The groups of a namespace, with their devices, recent calls and policies.
import { compareNames, count, percent, plural } from '../../core/format.js';
import { may } from '../../core/identity.js';
import { SLOW_INTERVAL_MS, poll } from '../../core/poll.js';
import { link, namespace, param } from '../../core/router.js';
import { html } from '../../core/view.js';
import { filterField } from '../../ui/forms.js';
import { callout, card, empty, groupChooser, loaded, pageHeader, tag } from '../../ui/layout.js';
import { groupDevicesHref, groupHref, policyHref } from '../../ui/links.js';
import { problemBadge, problemsHere } from '../../ui/problems.js';
import { latency, numbers } from '../../ui/statistics.js';
import { pager, table } from '../../ui/table.js';

const PAGE_SIZE = 500;
const STATISTICS_ROWS = 100;

/** @type {Page} */
export function groupsPage(signal) {
  if (!may('read')) return () => html`${pageHeader({ title: 'Groups' })}${card({}, groupChooser('read', groupHref))}`;
  const groups = poll(signal, 'ListGroups', () => ({
    namespace: namespace(),
    page_size: PAGE_SIZE,
    page_token: param('page'),
  }));
  const policies = poll(
    signal, 'ListGroupPolicies', () => ({ namespace: namespace(), page_size: 1_000 }), SLOW_INTERVAL_MS,
  );
  const statistics = poll(signal, 'GetCallStatistics', () => ({ namespace: namespace(), limit: STATISTICS_ROWS }));

  /** @param {Responses['ListGroups']} page */
  function rows({ groups: withDevices = [], next_page_token: next }) {
    const policyOf = new Map(policies.value?.policies?.map((policy) => [policy.group ?? '', policy]));
    const countsOf = new Map(statistics.value?.groups?.map((row) => [row.name, row.counts]));
    /**
     * A group may have only a policy. Which ones do is known only if one page has all groups.
     * @type {Map<string, Group>}
     */
    const all = new Map(
      next || param('page') ? [] : [...policyOf.keys()].filter(Boolean).map((name) => [name, { name }]),
    );
    for (const group of withDevices) all.set(group.name, group);
    const search = param('q').toLowerCase();
    const shown = [...all.values()].filter(({ name }) => name.toLowerCase().includes(search)).sort(
      (one, other) => compareNames(one.name, other.name),
    );
    if (!all.size) return empty(
      'groups',
      'No groups yet',
      'A group exists as soon as a device names it.',
      html`<a href=${link(['devices'])}>Attach a device</a>`,
    );

    /**
     * A cell of statistics, which cover only the busiest groups.
     * @param {(counts: ReturnType<typeof numbers>) => View} text
     */
    const statistic = (text, failed = '') => (/** @type {Group} */ { name }) =>
      statistics.value && (countsOf.has(name) || countsOf.size < STATISTICS_ROWS)
      && html`<a href=${link(['calls'], { group: name, failed })}>${text(numbers(countsOf.get(name)))}</a>`;
    return html`
      ${search && (next || param('page')) && callout('info', 'The search covers only the groups on this page')}
      ${table(shown, ({ name }) => name, [
        {
          title: 'Group',
          class: 'subject',
          cell: ({ name }) => html`
            <a class="row" href=${groupHref(name)}>${name}</a>
            ${problemsHere(({ group }) => group === name)
              .filter(({ kind }, at, all) => all.findIndex((other) => other.kind === kind) === at)
              .map((problem) => [' ', problemBadge(problem)])}`,
        },
        {
          title: 'Connected',
          class: 'number',
          cell: ({ name, connected, devices }) => html`
            <a href=${groupDevicesHref(name, { state: 'Connected' })}>${count(connected)}</a>
            <a class="soft" href=${groupDevicesHref(name)}> of ${count(devices)}</a>`,
        },
        { title: 'Calls, 5 min', class: 'number wide', cell: statistic(({ calls }) => count(calls)) },
        {
          title: 'Failed',
          class: 'number',
          cell: statistic(
            ({ calls, failures }) => html`<span class=${failures ? 'bad' : 'soft'}>${percent(failures, calls)}</span>`,
            '1',
          ),
        },
        { title: 'Mean', class: 'number wide', cell: statistic(({ meanMs }) => latency(meanMs)) },
        {
          title: 'Actions',
          class: 'wide',
          cell: ({ actions = [] }) =>
            [actions.slice(0, 3).map((action) => tag(action)), actions.length > 3 && `+${actions.length - 3}`],
        },
        {
          title: 'Policy',
          class: 'wide',
          cell: ({ name }) =>
            policyOf.has(name) && html`<a href=${policyHref(name)}>${describe(policyOf.get(name))}</a>`,
        },
      ])}
      ${pager(groups, { shown: shown.length, next })}`;
  }

  return () => html`
    ${pageHeader({ title: 'Groups', actions: html`<a class="button" href=${policyHref('')}>Namespace policy</a>` })}
    <div class="toolbar">${filterField('q', { label: 'Search', placeholder: 'Search by name', isSearch: true })}</div>
    ${card({}, loaded(groups, rows))}`;
}

/** @param {Policy} [policy] */
const describe = ({ rules, webhook, default_timeout: defaultTimeout, max_timeout: maxTimeout } = {}) =>
  [rules && plural(rules.length, 'rule'), (defaultTimeout || maxTimeout) && 'timeouts', webhook && 'webhook']
    .filter(Boolean)
    .join(', ');
