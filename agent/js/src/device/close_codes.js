// The reconnect policy for each close code, as specified in docs/devices/protocol.md.

/**
 * - `retry`: with backoff, starting with the node of the last successful attach
 * - `elsewhere`: with backoff, starting with a different node
 * - `slowly`: with a long backoff, because an operator has to fix the cause
 * - `minute`: after a minute, because another process is attached with this device id
 * - `never`: the program or its configuration has to change
 * @typedef {'retry' | 'elsewhere' | 'slowly' | 'minute' | 'never'} Reconnect
 */

/**
 * Indexed by the numeric close code.
 * @type {readonly (readonly [name: string, reconnect: Reconnect])[]}
 */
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
export const INVALID = 8;
export const UNAUTHENTICATED = 9;

/**
 * Returns the name and policy of a code. Unknown codes are treated as `UNSPECIFIED`.
 * @param {number} code
 */
export const closeCode = (code) => CODES[code] ?? CODES[0];
