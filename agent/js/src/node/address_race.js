// Connects to whichever address of a host first completes its handshakes, as in RFC 8305.
//
// Node.js abandons an address when it starts the next one, which is too early on a slow network. It
// also settles on the first one that accepts the TCP connection, as a frozen node still does.
import dns from 'node:dns';
import net from 'node:net';
import tls from 'node:tls';

import { ADDRESS_DELAY, ADDRESS_TIMEOUT, DIAL_TIMEOUT, KEEPALIVE_INTERVAL } from '../limits.js';
import { lookup, markStalled } from './host_addresses.js';

/** @typedef {{ hostname: string, protocol: string, port: string }} Origin */
/** @typedef {(error: Error | null, socket?: net.Socket) => void} Done */

/**
 * Implements the `connect` option of undici for a host name.
 * @param {Origin} origin
 * @param {Done} done
 */
export function connect(origin, done) {
  lookup(origin.hostname, { all: true, hints: process.platform === 'win32' ? 0 : dns.ADDRCONFIG }, (error, found) => {
    if (error) done(error);
    else race(origin, Array.isArray(found) ? found.map(({ address }) => address) : [found], done);
  });
}

/**
 * @param {Origin} origin
 * @param {string[]} untried
 * @param {Done} done
 */
function race({ hostname, protocol, port }, untried, done) {
  const isSecure = protocol === 'https:';
  /** @type {Set<net.Socket>} */
  const pending = new Set();
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let timer;
  /** @type {Error | null} */
  let failure = null;
  const startNextAfter = (/** @type {number} */ delay) => {
    clearTimeout(timer);
    if (untried.length) timer = setTimeout(start, delay);
  };
  const start = () => {
    const [host] = untried.splice(0, 1);
    const options = { host, port: Number(port) || (isSecure ? 443 : 80) };
    const socket = isSecure ? tls.connect({ ...options, servername: hostname, ALPNProtocols: ['http/1.1'] }) : net.connect(options);
    let hasConnected = false;
    let hasWon = false;
    pending.add(socket);
    startNextAfter(ADDRESS_DELAY);
    socket.setNoDelay(true).setKeepAlive(true, KEEPALIVE_INTERVAL);
    socket.setTimeout(DIAL_TIMEOUT, () => {
      const message = `${socket.connecting ? 'the TCP connection to' : 'the TLS handshake with'} ${host} timed out`;
      socket.destroy(Object.assign(new Error(message), { code: 'UND_ERR_CONNECT_TIMEOUT' }));
    });
    socket.once('connect', () => {
      hasConnected = true;
      // Another TLS handshake would compete with this one for a slow link.
      startNextAfter(ADDRESS_TIMEOUT);
    });
    // Without TLS, a frozen node shows only by never responding to a request. undici also opens
    // connections that it closes without a request.
    socket.once('close', () => {
      const isUnused = hasWon && !socket.bytesWritten;
      if (!socket.bytesRead && !isUnused) markStalled(host);
    });
    socket.on('error', (error) => {
      if (!pending.delete(socket)) return;
      // An error from a server, such as an untrusted certificate, explains more than a dead address.
      if (!failure || hasConnected) failure = error;
      if (untried.length) start();
      else if (!pending.size) done(failure);
    });
    socket.once(isSecure ? 'secureConnect' : 'connect', () => {
      if (!pending.delete(socket)) return;
      hasWon = true;
      clearTimeout(timer);
      for (const slower of pending) slower.destroy();
      pending.clear();
      done(null, socket.setTimeout(0));
    });
  };
  start();
}
