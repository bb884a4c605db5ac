// Tests rollouts against a mock node, with the failures that a real node cannot produce on demand.
import assert from 'node:assert/strict';
import test from 'node:test';

import { Client } from 'rollcall-gateway';

import { fail, serve } from './http_node.js';

const reply = (message) => (response) => response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(message));
const rollout = (state, revision, more) => reply({ rollout: { rollout_id: '5', state: `ROLLOUT_STATE_${state}`, revision, ...more } });
const unavailable = (response) => fail(response, 503, { code: 'unavailable', reason: 'NO_LEADER', retry_after: 0.001 });
const cut = (response) => response.destroy();

/** Returns a client whose node responds with each of `answers` in turn, and the node's requests. */
async function scripted(t, ...answers) {
  const { url, requests } = await serve(t, (response, _, number) => answers[number - 1](response));
  return { client: new Client(url), bodies: () => requests.map(({ bytes }) => JSON.parse(bytes)) };
}

test('an empty target or an invalid plan is refused before anything is sent', async (t) => {
  const { client: { commands, rollouts }, bodies } = await scripted(t);
  for (const target of [{}, { labels: {} }, { labels: new Map(), allDevices: true }]) {
    await assert.rejects(commands.send('g', 'a', 1, { device: undefined, ...target }), /to address the whole group/);
    await assert.rejects(rollouts.start('g', 'a', 1, { key: 'k', ...target }), /to address the whole group/);
  }
  for (const [options, problem] of [
    [{ key: undefined }, /key must be a string/], [{ device: 'd' }, /has no option device/], [{ waves: [] }, /waves must not be empty/],
    [{ waves: '1,10' }, /a wave must be a number/], [{ maxFailed: 0.02 }, /whole number/], [{ maxFailed: 0, maxFailedPercent: 1 }, /cannot be combined/],
    [{ startTime: new Date('tonight') }, /startTime must be a valid Date/],
  ]) {
    await assert.rejects(rollouts.start('g', 'a', 1, { key: 'k', allDevices: true, ...options }), problem);
  }
  assert.deepEqual(bodies(), []);
});

test('resume() is repeated only if it had no effect', async (t) => {
  for (const lost of [cut, (response) => fail(response, 409, { code: 'aborted', reason: 'NO_LEADER', outcome: 'UNKNOWN' })]) {
    const { client: { rollouts }, bodies } = await scripted(t, unavailable, lost, unavailable, rollout('RUNNING', '1'));
    await assert.rejects(rollouts.resume('5'), { outcome: 'UNKNOWN' });
    await assert.rejects(rollouts.resume('5', { retryFailed: true }), { outcome: 'UNKNOWN' });
    assert.deepEqual(bodies(), [{ rollout_id: '5' }, { rollout_id: '5' }, { rollout_id: '5', retry_failed: true }]);
  }
});

test('wait() outlasts failures, but not a denial', async (t) => {
  const timeout = (response) => fail(response, 504, { code: 'deadline_exceeded', reason: 'DEADLINE' });
  const denied = (response) => fail(response, 403, { code: 'permission_denied', reason: 'PERMISSION_DENIED' });
  const outage = [cut, timeout, ...Array(60).fill(unavailable)];
  const { client: { rollouts }, bodies } = await scripted(t, rollout('RUNNING', '7'), ...outage, rollout('PASSED', '9'), rollout('RUNNING', '9'), denied);
  assert.equal((await rollouts.wait('5')).state, 'PASSED');
  assert.deepEqual(bodies(), [{ rollout_id: '5' }, ...Array(63).fill({ rollout_id: '5', min_index: '7', wait: true })]);
  await assert.rejects(rollouts.wait('5'), { reason: 'PERMISSION_DENIED' });
});

test('watch() skips repeats, and ends when the sender is revoked', async (t) => {
  const running = rollout('RUNNING', '7');
  const { client } = await scripted(t, running, running, rollout('RUNNING', '7', { sender_revoked: true }));
  const seen = [];
  for await (const { senderRevoked } of client.rollouts.watch('5')) seen.push(senderRevoked);
  assert.deepEqual(seen, [false, true]);
});

test("reads wait for the client's own changes", async (t) => {
  const { client: { rollouts }, bodies } = await scripted(t, ...Array(3).fill(rollout('CANCELLED', '7')));
  await rollouts.cancel('5', { force: true });
  await rollouts.wait('5');
  await rollouts.list({ minIndex: '8' });
  assert.deepEqual(bodies(), [{ rollout_id: '5', force: true }, { rollout_id: '5', min_index: '7' }, { min_index: '8' }]);
});

test('a command has its sender and flags', async (t) => {
  const flags = { sender_revoked: true, idempotent: true, reply_truncated: true, cancel_requested: true, redacted: true };
  const { client } = await scripted(t, reply({ command: { state: 'COMMAND_STATE_QUEUED', sender: 'token:shop', rollout_id: '5', held_by: 'night', ...flags } }));
  const { sender, rolloutId, heldBy, senderRevoked, idempotent, replyTruncated, cancelRequested, redacted } = await client.commands.get('c1');
  assert.deepEqual([sender, rolloutId, heldBy], ['token:shop', '5', 'night']);
  assert.deepEqual([senderRevoked, idempotent, replyTruncated, cancelRequested, redacted], Array(5).fill(true));
});
