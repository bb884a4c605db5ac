// Views of `GetCallStatistics`. Each takes `hrefWith`, which links to the same calls with
// additional filters.
import { compact, count, millis, percent, rate, reasonName, seconds } from '../core/format.js';
import { html } from '../core/view.js';
import { lateStarts } from './activity.js';
import { chart, legend } from './chart.js';
import { badge, card, empty, figure, moment, prose, tag } from './layout.js';
import { deviceHref, groupHref, policyHref } from './links.js';
import { table } from './table.js';

/** @typedef {(filters: Params) => string} HrefWith */

/** The URL parameter that filters by the rows of each breakdown. @type {Record<Breakdown, string>} */
const FILTERS = {
  groups: 'group',
  actions: 'action',
  callers: 'caller',
  devices: 'device',
  reasons: 'reason',
  nodes: 'node',
};

/** The shortest time axis, for nodes that started recently. */
const MIN_MINUTES = 6;

/** @param {CallCounts} [counts] */
export function numbers({ calls = '0', failures = '0', total_us: total = '0', max_us: max = '0' } = {}) {
  const succeeded = Number(calls) - Number(failures);
  return {
    calls: Number(calls),
    failures: Number(failures),
    meanMs: succeeded ? Number(total) / succeeded / 1_000 : null,
    maxMs: succeeded ? Number(max) / 1_000 : null,
  };
}

/** @param {number | null} ms */
export const latency = (ms) => (ms === null ? '–' : millis(ms));

/**
 * Charts of the calls, failures and latency of each minute.
 * @param {Statistics} statistics
 * @param {HrefWith} hrefWith
 * @param {Activity} [activity] shows which nodes have started during the period
 */
export function callCharts({ total, period, minutes = [], clock }, hrefWith, activity) {
  const { completeFrom, notice } = lateStarts(activity, Date.parse(clock) / 1_000 - seconds(period));
  const { calls, failures, meanMs, maxMs } = numbers(total);
  const currentMinute = Math.floor(Date.parse(clock) / 60_000);
  const perMinute = [...Array(Math.max(MIN_MINUTES - minutes.length, 0)).fill(null), ...minutes.map(numbers)];
  const times = perMinute.map((_, at) => (currentMinute - (perMinute.length - 1 - at)) * 60);
  /** @returns {Series} */
  const series = (label = '', colour = '', /** @type {keyof ReturnType<typeof numbers>} */ name) =>
    ({ label, colour, values: perMinute.map((minute) => minute && minute[name]) });
  const bars = {
    times,
    completeFrom,
    bars: true,
    integers: true,
    format: (value = 0) => (value < 100_000 ? count(value) : compact(value)),
  };
  const latencies = [series('Slowest', 'warn', 'maxMs'), series('Mean', 'info', 'meanMs')];
  return html`
    <div class="grid three">
      ${card({},
        figure({
          label: 'Calls',
          value: count(calls),
          note: rate(calls / (seconds(period) || 1)),
          href: hrefWith({ failed: '' }),
        }),
        chart({ ...bars, series: [series('Calls per minute', 'accent', 'calls')] }))}
      ${card({},
        figure({
          label: 'Failures',
          value: count(failures),
          note: `${percent(failures, calls)} of calls`,
          href: hrefWith({ failed: '1' }),
        }),
        chart({ ...bars, series: [series('Failures per minute', 'bad', 'failures')] }))}
      ${card({},
        figure({
          label: 'Mean latency',
          value: latency(meanMs),
          note: maxMs !== null && `slowest ${millis(maxMs)}`,
          href: hrefWith({}),
        }),
        legend(latencies),
        chart({ times, completeFrom, format: millis, series: latencies }))}
    </div>
    ${notice && html`<p class="caption soft">${notice}</p>`}`;
}

/**
 * The top rows of one breakdown, each with a bar for its share.
 * @param {Statistics} statistics
 * @param {Breakdown} kind
 * @param {HrefWith} hrefWith
 */
