// Tests enrolment and the single-file build in a real browser, against a mock node.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import test from 'node:test';
import { fileURLToPath } from 'node:url';

import { VERSION } from '../src/version.js';
import { enrolNode, reject, scratch, verified } from './enrol_node.js';
import { open, skip } from './page.js';

test('the single-file build enrols, serves a call, corrects its clock and stops when revoked', { skip }, async (t) => {
  const [node, out] = [await enrolNode(t), scratch(t)];
  execFileSync(fileURLToPath(new URL('../pack', import.meta.url)), [out]);
  const next = await open(t, `
    new Device('${node.url}', {
      id: 'tab-1', group: 'pages', enrolment: { token: 'secret' }, actions: { exports: () => Object.keys(Rollcall) },
      onState: (state) => state.name === 'stopped' && report(state),
    });`, { bundle: join(out, `rollcall-${VERSION}.min.js`) });
  const first = await node.accept();
  await first.attach({ welcome: { chunkBytes: 65_536 } });
  first.call(1, 'exports');
  assert.deepEqual(JSON.parse(Buffer.from((await first.next('result')).payload)), ['CallError', 'Client', 'Device', 'HandlerError', 'Rejected']);
  node.clockAhead = 86_400_000;
  first.cut();
  await reject(await node.accept());
  const corrected = await node.accept();
  assert.ok(verified(corrected, node.requests[0].public_key).claims.exp * 1_000 > Date.now() + node.clockAhead);
  await reject(corrected, "authentication failed: the device's key was revoked");
  const { code, why } = await next();
  assert.deepEqual([code, /key was revoked/.test(why)], ['UNAUTHENTICATED', true]);
});

test('pages that start together share one key, which scripts cannot export', { skip }, async (t) => {
  const node = await enrolNode(t);
  // Frames have separate globals and database connections, as tabs do.
  const next = await open(t, `
    if (window === top) for (let frames = 0; frames < 3; frames += 1) document.documentElement.append(Object.assign(document.createElement('iframe'), { src: '/' }));
    let allAsked;
    const asked = new Promise((resolve) => (allAsked = resolve));
    const token = () => {
      (top.waiting ??= []).push(allAsked);
      if (top.waiting.length === 4) for (const resume of top.waiting) resume('secret');
      return asked;
    };
    await new Device('${node.url}', { id: 'tab-1', group: 'pages', actions: {}, enrolment: { token } }).ready();
    indexedDB.open('rollcall').onsuccess = ({ target }) => {
      target.result.transaction('device-keys').objectStore('device-keys').get('default/tab-1').onsuccess = ({ target: { result } }) => {
        crypto.subtle.exportKey('pkcs8', result.key.privateKey).then(() => 'exported', (error) => error.name).then(report);
      };
    };`);
  const connections = await Promise.all([1, 2, 3, 4].map(() => node.accept()));
  assert.equal(new Set(node.requests.map((request) => request.public_key)).size, 1);
  for (const connection of connections) verified(connection, node.requests[0].public_key);
  await connections[0].attach();
  assert.match(await next(), /^InvalidAccess/);
});

test('enrolment in an insecure context throws an error that names the fix', { skip }, async (t) => {
  const node = await enrolNode(t);
  const next = await open(t, `
    try {
      new Device('${node.url}', { id: 'tab-1', group: 'pages', actions: {}, enrolment: { token: 'secret' } });
      report('no error');
    } catch (error) {
      report(String(error));
    }`, { host: 'page.test' });
  assert.match(await next(), /^TypeError: .*secure context; serve the page over https:/);
});
