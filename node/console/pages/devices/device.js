// One device: why it does or does not take calls, its route, its failures and its connections.
import { capitalize, enumName, exactTime, millis, plural, seconds, span } from '../../core/format.js';
import { can, may } from '../../core/identity.js';
import { poll } from '../../core/poll.js';
import { link, namespace } from '../../core/router.js';
import { html } from '../../core/view.js';
import { healthBadge, healthOf } from '../../ui/health.js';
import {
  badge, callout, card, empty, facts, loadError, loaded, missingNodes, moment, moreLink, pageHeader, tag,
} from '../../ui/layout.js';
import { AGENT_LABEL, groupHref, labelHref } from '../../ui/links.js';
import { routeCard } from '../../ui/route.js';
import { failureTable, numbers } from '../../ui/statistics.js';
import { table } from '../../ui/table.js';
import { confirmAction } from './actions.js';

const INTERVAL_MS = 3_000;
/** More takeovers than this, each within ten minutes, suggest that two devices share an ID. */
const SUSPICIOUS_TAKEOVERS = 2;
/** The disconnect reasons that are part of normal operation. */
const ORDERLY_ENDS = ['left', 'closed', 'operator', 'node stopped', 'reconnected', 'deleted'];
const FORBIDDEN_ADVICE = 'Check the access rules and the device’s credentials.';

const reasonOf = (value = '') => enumName(value, 'DISCONNECT_REASON_') || 'reason unknown';

/** @type {Page} */
export function devicePage(signal, id) {
  const key = { namespace: namespace(), device_id: id };
  /** @type {Polled<DeviceStatus>} */
  const status = poll(signal, can('GetDeviceStatus') ? 'GetDeviceStatus' : 'GetDevice', () => key, INTERVAL_MS);
  const statistics = poll(signal, 'GetCallStatistics', () => may('read') && { ...key, window: '3600s', limit: 1 });
  const route = routeCard(signal, { device_id: id });

  return () => {
    if (!status.value) {
      const isUnknown = status.error?.status === 404;
      const unknown = empty('search', `The namespace ${namespace() || 'default'} has no device with this ID`,
        'It has never attached, or its record has expired or was deleted.',
        html`<a href=${link(['devices'])}>Search the devices</a>`);
      return html`${pageHeader({ title: id, parent: 'devices' })}
        ${card({}, isUnknown ? unknown : loaded(status, () => null))}`;
    }
    const { device, takeovers = 0, failed_calls: failures } = status.value;
    const callsHref = (/** @type {Params} */ filters) =>
      link(['calls'], {
        device: id,
        window: '1h',
        group: may('read') ? '' : device.groups?.find((group) => may('read', [group])),
        ...filters,
      });
    return html`
      ${pageHeader({
        title: id,
        parent: 'devices',
        status: healthBadge(healthOf(device)),
        actions: buttons(device, status.refresh),
      })}
      ${loadError(status)}
      ${diagnosis(status.value)}
      ${device.missing && callout(
        'bad', 'Missing: the device is expected to be online',
        'It is a problem until it returns or you dismiss it. If it is often offline, label it intermittent=true.',
      )}
      ${takeovers > SUSPICIOUS_TAKEOVERS && callout(
        'warn',
        `This ID was taken over ${takeovers} times recently`,
        'Two agents seem to use it. Give each device a unique ID.',
      )}
      ${missingNodes(status.value)}
      <div class="grid two">
        ${card({ title: 'Details' }, details(status.value, statistics.value, callsHref))}
        ${route(device.session?.actions)}
      </div>
      ${lastDisconnect(status.value.last_end ?? device.last_disconnect)}
      ${card({ title: 'Previous connections', note: 'stored until their node restarts' }, connectionTable(status.value))}
      ${card(
        { title: 'Recent failures', action: moreLink(callsHref({}), 'All calls') },
        failureTable(failures, callsHref, 'device'),
      )}`;
  };
}

/** @param {Device} device */
function callHref({ device_id: id, groups = [] }, action = '') {
  const group = groups.find((name) => may('invoke', [name], action, id));
  return Boolean(group) && link(['call'], { group, device: id, action });
}

