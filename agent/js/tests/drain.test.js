// Tests how long a closing device waits for its calls, on a simulated clock.
import assert from 'node:assert/strict';
import test from 'node:test';
import { setImmediate as settled } from 'node:timers/promises';

import { Cancellation } from '../src/device/cancellation.js';
import { Drain } from '../src/device/drain.js';

/**
 * Drains calls, each given as its deadline and the second at which it ends, if any. Returns the
 * seconds at which the drain finishes, at which the wait for acknowledgements would end, and at which
 * a handler that awaits `close()` is released.
 */
async function drained(t, times, grace) {
  let second = 0;
  t.mock.method(performance, 'now', () => second * 1_000);
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const calls = new Set(times.map(([deadline, end]) => ({ deadline: deadline * 1_000, end, run: { cancellation: new Cancellation() } })));
  const drain = new Drain(calls);
  const result = {};
  void drain.graceExpired.then(() => (result.released = second));
  void drain.finish(grace, false).then((end) => Object.assign(result, { finished: second, end: end / 1_000 }));
  for (await settled(); !('finished' in result); await settled()) {
    second += 1;
    t.mock.timers.tick(1_000);
    for (const call of calls) if (call.end === second && calls.delete(call)) drain.ended(call);
  }
  return result;
}

for (const [name, times, expected, grace] of [
  ['waits for a long call, and leaves time to deliver its reply', [[60, 40]], { released: 10, finished: 40, end: 50 }],
  ['gives up on a call after its deadline', [[600, 5], [20]], { released: 10, finished: 30, end: 30 }],
  ['cuts a stream after the last call', [[Infinity], [60, 5]], { released: 15, finished: 15, end: 15 }],
  ['keeps to an explicit grace period', [[60, 40]], { released: 3, finished: 3, end: 3 }, 3_000],
]) {
  test(`a closing device ${name}`, async (t) => assert.deepEqual(await drained(t, times, grace), expected));
}
