// The overview: whether anything is wrong, and where.
import { cluster, examination, nodes, problems } from '../core/cluster.js';
import { capitalize, count, plural, span } from '../core/format.js';
import { may } from '../core/identity.js';
import { poll } from '../core/poll.js';
import { link, namespace } from '../core/router.js';
import { html } from '../core/view.js';
import { activityCharts } from '../ui/activity.js';
import { UNHEALTHY, healthBadge, healthCounts, healthDistribution, healthOf, healthValue } from '../ui/health.js';
import { icon } from '../ui/icons.js';
import { callout, card, groupChooser, loadError, loaded, missingNodes, moment, moreLink } from '../ui/layout.js';
import { deviceHref, groupHref } from '../ui/links.js';
import { isBad, nodeFindings, problemCount, problemList } from '../ui/problems.js';
import { breakdown } from '../ui/statistics.js';
import { table } from '../ui/table.js';
import { attachHint } from './devices/list.js';
import { faultTolerance, nodeTable } from './nodes.js';

const TOP_ROWS = 5;

/** @type {Page} */
export function overviewPage(signal) {
  const isReader = may('read');
  const activity = poll(signal, 'GetActivity');
  const statistics = poll(signal, 'GetCallStatistics', () => isReader && { namespace: namespace(), limit: TOP_ROWS });
  const counts = poll(signal, 'CountDevices', () => isReader && { query: { namespace: namespace() } });
  const unhealthy = poll(signal, 'ListDevices', () =>
    isReader && { namespace: namespace(), health: UNHEALTHY.map(healthValue), with_counts: true, page_size: TOP_ROWS });

  const callsHref = (/** @type {Params} */ filters) => link(['calls'], filters);
  const top = (title = '', /** @type {Breakdown} */ kind, filters = {}) =>
    card(
      { title, note: `${namespace() || 'default'}, 5 min`, action: moreLink(callsHref(filters)) },
      loaded(statistics, (value) => breakdown(value, kind, callsHref)),
    );

  return () => {
    const all = problems.value?.problems ?? [];
    const omitted = problems.value?.omitted ?? 0;
    return html`
      ${verdict(isReader ? namespaceDevices(counts) : clusterDevices())}
      ${cluster.value && !cluster.value.ready
        && callout('warn', `${cluster.value.node} is not ready`, cluster.value.readiness)}
      ${missingNodes(problems.value)}
      ${all.length > 0 && card({}, problemList(all), omitted > 0 && html`
        <footer class="pager">The list omits ${plural(omitted, 'smaller problem')} of these kinds.</footer>`)}
      ${findingsCard()}
      ${loaded(activity, (value) => activityCharts(value))}
      ${!isReader ? card({}, groupChooser('read', groupHref)) : html`
        <div class="grid three">
          ${top('Top groups', 'groups')}${top('Top callers', 'callers')}
          ${top('Failures by reason', 'reasons', { failed: '1' })}
        </div>`}
      <div class="grid two">
        ${isReader && card(
          { title: 'Devices', note: `in ${namespace() || 'default'}`, action: moreLink(link(['devices'])) },
          loaded(unhealthy, deviceHealth),
        )}
        ${card({ title: 'Nodes', action: moreLink(link(['nodes'])) }, loaded(nodes, (value) => nodeTable(value.nodes)))}
      </div>`;
  };
}

function findingsCard() {
  const findings = nodeFindings();
  const note = examination.value && `${span((Date.now() - examination.receivedAt) / 1_000)} ago, repeated every minute`;
  return (findings.length > 0 || (examination.error && !cluster.error))
    && card({ title: 'Node checks', note }, loadError(examination), problemList(findings));
}

/**
 * The health statement. It claims that all is well only if every node has reported so.
 * @returns {[Tone, string]}
 */
function statement() {
  const found = [...(problems.value?.problems ?? []), ...nodeFindings()];
  if (cluster.error) {
    return [
      'bad', cluster.error.status === 403 ? 'You may not see the cluster’s health' : 'This node is not responding',
    ];
  }
  if (cluster.value && !cluster.value.has_quorum) return ['bad', 'The cluster has lost its quorum'];
  if (found.length) {
    const tone = found.some(isBad) ? 'bad' : 'warn';
    const total = problemCount();
    return [tone, `${plural(total, 'problem')} ${total === 1 ? 'needs' : 'need'} attention`];
  }
  if (problems.error) return ['warn', `Problems are unknown: ${problems.error.message}`];
  if (!problems.value || !cluster.value) return ['neutral', 'Checking the cluster…'];
  if (problems.value.unanswered || !cluster.value.ready) {
    return ['warn', 'No problems found, but not every node is working'];
  }
  return ['good', 'No problems found'];
}

/** @param {Polled<LabelCounts>} counts */
const namespaceDevices = ({ value, error }) => value && !error && html`
  <a href=${link(['devices'], { state: 'Connected' })}>
    ${count(value.total?.connected)} of ${plural(value.total?.devices, 'device')} connected in ${namespace() || 'default'}
  </a>`;

/** For users who may not count the devices of the namespace. */
const clusterDevices = () => html`
  <a href=${link(['nodes'])}>
    ${count(cluster.value?.sessions)} of ${plural(cluster.value?.devices, 'device')} connected in all namespaces
  </a>`;

/** @param {View} devices */
function verdict(devices) {
  const [tone, title] = statement();
  const { value, error } = cluster;
  return html`
    <header class="verdict ${tone}">
      <span>${icon(tone)}</span>
      <div>
        <h1>${capitalize(title)}</h1>
        ${value && !error && html`
          <p>
            <a href=${link(['nodes'])}>${faultTolerance(value).title}</a>
            ${devices}
          </p>`}
      </div>
    </header>`;
}

/** @param {DeviceList} list */
function deviceHealth(list) {
  if (!list.health_counts) return attachHint();
  const total = Number(list.total_size ?? 0);
  const rows = () => table(list.devices ?? [], (device) => device.device_id, [
    {
      title: 'Unhealthy device',
      class: 'subject id',
      cell: ({ device_id: id }) => html`<a class="row" href=${deviceHref(id)}>${id}</a>`,
    },
    { title: 'Health', cell: (device) => healthBadge(healthOf(device)) },
    { title: 'Last seen', class: 'soft wide', cell: (device) => moment(device.last_seen_time) },
  ]);
  return html`
    ${healthDistribution(list, (health) => link(['devices'], { health }))}
    ${total > 0
      ? rows()
      : !healthCounts(list).has('unknown') && html`<p class="note">No device is failing, silent, ejected or detached.</p>`}
    ${total > TOP_ROWS && html`
      <footer class="pager">${moreLink(
        link(['devices'], { health: UNHEALTHY.join() }), `All ${count(total)} unhealthy devices`,
      )}</footer>`}`;
}
