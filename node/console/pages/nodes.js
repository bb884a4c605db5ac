// The list of nodes, and the page of one node.
import { cluster, nodes } from '../core/cluster.js';
import { bytes, capitalize, count, enumName, millis, plural, seconds } from '../core/format.js';
import { can, may, mayEverywhere } from '../core/identity.js';
import { ON_DEMAND, poll } from '../core/poll.js';
import { link, namespace } from '../core/router.js';
import { html } from '../core/view.js';
import { activityCharts } from '../ui/activity.js';
import { healthDistribution } from '../ui/health.js';
import { badge, callout, card, empty, facts, loadError, loaded, moreLink, pageHeader } from '../ui/layout.js';
import { downNodes, nodeFindings, problemCard } from '../ui/problems.js';
import { breakdown } from '../ui/statistics.js';
import { table } from '../ui/table.js';

/** @param {Cluster} cluster @returns {{ tone: Tone, title: string, advice: string }} */
export function faultTolerance({ has_quorum: hasQuorum, failure_tolerance: spare, voters = 0 }) {
  if (!hasQuorum) {
    return {
      tone: 'bad',
      title: 'Quorum lost',
      advice: 'Nodes still serve their own devices. No device can attach until a majority of the voters is up.',
    };
  }
  if (spare) {
    return {
      tone: 'good',
      title: `Tolerates the loss of ${spare} of ${voters} voters`,
      advice: 'If a node fails, its devices reconnect to the others.',
    };
  }
  if (voters < 2) return {
    tone: 'warn',
    title: 'Single voter: no fault tolerance',
    advice: 'Add two more nodes to the cluster.',
  };
  return {
    tone: 'warn',
    title: 'Degraded: cannot lose another voter',
    advice: 'Restart the missing nodes, or remove them: rollcall nodes remove NAME',
  };
}

/** @param {ClusterNode} node */
function stateBadge({ state }) {
  const name = enumName(state, 'NODE_STATE_');
  return badge(name === 'up' ? 'good' : name === 'down' ? 'bad' : 'warn', capitalize(name));
}

const role = (/** @type {ClusterNode} */ node) => capitalize(enumName(node.role, 'NODE_ROLE_'));
const devicesHref = (name = '', health = '') => link(['devices'], { q: `node:${name}`, health });

/** @param {ClusterNode[]} [list] @param {Column<ClusterNode>[]} [more] additional columns */
export const nodeTable = (list = [], more = []) =>
  table(list, (node) => node.name, [
    {
      title: 'Node',
      class: 'subject',
      cell: ({ name }) => html`<a class="row" href=${link(['nodes', name])}>${name}</a>`,
    },
    { title: 'State', cell: stateBadge },
    { title: 'Role', cell: (node) => `${role(node)}${node.zone ? ` in ${node.zone}` : ''}` },
    ...more,
    { title: 'Version', class: 'wide soft', cell: (node) => node.version },
    { title: html`Devices<small>all namespaces</small>`, class: 'number', cell: (node) => count(node.sessions) },
  ]);

/** @type {Page} */
export const nodesPage = () => () => {
  const tolerance = cluster.value && !cluster.error && faultTolerance(cluster.value);
  return html`
    ${pageHeader({ title: 'Nodes' })}
    ${tolerance && callout(tolerance.tone, tolerance.title, tolerance.advice)}
    ${card({}, loaded(nodes, (value) => nodeTable(value.nodes, [
      { title: 'API address', class: 'wide', cell: (node) => html`<code>${node.api_addr}</code>` },
      { title: 'Peer address', class: 'wide', cell: (node) => html`<code>${node.peer_addr}</code>` },
    ])))}
    ${cluster.value && card({ title: 'Cluster' }, facts({
      ID: html`<code>${cluster.value.cluster_id}</code>`,
      Leader: cluster.value.leader
        ? html`<a href=${link(['nodes', cluster.value.leader])}>${cluster.value.leader}</a>`
        : 'None',
      Term: count(cluster.value.term),
      'Feature level': cluster.value.feature_level,
      Registry: `${plural(cluster.value.devices, 'device')} in all namespaces`,
    }))}`;
};

