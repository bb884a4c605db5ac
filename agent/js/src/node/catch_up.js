// Lets the event loop read its sockets before a request that follows a pause.
//
// While the process is frozen or the event loop is blocked, nothing notices that a node has closed a
// connection. A call written to it would fail with an unknown outcome, although no node received it.
import { setImmediate } from 'node:timers/promises';

import { LOOP_PAUSE } from '../limits.js';

let polledAt = -Infinity;
/** @type {Promise<void> | undefined} */
let polling;

async function poll() {
  const startedAt = performance.now();
  // The first immediate may run before the loop's next poll for I/O. The third follows a second
  // poll, which reads an EOF that was behind other data.
  for (let turn = 0; turn < 3; turn += 1) await setImmediate();
  polledAt = startedAt;
  polling = undefined;
}

/** Returns a promise that resolves once the sockets have been read, unless that happened recently. */
export function catchUp() {
  return Math.abs(performance.now() - polledAt) < LOOP_PAUSE ? undefined : (polling ??= poll());
}
