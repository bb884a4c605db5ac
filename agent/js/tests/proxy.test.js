// Tests that devices and subscriptions use the proxy that the process has configured for `fetch`.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { connect } from 'node:net';
import test from 'node:test';
import { promisify } from 'node:util';

import { Client, Device } from 'rollcall-gateway';

import { serve } from './http_node.js';
import { MockNode } from './mock_node.js';

test('devices and subscriptions use the global dispatcher of fetch', async (t) => {
  const node = await MockNode.start(t);
  let hungUp;
  const api = await serve(t, (response) => {
    hungUp = once(response, 'close');
    response.write('{"event":{"topic":"tick"}}\n');
  });
  // Loads the implementation of `fetch`, which installs the default dispatcher.
  new Headers();
  const key = Symbol.for('undici.globalDispatcher.1');
  const direct = globalThis[key];
  const routed = [];
  globalThis[key] = { dispatch: (options, handler) => (routed.push(options.path), direct.dispatch(options, handler)) };
  t.after(() => (globalThis[key] = direct));
  const device = new Device(node.url, { id: 'd', group: 'g', actions: { ping: () => 'pong' }, onState: () => {} });
  t.after(() => device.close({ grace: 0 }));
  const connection = await node.accept();
  await connection.attach();
  connection.call(1, 'ping');
  await connection.next('result');
  for await (const { topic } of new Client(api.url).events()) if (topic === 'tick') break;
  await hungUp;
  assert.deepEqual(routed, ['/v1/attach', '/rollcall.v1.EventService/SubscribeEvents']);
});

const skip = parseInt(process.versions.node) < 24 && 'NOT RUN: NODE_USE_ENV_PROXY needs Node.js 24';

test('devices and subscriptions tunnel through the proxy set in http_proxy', { skip }, async (t) => {
  const node = await MockNode.start(t);
  const api = await serve(t, (response) => response.write('{}\n'));
  const tunnels = [];
  const proxy = createServer().on('connect', ({ url }, client) => {
    tunnels.push(url);
    const upstream = connect(Number(url.split(':')[1]), '127.0.0.1');
    client.write('HTTP/1.1 200 OK\r\n\r\n');
    for (const [from, to] of [[client, upstream], [upstream, client]]) from.on('error', () => to.destroy()).pipe(to);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  t.after(() => proxy.close());
  const program = `
    import { Client, Device } from 'rollcall-gateway';
    await new Client('${api.url}').events().ready();
    await new Device('${node.url}', { id: 'd', group: 'g', actions: {} }).ready();
    process.exit();`;
  const env = { NODE_USE_ENV_PROXY: '1', http_proxy: `http://127.0.0.1:${proxy.address().port}` };
  const ran = promisify(execFile)(process.execPath, ['--input-type=module', '--eval', program], { env, cwd: new URL('..', import.meta.url) });
  await Promise.all([ran, node.accept().then((connection) => connection.attach())]);
  assert.deepEqual(tunnels, [new URL(api.url).host, node.host]);
});

test('a refused proxy tunnel fails the call as NOT_EXECUTED with the status', async () => {
  const refusal = new Error('Proxy response (407) !== 200 when HTTP Tunneling');
  const fetch = () => Promise.reject(new TypeError('fetch failed', { cause: new Error('Request was cancelled.', { cause: refusal }) }));
  await assert.rejects(new Client('http://127.0.0.1:1', { fetch, timeout: 5_000 }).call('g', 'a'), { outcome: 'NOT_EXECUTED', message: /407/ });
});

test('maps HTTP 431 to INVALID_ARGUMENT', async (t) => {
  const { url } = await serve(t, (response) => response.writeHead(431).end());
  await assert.rejects(new Client(url).call('g', 'a'), { outcome: 'NOT_EXECUTED', reason: 'INVALID_ARGUMENT' });
});
