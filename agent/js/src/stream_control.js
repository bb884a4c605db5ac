// The control values of streamed replies, which calls and replies carry in their metadata. The
// section "Streams" of docs/devices/protocol.md specifies them.
import { REPLY_PARTS_AHEAD } from './limits.js';

/** The metadata key of all control values. */
export const STREAM_KEY = 'rollcall-stream';
/** The metadata key in which a node passes the action that it checked a request against. */
export const STREAM_ACTION_KEY = 'rollcall-stream-action';
/** The metadata key that marks an operator's request, which must not keep the stream alive. */
export const STREAM_INSPECT_KEY = 'rollcall-stream-inspect';
/** The action under which a device receives requests about its open streams. */
export const STREAM_ACTION = 'rollcall.stream';

const ID = '([0-9a-f]{32})';
const NUMBER = '(\\d{1,15})';
const OPEN = new RegExp(`^open ${ID}$`);
const MORE = new RegExp(`^more ${ID}(?: ${NUMBER})?$`);
const READ = new RegExp(`^read ${ID} ${NUMBER} ${NUMBER} ${NUMBER}$`);
const WRITE = new RegExp(`^(write) ${ID} ${NUMBER}$`);
const KEEP_OR_CLOSE = new RegExp(`^(keep|close) ${ID}$`);

/**
 * Fetches the part with the number `part`, and acknowledges the parts below `received`.
 * @typedef {{ part: number, received: number, maxBytes: number }} Read
 */

/** Returns the stream id of a call that allows a streamed reply. @param {string} control */
export const parseOpen = (control) => OPEN.exec(control)?.[1];

/** Returns the stream id of a reply that has opened a stream. @param {string} control */
export const parseMore = (control) => MORE.exec(control)?.[1];

/** @param {string | undefined} control */
export const isTunnel = (control) => control !== undefined && /^tunnel( |$)/.test(control);

/**
 * Parses a request about an open stream. Returns `undefined` if it is malformed.
 * @param {string} control
 * @returns {{ operation: string, id: string, read?: Read } | undefined}
 */
export function parseRequest(control) {
  const other = KEEP_OR_CLOSE.exec(control) ?? WRITE.exec(control);
  if (other) return { operation: other[1], id: other[2] };
  const match = READ.exec(control);
  if (!match) return undefined;
  const [part, received, maxBytes] = match.slice(2).map(Number);
  const isValid = received <= part && part < received + REPLY_PARTS_AHEAD && maxBytes > 0;
  return isValid ? { operation: 'read', id: match[1], read: { part, received, maxBytes } } : undefined;
}
