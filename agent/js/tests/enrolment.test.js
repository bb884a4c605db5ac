// Tests enrolment and key storage in Node.js against a mock node.
import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';

import { Device } from 'rollcall-gateway';

import { KeyFile, keyFileName } from '../src/node/key_file.js';
import { ACCEPTED, enrolNode, REFUSED, reject, scratch, startDevice, until, verified } from './enrol_node.js';

const DAY = 86_400_000;
const token = 'rollcall_enrol_secret';
const start = (t, node, enrolment, options) => startDevice(t, Device, node.url, { enrolment, ...options });
const stored = (keyDir) => JSON.parse(readFileSync(join(keyDir, 'default.d1.json'), 'utf8'));
const revoke = (node) => (node.handshakeHeaders = 'rollcall-key-revoked: true\r\n');

/** Asserts that a token expires about ten minutes from now on the node's clock. */
function assertFresh({ claims }, node) {
  const left = claims.exp * 1_000 - Date.now() - node.clockAhead;
  assert.ok(left > 300_000 && left <= 601_000, `${left} ms left`);
}

/** Enrols and attaches a device, and waits until it has stored its session. */
async function enrolled(t, attached) {
  const [node, keyDir] = [await enrolNode(t), join(scratch(t), 'state', 'keys')];
  const device = start(t, node, { token, keyDir });
  const connection = await node.accept();
  await connection.attach(attached);
  await until(() => stored(keyDir).session && readdirSync(keyDir).length === 1);
  return { node, keyDir, device, connection, key: node.requests[0].public_key };
}

