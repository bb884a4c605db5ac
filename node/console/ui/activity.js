// The charts of `GetActivity`: calls, failures, latency and devices of the last 15 minutes.
import { compact, count, millis, percent, rate, seconds, timeOfDay } from '../core/format.js';
import { mayEverywhere } from '../core/identity.js';
import { link } from '../core/router.js';
import { html } from '../core/view.js';
import { chart } from './chart.js';
import { card, figure } from './layout.js';

/** A cluster that started recently gets a shorter time axis, but not shorter than this. */
const MIN_SPAN_SECONDS = 180;
/** The headline numbers cover this period, so that a single failure stays visible. */
const HEADLINE_SECONDS = 60;

/** @param {(number | null)[]} values */
const sum = (values) => values.reduce((/** @type {number} */ total, value) => total + (value ?? 0), 0);

/** The end of the newest interval, in seconds since the epoch. @param {Activity} activity */
const endOf = ({ clock, interval }) => Math.floor(Date.parse(clock) / 1_000 / seconds(interval)) * seconds(interval);

/**
 * The nodes that started later than the others, and after the time `since`. A node stores its calls in
 * memory, so the counts before `completeFrom` lack them.
 * @param {Activity} [activity]
 */
export function lateStarts(activity, since = 0) {
  if (!activity) return {};
  const running = (activity.nodes ?? []).filter(({ problem }) => !problem);
  const longest = Math.max(...running.map(({ calls = [] }) => calls.length));
  // The nodes' intervals are not aligned, so those that started together may differ by one.
  const late = running.filter(({ calls = [] }) => calls.length < longest - 1)
    .map(({ node, calls = [] }) => ({ node, time: endOf(activity) - calls.length * seconds(activity.interval) }))
    .filter(({ time }) => time > since);
  if (!late.length) return {};
  const starts = late.map(({ node, time }) => `${node} before ${timeOfDay(time * 1_000)}`).join(', ');
  return {
    completeFrom: Math.max(...late.map(({ time }) => time)),
    notice: `The shaded part lacks any calls of ${starts}, because a node’s counts begin at its start.`,
  };
}

/** @param {Activity} activity @param {string} [node] restricts the charts to one node */
export function activityCharts(activity, node) {
  const { nodes = [], interval: duration } = activity;
  const interval = seconds(duration);
  const included = nodes.filter((one) => !node || one.node === node);
  const missing = included.filter(({ problem }) => problem).map((one) => one.node);
  const length = Math.max(MIN_SPAN_SECONDS / interval, ...included.map(({ calls = [] }) => calls.length));
  const end = endOf(activity);
  const { completeFrom, notice } = lateStarts({ ...activity, nodes: included });
  const times = Array.from({ length }, (_, at) => end - (length - 1 - at) * interval);

  /**
   * Combines the nodes' series, which all end at `end`.
   * @param {'calls' | 'failures' | 'p99_us' | 'devices'} name
   */
  const combined = (name, combine = (/** @type {number[]} */ values) => sum(values)) =>
    times.map((_, at) => {
      const values = included.flatMap((one) => one[name]?.at(at - length) ?? []);
      return values.length ? combine(values) : null;
    });
  const perSecond = (/** @type {number[]} */ values) => sum(values) / interval;
  const calls = combined('calls', perSecond);
  const failures = combined('failures', perSecond);
  const latency = combined('p99_us', (values) => Math.max(...values) / 1_000).map((value) => value || null);
  const devices = node ? combined('devices') : times.map((_, at) => activity.devices?.at(at - length) ?? null);

  const recent = (/** @type {(number | null)[]} */ values) =>
    values.slice(-HEADLINE_SECONDS / interval).filter((value) => value !== null);
  const mean = (/** @type {(number | null)[]} */ values) => sum(recent(values)) / (recent(values).length || 1);
  const callsLink = (/** @type {Params} */ filters = {}) =>
    (mayEverywhere('read') ? link(['calls'], { window: '15m', node, all: '1', ...filters }) : undefined);
  const callChart = (/** @type {ChartOptions['format']} */ format, /** @type {Series} */ series) =>
    chart({ times, format, completeFrom, series: [series] });
  const perSecondAxis = (value = 0) => `${compact(value)}/s`;

  return html`
    <div class="grid four">
      ${card({},
        figure({ label: 'Calls', value: rate(mean(calls)), note: 'last minute', href: callsLink() }),
        callChart(perSecondAxis, { label: 'Calls', colour: 'accent', values: calls }))}
      ${card({},
        figure({
          label: 'Failures',
          value: rate(mean(failures)),
          note: `${percent(mean(failures), mean(calls))} of calls`,
          href: callsLink({ failed: '1' }),
        }),
        callChart(perSecondAxis, { label: 'Failures', colour: 'bad', values: failures }))}
      ${card({},
        figure({
          label: 'Latency, p99',
          value: recent(latency).length ? millis(recent(latency).at(-1)) : '–',
          note: node ? '' : 'slowest node',
          href: callsLink(),
        }),
        callChart(millis, { label: 'p99', colour: 'info', values: latency }))}
      ${card({},
        figure({
          label: 'Connected devices',
          value: devices.at(-1) === null ? '–' : count(devices.at(-1) ?? 0),
          note: 'in all namespaces',
          href: node ? undefined : link(['nodes']),
        }),
        chart({
          times,
          integers: true,
          format: (value) => (value < 100_000 ? count(value) : compact(value)),
          series: [{ label: 'Devices', colour: 'good', values: devices }],
        }))}
    </div>
    <p class="caption soft">
      These charts cover all namespaces. ${notice}
      ${missing.length > 0 && ` The calls omit ${missing.join(', ')}, which did not respond.`}
    </p>`;
}
