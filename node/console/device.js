// The device page: session, actions, recent failures and admin buttons.
import { ask } from './api.js';
import { h } from './dom.js';
import { live } from './live.js';
import { can, may } from './me.js';
import { link, namespace } from './routes.js';
import { button, facts, problem, steps, table } from './ui.js';
import { mark, millis, moment, reason, seconds, stateOf } from './words.js';

const INTERVAL = 2_000;
/** More session takeovers than this in ten minutes suggest that two devices share an id. */
const TAKEOVERS = 2;

/** @type {Page} */
export function devicePage({ path: [, id] }, signal) {
  const request = { namespace: namespace(), device_id: id };
  const status = live(INTERVAL, signal, can('GetDeviceStatus') ? 'GetDeviceStatus' : 'GetDevice', request);
  const route = may('read', ['*']) && live(INTERVAL, signal, 'ExplainRoute', request);
  return () => {
    const is = status.value;
    if (!is) return [h('h1', id), problem(status)];
    const { groups = [], labels = {}, enabled, session, registered, expire_time: expires } = is.device;
    const act = (title = '', question = '', /** @type {keyof Methods} */ method, change = {}) =>
      can(method) && may('administer', groups.length ? groups : ['*']) && button(title, async () => {
        await ask(method, { ...request, ...change });
        await status.again();
        return `${id} is ${stateOf(/** @type {DeviceStatus} */ (status.value).device)}`;
      }, question);
    const call = (action = '') => link(['call'], { group: groups.find((group) => may('invoke', [group], action)), device: id, action });
    return [
      h('header.bar', h('h1', mark(stateOf(is.device)), id), h('p.acts',
        session && can('Invoke') && h('a.button.main', { href: call() }, 'Call'),
        session && act('Disconnect', 'End the session?', 'DisconnectDevice', { epoch: session.epoch }),
        enabled ? act('Disable', 'Disable this device?', 'UpdateDevice', { update_mask: 'enabled' })
          : act('Enable', '', 'UpdateDevice', { enabled: true, update_mask: 'enabled' }))),
      problem(status),
      h('p', where(is)),
      (is.takeovers ?? 0) > TAKEOVERS && h('p.problem', `This id was taken over ${is.takeovers} times in ten minutes. Give each device a unique id.`),
      is.unanswered?.map(({ problem }) => h('p.problem', problem)),
      facts({
        groups: groups.map((group) => h('a.tag', { href: link(['groups', group]) }, group)),
        labels: Object.entries(labels).map(([key, value]) => h('a.tag', { href: link(['devices'], { q: `${key}="${value}"` }) }, `${key}=${value}`)),
        actions: session?.actions?.map((action) => h('a.tag', { href: can('Invoke') && call(action) }, action)),
        address: is.session?.remote_addr,
        calls: is.session && `${is.session.running ?? 0} running, ${is.session.waiting ?? 0} waiting, capacity ${is.session.capacity}`,
        epoch: session?.epoch,
        'previous session': session && is.last_end && ended(is.last_end.time, is.last_end.message),
        record: registered ? 'registered by an administrator' : ['created by the device', expires && [', expires ', moment(expires)]],
      }),
      h('section', h('h2', 'Recent failures'), is.failed_calls ? failures(is.failed_calls) : h('p.soft', 'No recent failed calls.')),
      route && steps(route.value),
    ];
  };
}

/** @param {string} time @param {string} [why] @returns {Children} */
const ended = (time, why) => ['ended ', moment(time), `: ${why}`];

/** Describes the connection, or how it ended. @param {DeviceStatus} status @returns {Children} */
function where({ device, session, last_end: end }) {
  const { enabled, disconnect_time: time, disconnect_reason: why } = device;
  if (!enabled) return 'Disabled by an administrator: the device cannot attach or receive calls.';
  if (session?.state === 'SESSION_STATE_DETACHED') return `Connection to ${session.node} lost. Calls wait briefly for the device to resume.`;
  if (session?.state === 'SESSION_STATE_EJECTED') return `Connected to ${session.node}, but ejected: its handlers do not respond, so it gets no calls.`;
  if (session?.state === 'SESSION_STATE_SILENT') return ['Silent: it gets no calls until it responds. Last seen ', moment(session.heard_time)];
  if (session) return [`Connected to ${session.node} `, moment(session.connect_time), ', last seen ', moment(session.heard_time)];
  if (device.session) return `Connected to ${device.session.node}`;
  if (end || time) return ['Session ', ended(end?.time ?? time ?? '', end?.message || reason(why))];
  return 'Not connected. The time of the last disconnect is unknown.';
}

/** @param {FailedCall[]} failed */
const failures = (failed) =>
  table([['when'], ['action'], ['reason'], ['outcome'], ['message', 'wide'], ['took', 'number wide']],
    failed.map(({ time, action, took, failure = {} }) =>
      [moment(time), action, failure.reason?.slice('REASON_'.length), failure.outcome?.slice('OUTCOME_'.length), failure.message, millis(seconds(took) * 1_000)]));
