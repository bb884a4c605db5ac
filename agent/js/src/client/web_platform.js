// The parts of a client that are specific to browsers.
import { webGunzip } from '../gzip.js';
import { subprotocols } from '../token.js';

/** @returns {import('../platform.js').ClientPlatform} */
export function webPlatform() {
  const Socket = globalThis.WebSocket;
  return {
    openSocket: Socket && ((url, protocol, token) => new Socket(url, subprotocols(protocol, token))),
    schedule: (flush) => queueMicrotask(flush),
    // Pages and workers have this property, unlike the runtimes for servers that also use this platform.
    resendsRequests: 'isSecureContext' in globalThis,
    gunzip: webGunzip(),
  };
}
