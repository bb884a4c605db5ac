// The entry point for Node.js. It has the same API as index.js, with these replacements: a
// WebSocket client that works in every supported version and reports why a connection failed, a
// `fetch` for subscriptions that has no idle timeout, zlib for compression, and files for the keys
// of enrolled devices.
import { AsyncLocalStorage } from 'node:async_hooks';

import { Client as AnyClient } from './src/client/client.js';
import { Device as AnyDevice } from './src/device/device.js';
import { clientPlatform } from './src/node/client_platform.js';
import { enrolmentPlatform } from './src/node/enrolment_platform.js';
import { gzip } from './src/node/gzip.js';
import { NodeWebSocket } from './src/node/websocket.js';

export { CallError } from './src/client/call_error.js';
export { HandlerError, Rejected } from './src/device/handler_error.js';

/**
 * Shared by all devices, because in Node.js 20 each `AsyncLocalStorage` instance slows down every
 * promise.
 */
const scope = new AsyncLocalStorage();

export class Device extends AnyDevice {
  /**
   * @param {import('./index.js').Addresses} urls
   * @param {import('./index.js').DeviceOptions} options
   */
  constructor(urls, options) {
    super(urls, options, { WebSocket: NodeWebSocket, scope, gzip, enrolment: enrolmentPlatform, client: clientPlatform });
  }
}

export class Client extends AnyClient {
  /**
   * @param {import('./index.js').Addresses} urls
   * @param {import('./index.js').ClientOptions} [options]
   */
  constructor(urls, options) {
    super(urls, options, clientPlatform);
  }
}