/** @type {Page} */
export function nodePage(signal, name) {
  const activity = poll(signal, 'GetActivity');
  const scope = mayEverywhere('read') ? { all_namespaces: true } : may('read') && { namespace: namespace() };
  const statistics = poll(signal, 'GetCallStatistics', () =>
    scope && { ...scope, node: name, window: '900s', limit: 5 });
  const devices = poll(signal, 'ListDevices', () =>
    may('read') && { namespace: namespace(), node: name, with_counts: true, page_size: 1 });
  // The checks write to the disk and the audit log, so they are not polled.
  /** @type {Polled<Examination> | undefined} */
  let examination;
  const examine = () => (examination = poll(signal, 'ExamineNode', () => ({ name }), ON_DEMAND));

  const isAboutNode = (/** @type {Problem} */ problem) => problem.nodes?.some((node) => node.name === name);
  const callsHref = (/** @type {Params} */ filters) =>
    link(['calls'], { node: name, window: '15m', all: mayEverywhere('read') ? '1' : '', ...filters });
  const top = (title = '', /** @type {Breakdown} */ kind) =>
    card(
      { title, note: mayEverywhere('read') ? 'all namespaces, 15 min' : 'last 15 min', action: moreLink(callsHref({})) },
      loaded(statistics, (value) => breakdown(value, kind, callsHref)),
    );

  return () => {
    const node = nodes.value?.nodes?.find((one) => one.name === name);
    if (!node) {
      return html`${pageHeader({ title: name, parent: 'nodes' })}
        ${card({}, loaded(nodes, () => empty('nodes', 'The cluster has no node of this name')))}`;
    }
    const isThisNode = name === cluster.value?.node;
    const unreachable = activity.value?.nodes?.find((one) => one.node === name)?.problem;
    const address = (text = '') => text && html`<code>${text}</code>`;
    return html`
      ${pageHeader({
        title: name,
        parent: 'nodes',
        status: stateBadge(node),
        summary: `${role(node)}${node.zone ? ` in ${node.zone}` : ''}${isThisNode
          ? '. This node serves the console that you are using.'
          : ''}`,
        actions: isThisNode && can('ExamineNode') && html`<button onClick=${examine}>Run self-checks</button>`,
      })}
      ${loadError(nodes)}
      ${isThisNode && cluster.value?.readiness !== 'ready'
        && callout('warn', cluster.value?.ready ? 'Degraded' : 'Not ready', cluster.value?.readiness)}
      ${problemCard([...downNodes(), ...nodeFindings()].filter(isAboutNode))}
      ${examination && card({ title: 'Self-checks' }, loaded(examination, selfChecks))}
      ${unreachable
        ? callout('warn', `${name} did not report its activity`, capitalize(unreachable))
        : loaded(activity, (value) => activityCharts(value, name))}
      <div class="grid two">
        ${card({ title: 'Details' }, facts({
          Version: node.version,
          'Feature level': node.feature_level,
          'API address': address(node.api_addr),
          'Device address': address(node.device_addr),
          'Peer address': address(node.peer_addr),
          'Metrics address': address(node.http_addr),
        }))}
        ${may('read') && card({
          title: 'Devices',
          note: `in ${namespace() || 'default'}`,
          action: moreLink(devicesHref(name)),
        },
          loaded(devices, (list) =>
            (list.health_counts
              ? healthDistribution(list, (health) => devicesHref(name, health))
              : empty('devices', list.devices ? 'No health reported' : 'No devices'))))}
      </div>
      ${scope && !unreachable && html`
        <div class="grid three">
          ${top('Top groups', 'groups')}
          ${top('Top callers', 'callers')}
          ${top('Failures by reason', 'reasons')}
        </div>`}`;
  };
}

/** @param {Examination} result */
const selfChecks = (result) => html`
  ${result.start_problems?.map((text) => callout('bad', capitalize(text)))}
  ${result.start_warnings?.map((text) => callout('warn', capitalize(text)))}
  ${result.names?.map(({ name, error }) => error && callout('bad', `Cannot resolve ${name}`, error))}
  ${facts({
    Readiness: result.readiness,
    'Disk sync': millis(seconds(result.fsync) * 1_000),
    'Free disk space': `${bytes(result.disk_free_bytes)} of ${bytes(result.disk_bytes)}`,
    'Open files': `${count(result.open_files)} of ${result.open_files_limit
      ? count(result.open_files_limit)
      : 'unlimited'}`,
    'Lease remaining': millis(seconds(result.lease_remaining) * 1_000),
    'Calls in flight': count(result.calls_in_flight),
  })}`;
