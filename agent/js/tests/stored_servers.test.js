// Tests that an enrolled device keeps the addresses of nodes across restarts.
import assert from 'node:assert/strict';
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import test from 'node:test';
import { setImmediate as settled } from 'node:timers/promises';

import { Device } from 'rollcall-gateway';

import { Servers } from '../src/device/servers.js';
import { StoredServers } from '../src/enrolment/stored_servers.js';
import { enrolNode, scratch, startDevice, until, verified } from './enrol_node.js';
import { Inbox } from './mock_node.js';

class MemoryStore {
  texts = [];
  load = () => this.texts.at(-1);
  save = (text) => this.texts.push(text);
}

/** Opens `store` as a new process would, and saves each of `lists`. Returns the loaded addresses. */
async function restart(store, configured, ...lists) {
  let loaded;
  const servers = new StoredServers(store, configured, (addrs) => (loaded = addrs));
  await settled();
  for (const list of lists) {
    servers.save(list);
    await settled();
  }
  return loaded;
}

test('a restarted device finds a learned node without its configured one', async (t) => {
  const [first, second, keyDir] = [await enrolNode(t), await enrolNode(t), scratch(t)];
  const start = () => startDevice(t, Device, first.url, { enrolment: { token: 'secret', keyDir } });
  const device = start();
  await (await first.accept()).attach({ welcome: { deviceAddrs: [first.host, second.host] } });
  await until(() => existsSync(join(keyDir, 'default.d1.servers')) && readdirSync(keyDir).length === 2);
  await device.close();
  start();
  (await first.accept()).cut();
  verified(await second.accept(), first.requests[0].public_key);
  assert.deepEqual([first.requests.length, second.requests.length], [1, 0]);
});

test('a custom store receives the addresses apart from the key, and no connection waits for it', async (t) => {
  const [node, saved, reads] = [await enrolNode(t), new Inbox(), new Inbox()];
  const store = Object.assign(new MemoryStore(), { loadServers: () => reads.next('the test'), saveServers: (text) => saved.push(text) });
  const device = startDevice(t, Device, node.url, { enrolment: { token: 'secret', store } });
  await (await node.accept()).attach({ welcome: { deviceAddrs: [node.host] } });
  await device.ready();
  reads.push(null);
  assert.deepEqual(JSON.parse(await saved.next('a write')).learned, [node.host]);
  assert.ok(!store.texts.join().includes(node.host));
});

test('the list is written only when it changes, and an empty one clears it', async () => {
  const store = new MemoryStore();
  await restart(store, ['a', 'b'], [], ['c:1', 'd:1'], ['d:1', 'c:1']);
  assert.deepEqual(await restart(store, ['b', 'a'], ['c:1', 'd:1']), ['c:1', 'd:1']);
  assert.equal(store.texts.length, 1);
  await restart(store, ['a', 'b'], []);
  assert.deepEqual(await restart(store, ['a', 'b']), []);
});

test('the list is ignored if the configured servers have changed', async () => {
  const store = new MemoryStore();
  await restart(store, ['a'], ['c:1']);
  assert.deepEqual(await restart(store, ['a', 'b']), []);
});

test('damaged content and failed writes are logged, and the next list repairs them', async (t) => {
  const logged = t.mock.method(console, 'error', () => {});
  for (const damaged of ['', '{"conf', 'null', '{"configured":["a"],"learned":[1]}']) {
    const store = Object.assign(new MemoryStore(), { texts: [damaged] });
    t.mock.method(store, 'save', () => Promise.reject(new Error('full')), { times: 1 });
    assert.equal(await restart(store, ['a'], ['c:1'], ['c:1']), undefined);
    assert.deepEqual(await restart(store, ['a']), ['c:1']);
  }
  assert.equal(logged.mock.callCount(), 8);
});

test('restored addresses follow the configured ones, keep TLS, and never replace newer ones', () => {
  const servers = new Servers(['wss://a:1', 'wss://b:1'], true);
  const first = servers.next();
  servers.restore(['http://c:1', 'a:1'], 0);
  assert.deepEqual([first, servers.next(), servers.next()], ['a', 'b', 'c'].map((host) => `wss://${host}:1/v1/attach`));
  servers.learn([]);
  servers.restore(['c:1']);
  assert.equal(servers.size, 2);
});
