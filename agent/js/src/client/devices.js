// Lists the devices in the registry.
/** @import { DeviceFilter, DeviceInfo, SessionEnd } from '../../index.js' */
/** @import { Nodes } from './nodes.js' */
import { flag, labelsOf, name, optional, optionsOf, signalOf, text } from '../arguments.js';
import { DEVICE_PAGE } from '../limits.js';
import { pagesOf } from './methods.js';

const OPTIONS = ['group', 'labels', 'connected', 'withHealth', 'minIndex', 'namespace', 'signal'];

/**
 * @param {Nodes} nodes
 * @param {string | undefined} defaultNamespace
 * @param {DeviceFilter | undefined} filter
 */
export function listDevices(nodes, defaultNamespace, filter) {
  const given = optionsOf('devices()', filter, OPTIONS);
  const connected = optional(flag, 'connected', given.connected);
  const request = {
    namespace: optional(text, 'namespace', given.namespace) ?? defaultNamespace,
    group: optional(name, 'group', given.group),
    labels: labelsOf(given.labels),
    connected_only: connected === true,
    disconnected_only: connected === false,
    with_health: optional(flag, 'withHealth', given.withHealth),
    min_index: optional(text, 'minIndex', given.minIndex) || undefined,
    page_size: DEVICE_PAGE,
  };
  return devicesOf(pagesOf(nodes, 'RegistryService/ListDevices', request, signalOf(given.signal)));
}

/**
 * @param {AsyncIterable<any>} pages
 * @returns {AsyncGenerator<DeviceInfo, void, void>}
 */
async function* devicesOf(pages) {
  for await (const { devices = [] } of pages) yield* devices.map(deviceInfoOf);
}

/**
 * @param {any} device the device as protobuf JSON
 * @returns {DeviceInfo}
 */
function deviceInfoOf({ device_id: deviceId, groups = [], labels = {}, enabled = false, missing = false, session, health, ...more }) {
  const { node, actions = [], capacity = 0 } = session ?? {};
  return {
    deviceId, groups, labels, enabled, connected: !!session, missing, node, actions, capacity,
    health: health?.replace('DEVICE_HEALTH_', ''),
    lastSeenTime: more.last_seen_time && new Date(more.last_seen_time),
    disconnectReason: more.disconnect_reason?.replace('DISCONNECT_REASON_', ''),
    agent: more.agent || undefined,
    lastDisconnect: more.last_disconnect && sessionEndOf(more.last_disconnect),
  };
}

/**
 * @param {any} end the `SessionEnd` as protobuf JSON
 * @returns {SessionEnd}
 */
function sessionEndOf({ time, reason, message = '', node = '', last_seen_time: lastSeenTime }) {
  return {
    time: time && new Date(time),
    reason: reason?.replace('DISCONNECT_REASON_', ''),
    message,
    node,
    lastSeenTime: lastSeenTime && new Date(lastSeenTime),
  };
}
