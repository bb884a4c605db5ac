// The entry point for browsers. Node.js loads node.js instead.
export { CallError } from './src/client/call_error.js';
export { Client } from './src/client/client.js';
export { Device } from './src/device/device.js';
export { HandlerError, Rejected } from './src/device/handler_error.js';
