// Tests the WebSocket client for Node.js: parsing of arbitrarily split frames, and error messages.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import test from 'node:test';

import { FrameReader } from '../src/node/websocket_frames.js';
import { NodeWebSocket } from '../src/node/websocket.js';

test('frame parsing is independent of chunk boundaries', () => {
  const long = Buffer.alloc(300, 'x');
  const frames = Buffer.concat([
    Buffer.from([0x82, 2, 1, 2]),
    Buffer.from([0x02, 1, 3]), Buffer.from([0x89, 1, 9]), Buffer.from([0x80, 1, 4]),
    Buffer.from([0x82, 126, 1, 44]), long,
    Buffer.from([0x82, 127, 0, 0, 0, 0, 0, 0, 0, 1, 7]),
    Buffer.from([0x88, 0]),
  ]);
  const expected = [[2, [1, 2]], [9, [9]], [2, [3, 4]], [2, [...long]], [2, [7]], [8, []]];
  for (const size of [1, 2, 3, 7, 400]) {
    const messages = [];
    const reader = new FrameReader(1_000, (opcode, payload) => messages.push([opcode, [...payload]]));
    for (let at = 0; at < frames.length; at += size) reader.read(frames.subarray(at, at + size));
    assert.deepEqual(messages, expected, `wrong messages with chunk size ${size}`);
  }
});

test('rejects masked, oversized and extension frames', () => {
  for (const bytes of [[0x82, 0x81, 0, 0, 0, 0, 1], [0xc2, 1, 1], [0x82, 126, 4, 1], [0x82, 127, 1, 0, 0, 0, 0, 0, 0, 0]]) {
    assert.throws(() => new FrameReader(1_024, () => {}).read(Buffer.from(bytes)), `${bytes}`);
  }
});

test('a failed handshake reports its cause', async () => {
  const server = createServer((_, response) => response.writeHead(401).end());
  server.on('upgrade', (request, socket) => {
    if (request.url === '/gone') socket.destroy();
    else if (request.url === '/refused') socket.end('HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n');
    else socket.end('HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: no\r\n\r\n');
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const url = `ws://127.0.0.1:${server.address().port}`;
  const why = (path) => new Promise((resolve) => {
    const socket = new NodeWebSocket(url + path, ['a']);
    let message;
    socket.onerror = (event) => (message = event.message);
    socket.onclose = ({ code }) => resolve([code, message]);
  });
  assert.deepEqual(await why('/refused'), [1_006, 'the server responded with HTTP 401']);
  assert.deepEqual(await why('/'), [1_006, 'invalid WebSocket handshake response']);
  assert.deepEqual(await why('/gone'), [1_006, 'socket hang up']);
  server.close();
});
