// A mock of a node's API port on loopback, with responses supplied by the test.
import { once } from 'node:events';
import { createServer } from 'node:http';

/**
 * Serves each request with `answer` until the test ends. Like a proxy without WebSocket support,
 * it responds to the handshake of a call stream with 404.
 */
export async function serve(t, answer) {
  const requests = [];
  const handshakes = [];
  const server = createServer(async (request, response) => {
    if (['/v1/calls', '/v1/requests'].includes(request.url)) return handshakes.push(request.headers), response.writeHead(404).end();
    const bytes = Buffer.concat(await request.toArray());
    const { pathname, searchParams } = new URL(request.url, 'http://h');
    const seen = { path: pathname, query: Object.fromEntries(searchParams), headers: request.headers, bytes };
    requests.push(seen);
    await answer(response, seen, requests.length);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => {
    server.closeAllConnections();
    server.close();
  });
  return { url: `http://127.0.0.1:${server.address().port}`, requests, handshakes, server };
}

export const fail = (response, status, errorBody) => {
  response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify({ message: 'no', ...errorBody }));
};
