// A mock node that serves call streams, and replies to HTTP calls with the text `http`.
import { WebSocketServer } from 'ws';

import { decode, encode, table } from '../src/wire/codec.js';
import { Duration } from '../src/wire/duration.js';
import { serve } from './http_node.js';
import { Inbox } from './mock_node.js';

const Call = table({
  namespace: [1, 'text'], group: [2, 'text'], action: [3, 'text'], deviceId: [4, 'text'], payload: [5, 'bytes'], contentType: [6, 'text'],
  metadata: [7, 'map'], labels: [8, 'map'], affinityKey: [9, 'text'], requestId: [10, 'text'], idempotent: [11, 'bool'],
  connectWait: [12, Duration], timeout: [13, Duration], minIndex: [14, 'big'], acceptGzip: [15, 'bool'],
});
const Frame = table({ tag: [1, 'uint'], call: [2, Call], cancel: [3, table({})] });
const Request = table({ packet: [4, table({ frames: [1, Frame, 'many'] })] });
const result = {
  tag: [1, 'uint'],
  response: [2, table({
    payload: [1, 'bytes'], contentType: [2, 'text'], metadata: [3, 'map'], deviceId: [4, 'text'], epoch: [5, 'big'], node: [6, 'text'],
    requestId: [7, 'text'], index: [9, 'big'], timings: [11, table({ total: [5, Duration] })],
  })],
  failure: [3, table({
    code: [1, 'uint'], reason: [2, 'uint'], outcome: [3, 'uint'], message: [4, 'text'], deviceId: [5, 'text'], node: [6, 'text'],
    retryAfter: [7, Duration], stage: [8, 'text'], errorCode: [10, 'text'],
  })],
};
const Response = table({ ...result, more: [4, table(result), 'many'] });

/** The node's end of one call stream. */
class Stream {
  frames = new Inbox();
  texts = new Inbox();
  closed = new Inbox();
  /** The size and the number of frames of each binary message. */
  messages = [];

  constructor(socket, request, onCall) {
    this.socket = socket;
    this.tcp = request.socket;
    this.headers = request.headers;
    socket.on('close', (code) => this.closed.push(code));
    socket.on('message', (data, isBinary) => {
      if (!isBinary) return this.texts.push(String(data));
      const { frames } = decode(Request, data).packet;
      this.messages.push({ bytes: data.length, frames: frames.length });
      for (const frame of frames) {
        if (onCall && frame.call) onCall(this, frame);
        else this.frames.push(frame);
      }
    });
  }

  next() {
    return this.frames.next('a frame');
  }

  /** Sends results as one message. */
  send(first, ...more) {
    this.socket.send(encode(Response, { ...first, more }));
  }

  reply({ tag }, text = 'stream') {
    this.send({ tag, response: { payload: Buffer.from(text), contentType: 'text/plain' } });
  }

  /** Refuses a call as a node does when it drains. */
  refuse({ tag }) {
    this.send({ tag, failure: { code: 14, reason: 25, outcome: 1, message: 'draining' } });
  }

  /** Ends the stream with a final error. */
  end(error) {
    this.socket.send(JSON.stringify({ error: { message: 'the end', ...error } }));
    this.socket.close();
  }
}

/** Replies to every call with the text `stream`. */
export const replying = { onCall: (stream, frame) => stream.reply(frame) };

const replyByHttp = (response) => response.writeHead(200, { 'rollcall-request-id': 'r', 'content-type': 'text/plain' }).end('http');

/** Starts a node that stops with the test. Without `onCall`, the test reads the calls. */
export async function serveStreams(t, { onCall, onRequest = replyByHttp, messageBytes = 16 << 20, ignoresHandshake = false } = {}) {
  const { url, requests, server } = await serve(t, onRequest);
  const sockets = new WebSocketServer({ noServer: true, handleProtocols: () => 'rollcall.invoke.v1' });
  const accepted = new Inbox();
  const node = { url, requests, streams: [], upgrades: [], accept: () => accepted.next('a stream') };
  server.on('upgrade', (request, tcp, head) => {
    node.upgrades.push(tcp.on('error', () => {}));
    if (ignoresHandshake) return;
    sockets.handleUpgrade(request, tcp, head, (socket) => {
      const stream = new Stream(socket.on('error', () => {}), request, onCall);
      node.streams.push(stream);
      accepted.push(stream);
      socket.send('an unknown message');
      socket.send(JSON.stringify({ ready: { message_bytes: messageBytes } }));
    });
  });
  t.after(() => node.upgrades.forEach((tcp) => tcp.destroy()));
  return node;
}
