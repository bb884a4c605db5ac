// A mock node that serves requests on WebSockets, and replies to HTTP calls with the text `http`.
import { WebSocketServer } from 'ws';

import { serve } from './http_node.js';
import { Inbox } from './mock_node.js';

const REPLY = { 'rollcall-request-id': 'r', 'content-type': 'text/plain' };
export const byHttp = (response) => response.writeHead(200, REPLY).end('http');

/** Starts a node whose requests arrive in `requests`. */
export async function serveSockets(t) {
  const { url, server } = await serve(t, byHttp);
  const node = { url, requests: new Inbox(), handshakes: [] };
  const sockets = new WebSocketServer({ server, path: '/v1/requests' }).on('connection', (socket, { headers }) => {
    node.handshakes.push(headers);
    let request;
    const reply = (body, more) => [JSON.stringify({ status: 200, headers: { ...REPLY, ...more } }), Buffer.from(body), Buffer.of()].forEach((part) => socket.send(part));
    socket.on('message', (data, isBinary) => {
      if (!isBinary) request = { ...JSON.parse(data), bytes: 0, socket, reply };
      else if (data.length) request.bytes += data.length;
      else node.requests.push(request);
    });
  });
  t.after(() => sockets.clients.forEach((socket) => socket.terminate()));
  return node;
}
