// A mock node on loopback: a WebSocket server that devices connect to, and whose frames are
// controlled by the test.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';

import { Device as NodeDevice } from 'rollcall-gateway';

import { decode, encode } from '../src/wire/codec.js';
import { AttachRequest, AttachResponse } from '../src/wire/frames.js';

const TIMEOUT = 60_000;

/** A queue whose items can be awaited. */
export class Inbox {
  #items = [];
  #waiting = [];

  get length() {
    return this.#items.length;
  }

  push(item) {
    const take = this.#waiting.shift();
    if (take) take(item);
    else this.#items.push(item);
  }

  async next(what) {
    if (this.#items.length) return this.#items.shift();
    let timer;
    const timeout = new Promise((_, reject) => {
      timer = setTimeout(() => reject(new Error(`timed out waiting for ${what}`)), TIMEOUT);
    });
    const item = await Promise.race([new Promise((resolve) => this.#waiting.push(resolve)), timeout]);
    clearTimeout(timer);
    return item;
  }
}

/** The node's end of one device connection. It responds to `AckRequest` and ignores `Stopping`. */
class MockConnection {
  #socket;
  #frames = new Inbox();
  #bytes = Buffer.alloc(0);
  closed = new Inbox();
  /** The number of unprompted `Pong` frames, which `next` and `any` skip. */
  unsolicitedPongs = 0;

  constructor(socket, headers) {
    this.#socket = socket;
    this.headers = headers;
    socket.on('data', (data) => this.#read(data));
    socket.on('close', () => this.closed.push('lost'));
    socket.on('error', () => {});
  }

  send(frame) {
    this.#write(2, encode(AttachResponse, frame));
  }

  /** Waits for the next frame of any kind. */
  any() {
    return this.#frames.next('a frame');
  }

  /** Waits for the next frame, and asserts its kind. */
  async next(kind) {
    const frame = await this.#frames.next(`the frame ${kind}`);
    const [name] = Object.keys(frame).filter((name) => name !== 'slot' && frame[name] !== undefined);
    assert.equal(name, kind);
    return frame[name];
  }

  /** Responds to Hello and Attach, and returns the Attach. */
  async attach({ welcome = {}, ...attached } = {}) {
    this.hello = await this.next('hello');
    const interval = { seconds: 20n, nanos: 0 };
    this.send({ welcome: { protocol: 1, node: 'n1', clusterId: 'k', heartbeatInterval: interval, chunkBytes: 10, credit: true, events: true, streams: true, acks: true, ...welcome } });
    const attach = await this.next('attach');
    this.send({ slot: 1, attached: { clusterId: 'k', epoch: 1n, resumeToken: Buffer.from('resume'), ...attached } });
    return attach;
  }

  /** Sends a `Call` frame with `text` as its payload, or as the first chunk of its payload. */
  call(tag, action, text = '', fields = {}) {
    const payload = Buffer.from(text);
    const call = { tag, token: Buffer.from(`t${tag}`), epoch: 1n, action, payload, payloadBytes: payload.length, ...fields };
    this.send({ slot: 1, call });
  }

  /** Drops the connection without a close frame. */
  cut() {
    this.#socket.destroy();
  }

  #write(opcode, payload) {
    const { length } = payload;
    const head = length < 126 ? Buffer.from([0x80 | opcode, length]) : Buffer.from([0x80 | opcode, 127, 0, 0, 0, 0, 0, 0, 0, 0]);
    if (length > 125) head.writeBigUInt64BE(BigInt(length), 2);
    this.#socket.write(Buffer.concat([head, payload]));
  }

  #read(data) {
    this.#bytes = Buffer.concat([this.#bytes, data]);
    for (;;) {
      const bytes = this.#bytes;
      if (bytes.length < 2) return;
      const short = bytes[1] & 127;
      const head = short < 126 ? 2 : short === 126 ? 4 : 10;
      if (bytes.length < head) return;
      const length = short < 126 ? short : short === 126 ? bytes.readUInt16BE(2) : Number(bytes.readBigUInt64BE(2));
      const end = head + 4 + length;
      if (bytes.length < end) return;
      assert.ok(bytes[1] & 128, 'client frames should be masked');
      const payload = Buffer.from(bytes.subarray(head + 4, end));
      for (let at = 0; at < length; at += 1) payload[at] ^= bytes[head + (at & 3)];
      this.#bytes = bytes.subarray(end);
      if ((bytes[0] & 15) === 8) {
        this.closed.push(length ? payload.readUInt16BE() : 1_005);
        this.#write(8, payload);
        this.#socket.end();
      } else {
        const frame = decode(AttachRequest, new Uint8Array(payload));
        if (frame.pong?.number === 0n) this.unsolicitedPongs += 1;
        else if (frame.ackRequest) this.send({ ack: {} });
        else if (!frame.stopping) this.#frames.push(frame);
      }
    }
  }
}

export class MockNode {
  connections = 0;
  /** Handles plain HTTP requests. */
  onRequest = (_, response) => response.writeHead(404).end();
  /** Additional lines for the handshake response. */
  handshakeHeaders = '';
  #server = createServer((request, response) => this.onRequest(request, response));
  #accepted = new Inbox();
  #open = new Set();

  /** Starts a node that stops with the test. */
  static async start(t) {
    const node = new MockNode();
    t.after(() => node.#stop());
    node.#server.on('upgrade', (request, socket) => {
      const key = request.headers['sec-websocket-key'];
      const accept = createHash('sha1').update(`${key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest('base64');
      socket.write(
        'HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n' + node.handshakeHeaders +
          `Sec-WebSocket-Accept: ${accept}\r\nSec-WebSocket-Protocol: rollcall.device.v1\r\n\r\n`,
      );
      node.#open.add(socket);
      node.connections += 1;
      const connection = new MockConnection(socket, request.headers);
      connection.path = request.url;
      node.#accepted.push(connection);
    });
    node.#server.listen(0, '127.0.0.1');
    await once(node.#server, 'listening');
    return node;
  }

  get host() {
    return `127.0.0.1:${this.#server.address().port}`;
  }

  get url() {
    return `ws://${this.host}`;
  }

  /** Waits for the next connection. */
  accept() {
    return this.#accepted.next('a connection');
  }

  async #stop() {
    for (const socket of this.#open) socket.destroy();
    this.#server.closeAllConnections();
    this.#server.close();
    await once(this.#server, 'close');
  }
}

/** Attaches a device to a new mock node. Both stop with the test. */
export async function attachDevice(t, { Device = NodeDevice, ...options }) {
  const node = await MockNode.start(t);
  const device = new Device(node.url, { id: 'd1', group: 'g', actions: {}, onState: () => {}, ...options });
  t.after(() => device.close({ grace: 0 }));
  const connection = await node.accept();
  const attach = await connection.attach({ welcome: { chunkBytes: 65_536 } });
  await device.ready();
  return { node, device, connection, attach };
}
