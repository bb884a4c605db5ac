// Tests enrolment against a real node with TLS. The integration test that starts the node sets the
// environment, in which ROLLCALL_RUNTIME selects the tests for Node.js or for a browser.
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'node:test';
import { promisify } from 'node:util';

import { Client, Device } from 'rollcall-gateway';

import { scratch, startDevice } from './enrol_node.js';

const { ROLLCALL_API: api, ROLLCALL_DEVICES: devices, ROLLCALL_CERTIFICATES: certificates, ROLLCALL_CLI: binary, ROLLCALL_RUNTIME: runtime } = process.env;

function cli(...words) {
  const files = Object.entries({ ca: 'ca', cert: 'harness', key: 'harness-key' }).flatMap(([flag, name]) => [`--${flag}`, join(certificates, `${name}.pem`)]);
  return promisify(execFile)(binary, [...words, '--addr', api, ...files]);
}

/** Creates an enrolment token for the group `boards`. */
async function createToken(t, device, flags = [], file = join(scratch(t), 'token')) {
  await cli('enrol', 'token', device, '--group', 'boards', '--out', file, ...flags);
  return readFileSync(file, 'utf8');
}

const ping = async (device) => (await new Client(api, { token: 'the-token-of-shop' }).call('boards', 'ping', undefined, { device, connectWait: 60_000, timeout: 90_000 })).value;
const start = (t, id, enrolment) => startDevice(t, Device, devices, { id, group: 'boards', actions: { ping: () => id }, enrolment });

if (!runtime) test('enrolment against a real node', { skip: 'NOT RUN: ROLLCALL_API and ROLLCALL_RUNTIME are not set' });

if (runtime === 'node') {
  test('the example in the documentation enrols', async (t) => {
    const directory = scratch(t);
    await createToken(t, 'board-7', [], join(directory, 'boards.token'));
    const page = readFileSync(new URL('../../../docs/devices/javascript.md', import.meta.url), 'utf8');
    const [, example] = /^## Enrolment$.*?^```js\n(.*?)^```/ms.exec(page);
    const code = example.replace('wss://rollcall.example.com:7401', devices).replace('rollcall-gateway', new URL('../node.js', import.meta.url));
    const running = spawn(process.execPath, ['--input-type=module', '--eval', code], { cwd: directory, stdio: ['ignore', 'ignore', 'inherit'] });
    try {
      assert.equal(await ping('board-7'), 'pong');
    } finally {
      running.kill();
    }
  });

  test('an enrolled device makes calls with its key', async (t) => {
    const enrolment = { token: await createToken(t, 'calling é'), keyDir: scratch(t) };
    const device = new Device(devices, { id: 'calling é', group: 'boards', actions: { who: (_, call) => call.caller }, enrolment });
    t.after(() => device.close({ grace: 0 }));
    assert.equal((await device.call('boards', 'who')).value, 'device:default/calling é');
  });

  test('one token enrols a fleet, but cannot take over or revive a device', async (t) => {
    const [keyDir, token] = [scratch(t), await createToken(t, 'fleet-*', ['--uses', '5'])];
    const [first, second] = ['fleet-1', 'fleet-2'].map((id) => start(t, id, { token, keyDir }));
    assert.deepEqual([await ping('fleet-1'), await ping('fleet-2')], ['fleet-1', 'fleet-2']);
    const impostor = start(t, 'fleet-1', { token, keyDir: scratch(t) });
    assert.match((await impostor.reaches('waiting')).why, /^enrolment refused: /);
    await Promise.all([impostor.close(), first.close()]);

    await cli('enrol', 'revoke', 'fleet-2');
    assert.match((await second.reaches('stopped')).why, /key was revoked/);
    assert.match((await start(t, 'fleet-2', { token, keyDir }).reaches('stopped')).why, /key was revoked.*enrolment refused/);
    await start(t, 'fleet-2', { token: await createToken(t, 'fleet-2'), keyDir }).reaches('attached');

    // Restart without a token, and with a clock that is a day slow.
    const { now } = Date;
    t.mock.method(Date, 'now', () => now() - 86_400_000);
    await start(t, 'fleet-1', { keyDir }).reaches('attached');
  });
}

if (runtime === 'browser') {
  // Imported here, because it needs a package that the tests for Node.js do not.
  const { open } = await import('./page.js');

  test('a page enrols, keeps its key across a reload with a wrong clock, and stops when revoked', async (t) => {
    const next = await open(t, `
      const isReloaded = !!sessionStorage.reloaded;
      const { now } = Date;
      if (isReloaded) Date.now = () => now() + 86_400_000;
      const device = new Device('${devices}', {
        id: 'page-1', group: 'boards', actions: { ping: () => isReloaded },
        enrolment: isReloaded ? {} : { token: ${JSON.stringify(await createToken(t, 'page-*', ['--uses', '2']))} },
      });
      await device.ready();
      if (isReloaded) {
        await report('reloaded');
        const poll = setInterval(() => device.state.name === 'stopped' && (clearInterval(poll), report(device.state)), 10);
      } else {
        sessionStorage.reloaded = true;
        location.reload();
      }`, { flags: ['--ignore-certificate-errors'] });
    assert.equal(await next(), 'reloaded');
    assert.equal(await ping('page-1'), true);
    await cli('enrol', 'revoke', 'page-1');
    const { code, why } = await next();
    assert.deepEqual([code, /key was revoked/.test(why)], ['UNAUTHENTICATED', true]);
  });
}
