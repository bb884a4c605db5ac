// The charts of `GetActivity`: calls, failures, latency and devices of the last 15 minutes.
import { compact, count, millis, percent, rate, seconds } from '../core/format.js';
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

/** @param {Activity} activity @param {string} [node] restricts the charts to one node */
export function activityCharts({ nodes = [], interval: duration, clock }, node) {
  const interval = seconds(duration);
  const included = nodes.filter((one) => !node || one.node === node);
  const missing = included.filter(({ problem }) => problem).map((one) => one.node);
  const length = Math.max(MIN_SPAN_SECONDS / interval, ...included.map(({ calls = [] }) => calls.length));
  const end = Math.floor(Date.parse(clock) / 1_000 / interval) * interval;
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
  const devices = combined('devices');

  const recent = (/** @type {(number | null)[]} */ values) =>
    values.slice(-HEADLINE_SECONDS / interval).filter((value) => value !== null);
  const mean = (/** @type {(number | null)[]} */ values) => sum(recent(values)) / (recent(values).length || 1);
  const callsLink = (/** @type {Params} */ filters = {}) =>
    link(['calls'], { window: '15m', node, all: mayEverywhere('read') ? '1' : '', ...filters });
  const perSecondAxis = (value = 0) => `${compact(value)}/s`;

  return html`
    <div class="grid four">
      ${card({},
        figure({ label: 'Calls', value: rate(mean(calls)), note: 'last minute', href: callsLink() }),
        chart({ times, format: perSecondAxis, series: [{ label: 'Calls', colour: 'accent', values: calls }] }))}
      ${card({},
        figure({
          label: 'Failures',
          value: rate(mean(failures)),
          note: `${percent(mean(failures), mean(calls))} of calls`,
          href: callsLink({ failed: '1' }),
        }),
        chart({ times, format: perSecondAxis, series: [{ label: 'Failures', colour: 'bad', values: failures }] }))}
      ${card({},
        figure({
          label: 'Latency, p99',
          value: recent(latency).length ? millis(recent(latency).at(-1)) : '–',
          note: node ? '' : 'slowest node',
          href: callsLink(),
        }),
        chart({ times, format: millis, series: [{ label: 'p99', colour: 'info', values: latency }] }))}
      ${card({},
        figure({
          label: 'Connected devices',
          value: count(devices.at(-1) ?? 0),
          href: link(['devices'], node ? { q: `node:${node}` } : { state: 'Connected' }),
        }),
        chart({
          times,
          integers: true,
          format: (value) => (value < 100_000 ? count(value) : compact(value)),
          series: [{ label: 'Devices', colour: 'good', values: devices }],
        }))}
    </div>
    ${missing.length > 0 && html`<p class="soft">The charts omit ${missing.join(', ')}, which did not respond.</p>`}`;
}
