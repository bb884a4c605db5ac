// Tests tokens and TLS against a real node, whose access rules allow `board-1` to attach and `shop`
// to call it. The integration test that starts the node passes its addresses in the environment,
// and its CA in NODE_EXTRA_CA_CERTS.
import assert from 'node:assert/strict';
import test from 'node:test';

import { Client, Device } from 'rollcall-gateway';

const { ROLLCALL_API: api, ROLLCALL_DEVICES: devices, ROLLCALL_SECURED: isSecured } = process.env;
const skip = !isSecured && 'NOT RUN: ROLLCALL_SECURED is not set';

/** Starts a device that is closed after the test, and returns the first state that it reports. */
function start(t, id, token) {
  return new Promise((resolve) => {
    const device = new Device(devices, { id, token, group: 'boards', actions: { echo: (value) => value }, onState: resolve });
    t.after(() => device.close({ grace: 0 }));
  });
}

test('tokens authenticate and authorize devices and callers', { skip }, async (t) => {
  assert.match(devices, /^wss:/);
  assert.equal((await start(t, 'board-1', async () => 'the-token-of-board-1\n')).name, 'attached');
  const shop = new Client(api, { token: 'the-token-of-shop' });
  assert.equal((await shop.call('boards', 'echo', 'hello', { connectWait: 20_000 })).value, 'hello');
  for (const [token, reason] of [[undefined, 'UNAUTHENTICATED'], ['wrong', 'UNAUTHENTICATED'], ['the-token-of-board-1', 'PERMISSION_DENIED']]) {
    const refused = new Client(api, { token }).call('boards', 'echo');
    await assert.rejects(refused, { reason, outcome: 'NOT_EXECUTED' });
  }
});

test('a refused device reports the close code and backs off', { skip }, async (t) => {
  for (const [id, token, code] of [['board-1', 'wrong', 'UNAUTHENTICATED'], ['board-1', undefined, 'UNAUTHENTICATED'], ['board-2', 'the-token-of-board-1', 'FORBIDDEN']]) {
    const state = await start(t, id, token);
    assert.deepEqual([state.name, state.code], ['waiting', code], state.why);
    assert.ok(state.retryIn >= 1_000);
  }
});

test("a device makes calls, and a handler receives its caller's identity", { skip }, async () => {
  const actions = { who: (value, call) => [call.caller, value] };
  const device = new Device(devices, { id: 'board-1', token: 'the-token-of-board-1', group: 'boards', actions });
  try {
    assert.deepEqual((await device.call('boards', 'who', 7)).value, ['device:default/board-1', 7]);
    const shop = new Client(api, { token: 'the-token-of-shop' });
    assert.deepEqual((await shop.call('boards', 'who', 8, { metadata: { caller: 'x' } })).value, ['token:shop', 8]);
    await assert.rejects(device.call('boards', 'echo'), { reason: 'PERMISSION_DENIED', outcome: 'NOT_EXECUTED' });
  } finally {
    await device.close({ grace: 0 });
  }
  await assert.rejects(device.call('boards', 'who'), { message: /not attached/, reason: 'NOT_CONNECTED', outcome: 'NOT_EXECUTED' });
});