export function breakdown(statistics, kind, hrefWith) {
  const rows = statistics[kind] ?? [];
  const isReasons = kind === 'reasons';
  if (!rows.length) return isReasons ? empty('good', 'No failed calls') : empty('calls', 'No calls');
  const total = numbers(statistics.total);
  const whole = isReasons ? total.failures : total.calls;
  const isAmbiguous = new Set(rows.map((row) => row.namespace).filter(Boolean)).size > 1;

  const row = (/** @type {StatisticsRow} */ { name, namespace, counts }) => {
    const { calls, failures, meanMs } = numbers(counts);
    // Unnamed rows hold calls that were not counted separately, so no filter selects them.
    const href = (/** @type {Params} */ more = {}) =>
      name && hrefWith({ [FILTERS[kind]]: name, ...(namespace && { namespace, all: '' }), ...more });
    const width = (part = 0) => ({ width: `${(100 * part) / (whole || 1)}%` });
    return html`
      <li key=${`${namespace}/${name}`}>
        <a class="name" href=${href()} title=${name}>
          <span>${isAmbiguous && namespace && `${namespace}/`}${name ?? 'Others'}</span>
          <span class="meter">
            <i class="accent" style=${width(calls - failures)} />
            <i class="bad" style=${width(failures)} />
          </span>
        </a>
        <a href=${href()}>${count(calls)}</a>
        ${isReasons
          ? html`<a class="soft" href=${href()}>${percent(calls, whole)}</a>`
          : html`
            <a class=${failures ? 'bad' : 'soft'} href=${href({ failed: '1' })} title="${count(failures)} failed">
              ${percent(failures, calls)}
            </a>
            <a class="soft" href=${href()}>${latency(meanMs)}</a>`}
      </li>`;
  };
  return html`
    <ol class="breakdown by-${kind}">
      <li class="heading">
        <span>${FILTERS[kind]}</span>${(isReasons ? ['calls', 'share'] : ['calls', 'failed', 'mean']).map(
          (title) => html`<span>${title}</span>`,
        )}
      </li>
      ${rows.map(row)}
    </ol>`;
}

/**
 * A failure's reason, with the handler's error code or the rule that caused it.
 * @param {Failure} failure
 * @param {string} [group]
 * @param {string} [namespace]
 */
export const failureReason = ({ reason, rule, error_code: code }, group, namespace) =>
  html`${badge('bad', html`<code>${reasonName(reason)}</code>`)} ${code && tag(code)}${rule
    && tag(`rule ${rule}`, policyHref(group, { namespace, rule }))}`;

/**
 * @param {FailedCall[] | undefined} calls
 * @param {HrefWith} hrefWith
 * @param {'device' | 'group'} [omitted] a column that is the same in all rows
 */
export function failureTable(calls, hrefWith, omitted) {
  if (!calls?.length) return html`<p class="note">No recent failed calls.</p>`;
  const rows = calls.map((call) => ({ ...call, failure: call.failure ?? {} }));
  return table(rows, (call) => `${call.time} ${call.node} ${call.request_id} ${call.failure.device_id}`, [
    { title: 'When', class: 'soft', cell: (call) => moment(call.time) },
    {
      title: 'Failure',
      class: 'grow wrap',
      cell: ({ failure, group, namespace }) =>
        html`${failureReason(failure, group, namespace)}<p class="soft">${prose(failure.message)}</p>`,
    },
    {
      title: 'Action',
      class: 'wide',
      cell: ({ group, action, namespace }) => html`
        ${omitted !== 'group' && group
          && html`<a href=${groupHref(group, namespace)}>${group}</a><span class="soft"> / </span>`}
        <a href=${hrefWith({ action })}>${action}</a>`,
    },
    rows.some((call) => call.caller) && {
      title: 'Caller',
      class: 'wide',
      cell: ({ caller }) => html`<a href=${hrefWith({ caller })}>${caller}</a>`,
    },
    omitted !== 'device' && {
      title: 'Device',
      class: 'wide',
      cell: ({ failure: { device_id: id }, namespace }) => id && html`<a href=${deviceHref(id, namespace)}>${id}</a>`,
    },
    {
      title: 'Outcome',
      class: 'wide soft',
      cell: (call) =>
        html`<code title=${call.request_id && `Request ${call.request_id}`}>${reasonName(call.failure.outcome)}</code>`,
    },
    { title: 'Took', class: 'wide number soft', cell: (call) => millis(seconds(call.took) * 1_000) },
  ]);
}