/** @param {Device} device @param {() => unknown} refresh */
function buttons(device, refresh) {
  const button = (/** @type {Parameters<typeof confirmAction>[0]} */ name, onEnd = refresh) =>
    html`<button key=${name} onClick=${() => confirmAction(name, [device], onEnd)}>${name}</button>`;
  const leave = () => location.replace(link(['devices']));
  return [
    can('UpdateDevice') && may('administer', device.groups) && [
      button('Label'),
      device.session && button('Disconnect'),
      !device.session && device.enabled && button('Dismiss'),
      button(device.enabled ? 'Disable' : 'Enable'),
      button('Delete', leave),
    ],
    can('ListCommands') && html`<a class="button" href=${link(['commands'], { device: device.device_id })}>Commands</a>`,
    device.session && callHref(device) && html`<a class="button primary" href=${callHref(device)}>Call</a>`,
  ];
}

/**
 * States in plain words whether the device takes calls, and what to do if not.
 * @param {DeviceStatus} status
 */
function diagnosis(status) {
  const { device, session, last_end: end, connections } = status;
  const node = session?.node ?? device.session?.node;
  switch (healthOf(device)) {
    case 'ready':
      return callout('good', `Connected to ${node} and ready for calls`);
    case 'busy':
      return callout('info', `Connected to ${node}, and at capacity`,
        `${plural(session?.waiting, 'call')} waiting. If this persists, raise the device’s capacity or add devices.`);
    case 'failing':
      return callout('bad', html`Failing: the recent calls to <code>${session?.failing_action}</code> have all failed`,
        'The agent responds, so check that action’s handler or program. The failures are listed below.');
    case 'silent':
      return callout('bad', 'Silent: the connection is open, but the device does not respond',
        html`Last seen ${moment(session?.heard_time)}. It has probably lost its power or its network.`);
    case 'ejected':
      return callout('bad', 'Ejected: the device gets no calls',
        `It is connected to ${node}, but its handlers hang or its site was lost. `
          + 'If a handler hangs, restart the agent.');
    case 'unsubscribed':
      return callout('warn', `Connected to ${node} by MQTT, but not subscribed`,
        'To receive calls, the device must subscribe to call/# after every connect.');
    case 'detached':
      return detached(connections?.[0].end);
    case 'disabled':
      return callout('neutral', 'Disabled by an administrator', 'The device can neither attach nor be called.');
    case 'offline':
      return offline(
        end ?? device.last_disconnect ?? (device.disconnect_time
          ? { time: device.disconnect_time, reason: device.disconnect_reason }
          : undefined),
        connections?.[0].end,
      );
    default:
      return callout('info', `Connected to ${node}`, 'That node did not report the device’s health.');
  }
}

/** @param {SessionEnd} [end] the end of the latest connection */
function detached(end) {
  const title = `Detached: ${end?.message ?? 'the connection is lost'}`;
  return reasonOf(end?.reason) === 'forbidden'
    ? callout('bad', title, FORBIDDEN_ADVICE)
    : callout('warn', title, 'Calls wait briefly for the device to resume its session.');
}

/** @param {SessionEnd} [end] @param {SessionEnd} [connectionEnd] the end of the latest connection */
function offline(end, connectionEnd) {
  if (!end) return callout('neutral', 'Not connected', 'No node has a record of its last session.');
  const reason = reasonOf(end.reason);
  // A session outlives its connection by the resume window, but the device has been gone since then.
  const since = connectionEnd?.epoch && connectionEnd.epoch === end.epoch ? connectionEnd.time : end.time;
  const advice = reason === 'forbidden' ? FORBIDDEN_ADVICE : '';
  return callout(
    ORDERLY_ENDS.includes(reason) ? 'neutral' : 'bad',
    `Offline: ${end.message || reason}`,
    html`${end.last_seen_time
      ? html`Last seen ${moment(end.last_seen_time)}.`
      : html`The cluster noticed it ${moment(since)}.`} ${advice}`,
  );
}