// The tests mostly wait for backoffs.
describe('enrolment', { concurrency: true }, () => {
  test('a device enrols once, and restarts without the token', async (t) => {
    const { node, keyDir, device, connection, key } = await enrolled(t, { epoch: 2n ** 60n + 1n });
    assert.deepEqual(node.requests, [{ token, namespace: 'default', device_id: 'd1', public_key: key }]);
    assert.deepEqual(verified(connection, key).header, { alg: 'ES256', typ: 'JWT', kid: 'device:default/d1' });
    assert.deepEqual([keyDir, join(keyDir, 'default.d1.json')].map((path) => statSync(path).mode & 0o777), [0o700, 0o600]);
    await device.close();
    start(t, node, { keyDir, tokenFile: join(keyDir, 'deleted.token') });
    assert.match(verified(await node.accept(), key).claimsText, /"aud":"rollcall".*"session":{"epoch":1152921504606846977,"resume_token":"cmVzdW1l"}/);
    assert.equal(node.requests.length, 1);
  });

  test('the key is stored before it is sent, and is resent after failures and a restart', async (t) => {
    const keyDir = scratch(t);
    const responses = [undefined, [404, 'not found'], [401, '<html>'], [400, { message: 'proxy' }], [412, { message: 'needs feature level 8' }]];
    const storedKeys = [];
    const node = await enrolNode(t, () => (storedKeys.push(stored(keyDir).newKey.publicKey), responses.length ? responses.shift() : ACCEPTED));
    for (const why of [/cannot enrol at http:/, /does not offer enrolment \(HTTP 404\)/, /HTTP 401$/, /HTTP 400: proxy/, /HTTP 412: needs feature level 8/]) {
      const device = start(t, node, { token, keyDir });
      assert.match((await device.reaches('waiting')).why, why);
      await device.close();
    }
    start(t, node, { token, keyDir });
    verified(await node.accept(), storedKeys[0]);
    assert.equal(new Set([...storedKeys, ...node.requests.map((request) => request.public_key)]).size, 1);
  });

  test('enrolment moves on to the next server', async (t) => {
    const respond = () => (nodes.flatMap(({ requests }) => requests).length > 1 ? ACCEPTED : [503, { message: 'no leader' }]);
    const nodes = [await enrolNode(t, respond), await enrolNode(t, respond)];
    startDevice(t, Device, nodes.map(({ url }) => url), { enrolment: { token, keyDir: scratch(t) } });
    await until(() => nodes.some(({ connections }) => connections));
    assert.deepEqual(nodes[0].requests, nodes[1].requests);
  });

  test('a refused token is retried slowly, and its file is read again', async (t) => {
    const keyDir = scratch(t);
    const tokenFile = join(keyDir, 'token');
    writeFileSync(tokenFile, 'old');
    const node = await enrolNode(t, (request) => (request.token === token ? ACCEPTED : REFUSED));
    const { code, why, retryIn } = await start(t, node, { tokenFile, keyDir }).reaches('waiting');
    assert.deepEqual([code, why, retryIn >= 1_000], ['UNAUTHENTICATED', 'enrolment refused: the token is used up', true]);
    writeFileSync(tokenFile, token);
    verified(await node.accept(), node.requests[0].public_key);
  });

  test('token files work as editors and shells save them', async (t) => {
    const utf16 = () => Buffer.from(`\ufeff${token}\r\n`, 'utf16le');
    for (const content of [`${token}\n`, `\ufeff${token}\r\n\r\n`, `  "${token}" `, `'${token}'`, `Bearer ${token}`, `${token}\u00a0`, utf16(), utf16().swap16()]) {
      const [node, keyDir] = [await enrolNode(t), scratch(t)];
      writeFileSync(join(keyDir, 'token'), content);
      start(t, node, { tokenFile: join(keyDir, 'token'), keyDir });
      await node.accept();
      assert.equal(node.requests[0].token, token);
    }
  });

  test('problems that a retry cannot fix stop the device, without revealing secrets', async (t) => {
    const node = await enrolNode(t, () => [400, { code: 'invalid_argument', message: 'device_id is too long' }]);
    const file = (name, content) => {
      const directory = scratch(t);
      writeFileSync(join(directory, name), content);
      return join(directory, name);
    };
    const withKeyFile = (content) => ({ token, keyDir: join(file('default.d1.json', content), '..') });
    const cases = [
      [{ keyDir: scratch(t) }, /default\.d1\.json holds no enrolled key .* no enrolment token was given/],
      [{ keyDir: scratch(t), tokenFile: join(scratch(t), 'missing') }, /ENOENT.*missing/],
      [{ keyDir: scratch(t), tokenFile: file('token', '\n') }, /token: the enrolment token is empty/],
      [{ keyDir: scratch(t), tokenFile: file('token', `${token}\n${token}`) }, /expected only the enrolment token/],
      [{ keyDir: scratch(t), tokenFile: file('token', 'x'.repeat(100_000)) }, /longer than 65536 bytes/],
      [{ token, keyDir: file('keys', '') }, /ENOTDIR/],
      ...['', 'secret', 'null', '{"device":"default/d1"}', '{"device":"default/d1","key":{"publicKey":"","privateKey":"secret"}}']
        .map((content) => [withKeyFile(content), /is not a device key of this package/]),
      [withKeyFile('{"device":"default/other"}'), /holds the key of device "default\/other"/],
      [{ token, store: { load() {}, save() {} } }, /load\(\) does not return what was saved/],
      [{ token, store: { load() {}, save: () => Promise.reject(new Error('locked')) } }, /enrolment\.store: locked/],
    ];
    for (const [enrolment, message] of cases) {
      const device = start(t, node, enrolment);
      await assert.rejects(device.ready(), message);
      assert.deepEqual([device.state.code, device.state.why.includes('secret')], ['INVALID', false]);
    }
    assert.equal(node.requests.length, 0);
    await assert.rejects(start(t, node, { token, keyDir: scratch(t) }).ready(), /invalid enrolment request: device_id is too long/);
  });

  test('invalid options throw', async (t) => {
    const node = await enrolNode(t);
    const store = { load() {}, save() {} };
    for (const enrolment of [token, true, { token, tokenFile: 'f' }, { keyDir: 'd', store }, { keyDir: '' }, { store: {} }, { token: 'two words' }, { fetch: 1 }]) {
      assert.throws(() => start(t, node, enrolment), TypeError);
    }
    assert.throws(() => start(t, node, {}, { token }), /either token or enrolment/);
  });

  test('a device enrols once a full disk has space', async (t) => {
    const node = await enrolNode(t);
    const texts = [];
    const store = { load: () => texts.at(-1), save: () => Promise.reject(Object.assign(new Error('no space left'), { code: 'ENOSPC' })) };
    const device = start(t, node, { token, store });
    assert.match((await device.reaches('waiting')).why, /no space left/);
    store.save = (text) => texts.push(text);
    verified(await node.accept(), node.requests[0].public_key);
  });

  test('a custom store and fetch replace the file and the transport', async (t) => {
    const node = await enrolNode(t);
    const [texts, fetched] = [[], []];
    const store = { load: async () => texts.at(-1) ?? null, save: async (text) => texts.push(text) };
    const first = start(t, node, { token: async () => token, store, fetch: (url, options) => (fetched.push(url), fetch(url, options)) }, { namespace: 'blue' });
    await node.accept();
    await first.close();
    start(t, node, { store }, { namespace: 'blue' });
    assert.equal(verified(await node.accept(), node.requests[0].public_key).header.kid, 'device:blue/d1');
    assert.deepEqual(fetched, [`http://${node.host}/v1/enrol`]);
  });

  test('devices that start together with one key file agree on the key', async (t) => {
    const [node, keyDir] = [await enrolNode(t), scratch(t)];
    const devices = Array.from({ length: 8 }, () => start(t, node, { token, keyDir }));
    const connections = await Promise.all(devices.map(() => node.accept()));
    for (const connection of connections) verified(connection, stored(keyDir).key.publicKey);
    assert.equal(new Set(node.requests.map((request) => request.public_key)).size, 1);
  });

  test('the clock is corrected by enrolment, by a repeated Reauth and by a rejection', async (t) => {
    const node = await enrolNode(t);
    node.clockAhead = 400 * DAY;
    start(t, node, { token, keyDir: scratch(t) });
    const connection = await node.accept();
    const key = node.requests[0].public_key;
    assertFresh(verified(connection, key), node);
    await connection.attach();
    for (const clockAhead of [400 * DAY, DAY]) {
      node.clockAhead = clockAhead;
      connection.send({ reauth: {} });
      assertFresh(verified((await connection.next('credentials')).token, key), node);
    }
    node.clockAhead = -DAY;
    connection.cut();
    await reject(await node.accept());
    assertFresh(verified(await node.accept(), key), node);
    assert.equal(node.requests.length, 1);
  });

  test('a rejected key with a session is enrolled again', async (t) => {
    const { node, keyDir, connection, key } = await enrolled(t);
    const before = stored(keyDir);
    connection.cut();
    await reject(await node.accept());
    assert.ok(verified(await node.accept(), key).claims.session);
    assert.deepEqual(node.requests.map((request) => request.public_key), [key, key]);
    assert.deepEqual(stored(keyDir), before);
  });

  test('a revoked key is not enrolled again after a restart and a restore', async (t) => {
    const { node, keyDir, device, connection, key } = await enrolled(t);
    connection.cut();
    await reject(await node.accept(), "the device's key was revoked");
    await device.reaches('stopped');
    await until(() => stored(keyDir).isRevoked);
    start(t, node, { token, keyDir });
    await reject(await node.accept());
    verified(await node.accept(), node.requests[1].public_key);
    assert.notEqual(node.requests[1].public_key, key);
  });

  test('a rejected key without a session is tried until one new key is accepted', async (t) => {
    const [node, keyDir] = [await enrolNode(t), scratch(t)];
    const device = start(t, node, { token, keyDir });
    const first = await node.accept();
    const key = node.requests[0].public_key;
    node.respond = () => REFUSED;
    await reject(first);
    const second = await node.accept();
    verified(second, key);
    const newKey = node.requests[1].public_key;
    assert.notEqual(newKey, key);
    await reject(second);
    await until(() => device.state.why?.includes('used up'));
    assert.match(device.state.why, /^the cluster rejects the device's key/);
    node.respond = () => ACCEPTED;
    assert.equal(verified(await node.accept(), newKey).claims.session, undefined);
    assert.equal(stored(keyDir).key.publicKey, newKey);
  });

  test('a revoked key stops a running device, and only a new key can replace it', async (t) => {
    const { node, keyDir, device, connection, key } = await enrolled(t);
    revoke(node);
    connection.cut();
    await reject(await node.accept());
    const { code, why } = await device.reaches('stopped');
    assert.deepEqual([code, /key was revoked/.test(why), node.requests.length], ['UNAUTHENTICATED', true, 1]);

    node.respond = () => REFUSED;
    for (const [enrolment, message] of [[{ keyDir }, /key was revoked/], [{ keyDir, token }, /key was revoked.*used up/]]) {
      const restarted = start(t, node, enrolment);
      await reject(await node.accept());
      await assert.rejects(restarted.ready(), message);
    }
    assert.equal(stored(keyDir).key.publicKey, key);

    node.respond = () => ACCEPTED;
    start(t, node, { keyDir, token: 'new' });
    await reject(await node.accept());
    const replaced = await node.accept();
    const newKey = node.requests.at(-1).public_key;
    assert.notEqual(newKey, key);
    assert.equal(verified(replaced, newKey).claims.session, undefined);
  });

  test('close() aborts a request that the node does not answer', async (t) => {
    const node = await enrolNode(t);
    let socket;
    node.onRequest = (request) => (socket = request.socket.resume());
    const device = start(t, node, { token, keyDir: scratch(t) });
    await until(() => socket);
    await device.close();
    await until(() => socket.destroyed);
    assert.equal(node.connections, 0);
  });

  test('key files stay in their directory, and differ even if case is ignored', async (t) => {
    const names = ['default/d1', 'default/D1', 'default/../d1', 'a.b/c', 'a/b.c', `default/${'ü'.repeat(64)}`].map(keyFileName);
    assert.equal(new Set(names).size, names.length);
    for (const name of names) assert.match(name, /^[a-z0-9][a-z0-9.]{1,200}\.json$/);
    const file = new KeyFile(join(scratch(t), names[0]));
    await file.create('first');
    await file.create('second');
    assert.equal(await file.load(), 'first');
  });
});

test('the key file is in XDG_STATE_HOME by default, and enrolment uses the dispatcher of fetch', async (t) => {
  const node = await enrolNode(t);
  const state = (process.env.XDG_STATE_HOME = scratch(t));
  // Loads the implementation of `fetch`, which installs the default dispatcher.
  new Headers();
  const key = Symbol.for('undici.globalDispatcher.1');
  const [direct, routed] = [globalThis[key], []];
  globalThis[key] = { dispatch: (options, handler) => (routed.push(options.path), direct.dispatch(options, handler)) };
  t.after(() => (globalThis[key] = direct));
  start(t, node, { token });
  await node.accept();
  assert.deepEqual(routed, ['/v1/enrol', '/v1/attach']);
  assert.ok(existsSync(join(state, 'rollcall', 'default.d1.json')));
});
