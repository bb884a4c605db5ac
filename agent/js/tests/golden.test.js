// Runs the scripts in agent/golden, which specify the session logic of every device library.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { test } from 'node:test';

import { play } from './golden_player.js';
import { project } from './scripts.js';

const directory = new URL('agent/golden/', project);
const names = readdirSync(directory);

/** Steps whose effects differ in this package, by script and input line. */
const DIFFERENCES = {
  // JavaScript cannot interrupt a handler, so a handler stops by returning. A value that it returns
  // after its signal was aborted may be incomplete, and is not a reply.
  'a_cancel_stops_the_handler_or_loses_the_race.txt': {
    '2.2 done 2': ['send 1/1 cancelled tag 2 executed true', 'wake Some(12.1s)'],
  },
};

/** Rewrites an expected effect in terms of the public `DeviceState`, or drops it. */
function translate(effect) {
  // `note` lines are counters that only the Rust agent has. This package reports `connecting` only
  // as its initial state.
  if (/^(note|state d1 Connecting) /.test(effect)) return [];
  if (!effect.startsWith('state ')) return [effect];
  // States have no epoch, and each library words its own messages.
  return [effect.replace(/, epoch: \d+|why: ".*", |, message: ".*"/, '')];
}

/**
 * Groups the effects of a step by their recipient. Only the order within a group is observable.
 * Replies to different calls are independent.
 */
function grouped(effects) {
  const group = (effect) => (/^(send|end|drop|dial) /.test(effect) ? 'connections' : /^reply /.test(effect) ? effect : effect.split(' ')[0]);
  return effects.toSorted((one, other) => group(one).localeCompare(group(other)));
}

const format = (input, effects) => [`> ${input}`, ...grouped(effects).map((effect) => `  ${effect}`)];

test('the golden scripts are found', () => {
  assert.ok(names.length > 20, `too few scripts: ${names}`);
  for (const name of Object.keys(DIFFERENCES)) assert.ok(names.includes(name), `${name} does not exist`);
});

for (const name of names) {
  const [script, transcript] = readFileSync(new URL(name, directory), 'utf8').split('---\n');
  const skip = /^devices (?!1 )/m.test(script) && 'this package attaches one device per connection';
  test(`Device matches ${name}`, { skip }, async () => {
    const lines = script.split('\n').filter((line) => line && !line.startsWith('#'));
    const expected = transcript.trimEnd().split(/^> /m).slice(1).flatMap((step) => {
      const [input, ...effects] = step.trimEnd().split('\n  ');
      return format(input, DIFFERENCES[name]?.[input] ?? effects.flatMap(translate));
    });
    const actual = (await play(lines)).flatMap(({ input, effects }) => format(input, effects));
    assert.deepEqual(actual, expected);
  });
}
