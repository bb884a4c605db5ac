// What a device does after a refusal or an end, by the code of the node. docs/devices/protocol.md has the same table for people.

/**
 * - `retry`: with back-off, the last good node first
 * - `elsewhere`: with back-off, another node first
 * - `slowly`: ever more seldom, because people have to change something first
 * - `minute`: after a minute, because another process has the device
 * - `never`: the device or its settings must be changed first
 * @typedef {'retry' | 'elsewhere' | 'slowly' | 'minute' | 'never'} Reconnect
 */

/** The codes in the order of their numbers. @type {readonly (readonly [name: string, reconnect: Reconnect])[]} */
const CODES = [
  ['UNSPECIFIED', 'retry'],
  ['GOING_AWAY', 'elsewhere'],
  ['SUPERSEDED', 'minute'],
  ['PROTOCOL_ERROR', 'never'],
  ['VERSION', 'never'],
  ['HEARTBEAT', 'retry'],
  ['UNAVAILABLE', 'elsewhere'],
  ['OVERLOADED', 'retry'],
  ['INVALID', 'never'],
  ['UNAUTHENTICATED', 'slowly'],
  ['FORBIDDEN', 'slowly'],
  ['DISCONNECTED', 'retry'],
  ['TOO_LARGE', 'retry'],
  ['TOO_SLOW', 'retry'],
];

export const GOING_AWAY = 1;
export const SUPERSEDED = 2;

/** The name of a code, and what to do; one that only newer nodes know is like UNSPECIFIED. @param {number} code */
export const closeCode = (code) => CODES[code] ?? CODES[0];
