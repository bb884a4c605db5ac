// The cluster page: fault tolerance, activity and nodes.
import { chart } from './chart.js';
import { h } from './dom.js';
import { cluster, live, nodes } from './live.js';
import { link } from './routes.js';
import { problem, table } from './ui.js';
import { count, mark, millis, name, seconds } from './words.js';

const INTERVAL = 5_000;

/** @type {Page} */
export function clusterPage(_, signal) {
  const activity = live(INTERVAL, signal, 'GetActivity');
  return () => {
    const is = cluster.value;
    if (!is) return [problem(cluster)];
    const [tone, title, text] = verdict(is);
    return [
      h('header.verdict', { class: tone }, h('h1', title), h('p', text)),
      problem(cluster),
      !is.ready && h('p.problem', `${is.node} is not ready: ${is.readiness}`),
      activity.value && curves(activity.value),
      h('section', h('h2', 'Nodes'), problem(nodes), nodeTable(nodes.value?.nodes)),
      h('footer', `Cluster ${is.cluster_id}, leader ${is.leader || 'none'}, term ${is.term}, ${count(is.devices)} known devices`),
    ];
  };
}

/** Returns the banner's tone, title and text. @param {Cluster} cluster */
function verdict({ has_quorum: hasQuorum, failure_tolerance: spare, voters = 0 }) {
  if (!hasQuorum) return ['bad', 'Quorum lost', 'Nodes still serve their own devices. No device can attach until a majority of voters is up.'];
  if (spare) return ['good', `Healthy: tolerates the loss of ${spare} of ${voters} voters`, 'If a node fails, its devices reconnect to the others.'];
  if (voters < 2) return ['warn', 'Single voter: no fault tolerance', 'Add two more nodes to the cluster.'];
  return ['warn', 'Degraded: cannot lose another voter', 'Restart the missing nodes, or remove them: rollcall nodes remove NAME'];
}

/** @param {Methods['GetActivity']} activity */
function curves({ nodes = [], interval: text }) {
  /** Combines all nodes' series. @param {'calls' | 'failures' | 'p99_us' | 'devices'} field @param {(...values: number[]) => number} join */
  const all = (field, join = (one, other) => one + other) => {
    const curves = nodes.map((node) => node[field] ?? []);
    const length = Math.max(...curves.map((curve) => curve.length));
    return Array.from({ length }, (_, at) => curves.map((curve) => curve[curve.length - length + at] ?? 0).reduce((one, other) => join(one, other)));
  };
  const interval = seconds(text);
  const rate = (calls = 0) => `${count(calls / interval)}/s`;
  return h('section', h('h2', 'Last 15 minutes'), h('div.charts',
    chart({ title: 'Calls', values: all('calls'), show: rate, interval }),
    chart({ title: 'Failures', tone: 'bad', values: all('failures'), show: rate, interval }),
    chart({ title: 'p99', values: all('p99_us', Math.max).map((time) => time / 1_000 || undefined), show: millis, interval }),
    chart({ title: 'Devices', tone: 'good', values: all('devices'), show: count, interval })));
}

/** @param {ClusterNode[]} [nodes] */
const nodeTable = (nodes = []) =>
  table([['node'], ['role'], ['devices', 'number'], ['API', 'wide'], ['version', 'wide']],
    nodes.map((node) => {
      const state = name(node.state, 'NODE_STATE_');
      return [
        [mark(state), h('a.row', { href: link(['devices'], { q: `node:${node.name}` }) }, node.name)],
        `${name(node.role, 'NODE_ROLE_')}${node.zone ? ` in ${node.zone}` : ''}${state === 'up' ? '' : `, ${state}`}`,
        count(node.sessions), node.api_addr, node.version,
      ];
    }));