/**
 * @param {DeviceStatus} status
 * @param {Statistics | undefined} statistics
 * @param {(filters: Params) => string} callsHref
 */
function details({ device, session }, statistics, callsHref) {
  const { calls, failures, meanMs } = numbers(statistics?.total);
  const node = device.session?.node;
  return facts({
    Groups: device.groups?.map((group) => tag(group, groupHref(group))),
    Labels: Object.entries(device.labels ?? {}).sort().map(([key, value]) =>
      tag(`${key}=${value}`, labelHref(key, value))),
    Actions: actionList(device),
    Agent: device.agent && html`<a href=${labelHref(AGENT_LABEL, device.agent)}>${device.agent}</a>`,
    Node: node && html`<a href=${link(['nodes', node])}>${node}</a>`,
    Address: session?.remote_addr && html`<code>${session.remote_addr}</code>`,
    Transport: session?.transport,
    Connected: moment(session?.connect_time),
    'Last seen': moment(session?.heard_time ?? device.last_seen_time),
    Heartbeat: session?.heartbeat_interval && `every ${span(seconds(session.heartbeat_interval))}`,
    Load: session && `${session.running ?? 0} running, ${session.waiting ?? 0} waiting, capacity ${session.capacity ?? 0}`,
    'Last hour': statistics && html`
      <a href=${callsHref({})}>${plural(calls, 'call')}</a>${', '}
      <a href=${callsHref({ failed: '1' })}>${plural(failures, 'failure')}</a>
      ${meanMs !== null && `, ${millis(meanMs)} on average`}`,
    Epoch: device.session?.epoch,
    Record: device.registered
      ? 'Registered by an administrator'
      : ['Created by the device', device.expire_time && [', expires ', moment(device.expire_time)]],
  });
}

/**
 * The actions of the latest session. One with a description has its own line.
 * @param {Device} device
 */
function actionList(device) {
  const descriptions = new Map(Object.entries(device.actions ?? {}));
  // An older node reports only the names, and only during a session.
  const names = descriptions.size ? [...descriptions.keys()].sort() : device.session?.actions;
  return names?.map((action) => {
    const name = tag(action, device.session && callHref(device, action));
    const description = descriptions.get(action);
    return description ? html`<p>${name} <span class="soft">${description}</span></p>` : name;
  });
}

/** @param {SessionEnd} end */
const endReason = ({ reason, message }) =>
  html`${badge(ORDERLY_ENDS.includes(reasonOf(reason)) ? 'neutral' : 'bad', capitalize(reasonOf(reason)))} ${message}`;

/** @param {SessionEnd} [end] */
function lastDisconnect(end) {
  const when = (time = '') => time && html`${exactTime(time)} <span class="soft">${moment(time)}</span>`;
  return end && card({ title: 'Last disconnect' }, facts({
    Reason: endReason(end),
    'Session ended': when(end.time) || 'Unknown',
    'Last sign of life': when(end.last_seen_time) || 'Unknown',
    Node: end.node && html`<a href=${link(['nodes', end.node])}>${end.node}</a>`,
  }));
}

/** @param {DeviceStatus} status */
function connectionTable({ connections = [] }) {
  if (!connections.length) return html`<p class="note">No previous connections are recorded.</p>`;
  return table(connections, ({ end }) => `${end.time} ${end.node}`, [
    { title: 'Ended', class: 'soft', cell: ({ end }) => moment(end.time) },
    {
      title: 'Reason',
      class: 'grow wrap',
      cell: ({ end }) => endReason(end),
    },
    {
      title: 'Lasted',
      class: 'wide',
      cell: ({ connect_time: start, end }) =>
        start && span(Math.max(Date.parse(end.time) - Date.parse(start), 0) / 1_000),
    },
    {
      title: 'Node',
      class: 'wide',
      cell: ({ end }) => end.node && html`<a href=${link(['nodes', end.node])}>${end.node}</a>`,
    },
    { title: 'Address', class: 'wide soft', cell: ({ end }) => html`<code>${end.remote_addr}</code>` },
  ]);
}
