// The parts of enrolment that are specific to Node.js.
import { createReadStream } from 'node:fs';
import { homedir } from 'node:os';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

import { cleanToken } from '../enrolment/options.js';
import { textStore } from '../enrolment/text_store.js';
import { ENROL_BYTES } from '../limits.js';
import { KeyFile, keyFileName } from './key_file.js';
import { send } from './transport.js';

/** @type {import('../platform.js').EnrolmentPlatform} */
export const enrolmentPlatform = {
  fileStore(directory, device) {
    const path = join(absolute(directory ?? defaultKeyDir()), keyFileName(device));
    // Every key file ends in `.json`, so this cannot be the key of another device.
    return textStore(path, new KeyFile(path), new KeyFile(path.replace(/\.json$/, '.servers')));
  },

  tokenReader(file) {
    const path = absolute(file);
    return async () => {
      try {
        return cleanToken(decodeText(await readAll(createReadStream(path))));
      } catch (error) {
        throw new Error(`${path}: ${/** @type {Error} */ (error).message}`, { cause: error });
      }
    };
  },

  // Uses the transport of the device's WebSocket, and so the same proxy and CAs.
  async request(url, body, signal) {
    const request = { method: body ? 'POST' : 'GET', headers: { 'content-type': 'application/json' }, body: body ? Buffer.from(body) : undefined, signal };
    const { status, headers, body: stream, socket } = await send(url, request);
    socket?.destroy();
    return { status, date: String(headers.date ?? ''), text: stream ? String(await readAll(stream)) : '' };
  },
};

const defaultKeyDir = () => join(process.env.XDG_STATE_HOME || join(homedir(), '.local', 'state'), 'rollcall');

/**
 * Resolves a path once, because a handler may change the working directory.
 * @param {string | URL} path
 */
const absolute = (path) => (typeof path === 'string' ? resolve(path.replace(/^~(?=\/|$)/, homedir)) : fileURLToPath(path));

/** @param {import('node:stream').Readable} stream */
async function readAll(stream) {
  const chunks = [];
  let length = 0;
  for await (const chunk of stream) {
    length += chunk.length;
    if (length > ENROL_BYTES) throw new Error(`the content is longer than ${ENROL_BYTES} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

/** Decodes UTF-8, or the UTF-16 that Windows PowerShell writes. @param {Buffer} bytes */
function decodeText(bytes) {
  if (bytes[0] === 0xff && bytes[1] === 0xfe) return bytes.toString('utf16le');
  if (bytes[0] === 0xfe && bytes[1] === 0xff && bytes.length % 2 === 0) return bytes.swap16().toString('utf16le');
  return bytes.toString();
}
