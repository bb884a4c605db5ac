// Runs scripts in Chromium, without the APIs that the oldest supported browsers lack.
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { MEMBERS } from '../checks/browser_support.js';

const chromium = ['chromium', 'chromium-browser', 'google-chrome'].find((name) => !spawnSync(name, ['--version']).error);
export const skip = !chromium && 'NOT RUN: there is no Chromium';

/** Removes the APIs that the oldest supported browsers lack. */
const downgrade = `for (const { owner, member } of ${JSON.stringify(MEMBERS.filter(({ isSupported }) => !isSupported))}) {
  for (const object of [globalThis[owner], globalThis[owner]?.prototype]) if (object) Reflect.deleteProperty(object, member);
}`;

/**
 * Opens a page that runs `script`. Returns a function that waits for the page's next report.
 * `bundle` is a file to load with a script tag instead of the modules. The page's `host` resolves to
 * loopback.
 */
export async function open(t, script, { policy, bundle, host = '127.0.0.1', flags = [] } = {}) {
  const reports = [];
  let wake = () => {};
  const server = createServer(async (request, response) => {
    if (request.url.endsWith('/SubscribeEvents')) return response.write('{}\n{"event":{"topic":"tick"}}\n');
    if (request.url.startsWith('/v1/groups/')) {
      const { 'content-type': type, 'rollcall-metadata': metadata } = request.headers;
      return request.pipe(response.writeHead(200, { 'rollcall-request-id': 'r', 'content-type': type, 'rollcall-metadata': metadata }));
    }
    if (request.method === 'POST') {
      reports.push(JSON.parse(Buffer.concat(await request.toArray())));
      wake();
      return response.end();
    }
    if (request.url === '/favicon.ico' || request.url === '/v1/calls') return response.writeHead(404).end();
    if (request.url !== '/') {
      response.writeHead(200, { 'content-type': 'text/javascript' });
      return response.end(readFileSync(bundle ?? new URL(`..${request.url}`, import.meta.url)));
    }
    response.writeHead(200, { 'content-type': 'text/html', ...(policy && { 'content-security-policy': policy }) });
    return response.end(`<!doctype html><title>A page</title><script>${downgrade}</script>${bundle ? '<script src="/bundle.js"></script>' : ''}<script type="module">
      ${bundle ? 'const { Client, Device } = Rollcall;' : "import { Client, Device } from '/index.js';"}
      const report = (value) => fetch('/', { method: 'POST', body: JSON.stringify(value) });
      ${script}
    </script>`);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const profileDir = mkdtempSync(join(tmpdir(), 'rollcall-page-'));
  const options = ['--headless=new', '--no-sandbox', '--disable-gpu', '--no-proxy-server', `--user-data-dir=${profileDir}`, `--host-resolver-rules=MAP ${host} 127.0.0.1`];
  const browser = spawn(chromium, [...options, ...flags, `http://${host}:${server.address().port}/`], { stdio: 'ignore', detached: true });
  t.after(async () => {
    // Kill the whole process group, or the browser's children keep writing to the directory while
    // it is being removed.
    process.kill(-browser.pid, 'SIGKILL');
    await once(browser, 'close');
    server.closeAllConnections();
    server.close();
    rmSync(profileDir, { recursive: true, force: true, maxRetries: 20 });
  });
  return async () => {
    while (!reports.length) await new Promise((resolve) => (wake = resolve));
    return reports.shift();
  };
}
