// A mock node that also serves `/v1/enrol`.
import assert from 'node:assert/strict';
import { createPublicKey, verify } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { Inbox, MockNode } from './mock_node.js';

export const ACCEPTED = [200, { cluster_id: 'k', groups: ['g'] }];
export const REFUSED = [401, { code: 'unauthenticated', message: 'the token is used up' }];

/**
 * `node.respond` maps each request to a status and a body, or to nothing to drop the connection.
 * `node.clockAhead` shifts the `Date` header.
 */
export async function enrolNode(t, respond = () => ACCEPTED) {
  const node = Object.assign(await MockNode.start(t), { respond, requests: [], clockAhead: 0 });
  node.onRequest = async (request, response) => {
    assert.equal(request.url, '/v1/enrol');
    const headers = { date: new Date(Date.now() + node.clockAhead).toUTCString(), 'access-control-allow-origin': '*', 'access-control-expose-headers': 'date' };
    if (request.method === 'GET') return response.writeHead(405, headers).end();
    const fields = JSON.parse(Buffer.concat(await request.toArray()));
    node.requests.push(fields);
    const [status, body] = (await node.respond(fields)) ?? [];
    return status ? response.writeHead(status, headers).end(typeof body === 'string' ? body : JSON.stringify(body)) : request.socket.destroy();
  };
  return node;
}

/** Verifies a JWT, or the one that a connection presented. Returns its parts. */
export function verified(from, publicKey) {
  const token = typeof from === 'string' ? from : String(Buffer.from(from.headers['sec-websocket-protocol'].split('bearer.')[1], 'base64url'));
  const [header, claims, signature] = token.split('.').map((part) => Buffer.from(part, 'base64url'));
  const point = Buffer.from(publicKey, 'base64');
  assert.deepEqual([point.length, point[0]], [65, 4]);
  const jwk = { kty: 'EC', crv: 'P-256', x: point.toString('base64url', 1, 33), y: point.toString('base64url', 33) };
  const key = { key: createPublicKey({ key: jwk, format: 'jwk' }), dsaEncoding: 'ieee-p1363' };
  assert.ok(verify('sha256', Buffer.from(token.slice(0, token.lastIndexOf('.'))), key, signature), 'the enrolled key should have signed the token');
  return { header: JSON.parse(header), claims: JSON.parse(claims), claimsText: String(claims) };
}

/** Rejects a connection's credentials. */
export async function reject(connection, message = 'authentication failed') {
  await connection.next('hello');
  connection.send({ goAway: { code: 9, message } });
}

/** Returns a directory that is removed after the test. */
export function scratch(t) {
  const directory = mkdtempSync(join(tmpdir(), 'rollcall-keys-'));
  // A device may still be storing its session.
  t.after(() => rmSync(directory, { recursive: true, force: true, maxRetries: 20 }));
  return directory;
}

/** Starts a device that stops with the test. `device.reaches(name)` awaits its next such state. */
export function startDevice(t, Device, urls, options) {
  const states = new Inbox();
  const device = new Device(urls, { id: 'd1', group: 'g', actions: {}, onState: (state) => states.push(state), ...options });
  t.after(() => device.close({ grace: 0 }));
  device.reaches = async (name) => {
    for (;;) {
      const state = await states.next(`the state ${name}`);
      if (state.name === name) return state;
      assert.notEqual(state.name, 'stopped', state.why);
    }
  };
  return device;
}

export async function until(condition) {
  while (!(await condition())) await new Promise((resolve) => setTimeout(resolve, 10));
}
