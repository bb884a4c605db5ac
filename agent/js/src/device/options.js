// Validates the options of a device.
/** @import { DeviceOptions, WebSocketConstructor } from '../../index.js' */
import { callback, count, flag, isAbsent, listOf, name, optional, optionsOf, text } from '../arguments.js';
import { CAPACITY, DURATION_MAX, HEARTBEAT_MIN } from '../limits.js';
import { checkTokenOption } from '../token.js';
import { Actions } from './actions.js';
import { Labels } from './labels.js';

const KNOWN = ['id', 'group', 'actions', 'token', 'enrolment', 'labels', 'capacity', 'namespace', 'heartbeat', 'compression', 'onState', 'onError', 'WebSocket'];

/**
 * @param {DeviceOptions} options
 * @param {WebSocketConstructor | undefined} defaultWebSocket
 */
export function readDeviceOptions(options, defaultWebSocket) {
  const given = optionsOf('new Device()', options, KNOWN);
  const { id, group, actions, token, labels, capacity = CAPACITY, namespace, compression, onState, onError, WebSocket } = given;
  const groups = listOf(group).map((one) => name('group', one));
  if (!groups.length) throw new TypeError('group must name at least one group');
  if (!(Number.isInteger(capacity) && capacity > 0)) throw new TypeError('capacity must be a positive integer');
  if (!WebSocket && !defaultWebSocket) throw new TypeError('this runtime has no WebSocket; pass a class as the WebSocket option');
  const heartbeat = optional(count, 'heartbeat', given.heartbeat);
  if (heartbeat !== undefined && heartbeat < HEARTBEAT_MIN) throw new TypeError(`heartbeat must be at least ${HEARTBEAT_MIN} milliseconds, not ${heartbeat}`);
  checkTokenOption(token);
  if (token && !isAbsent(given.enrolment)) throw new TypeError('pass either token or enrolment, not both; an enrolment token belongs in enrolment.token');
  return {
    id: name('id', id),
    groups,
    actions: new Actions(actions),
    token,
    enrolment: given.enrolment ?? undefined,
    labels: new Labels(labels),
    capacity,
    namespace: optional(text, 'namespace', namespace) ?? 'default',
    heartbeat: heartbeat && Math.min(heartbeat, DURATION_MAX),
    compression: optional(flag, 'compression', compression) ?? true,
    onState: optional(callback, 'onState', onState),
    onError: optional(callback, 'onError', onError),
    WebSocket: callback('WebSocket', WebSocket ?? defaultWebSocket),
  };
}
