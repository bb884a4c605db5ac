// Lets tsc check that the implementation matches the declarations in index.d.ts.
/** @import { CallError } from '../src/client/call_error.js' */
import Ws from 'ws';

import { Client } from '../src/client/client.js';
import { Device } from '../src/device/device.js';
import { HandlerError, Rejected } from '../src/device/handler_error.js';

/** @type {typeof import('../index.js').Device} */
export const device = Device;
/** @type {typeof import('../index.js').Client} */
export const client = Client;
/** @type {[typeof import('../index.js').HandlerError, typeof import('../index.js').Rejected]} */
export const handlerErrors = [HandlerError, Rejected];
/** @type {(error: CallError) => import('../index.js').CallError} */
export const callError = (error) => error;
/** @type {import('../index.js').DeviceOptions['WebSocket'][]} */
export const webSockets = [WebSocket, Ws];
