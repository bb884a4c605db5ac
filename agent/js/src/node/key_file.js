// Stores a device's key, or its learned addresses, in a file that only its owner can read.
import { createHash, randomBytes } from 'node:crypto';
import { link, mkdir, open, readFile, rename, rm } from 'node:fs/promises';
import { dirname } from 'node:path';

/** @param {unknown} error */
const codeOf = (error) => /** @type {NodeJS.ErrnoException} */ (error).code;

/**
 * Returns the name of a device's key file: `NAMESPACE.ID.json` if that is valid and unambiguous on
 * every file system, and otherwise a digest.
 * @param {string} device `NAMESPACE/ID`
 */
export function keyFileName(device) {
  const isPlain = /^[a-z0-9_-]{1,100}\/[a-z0-9_.-]{1,128}$/.test(device);
  return `${isPlain ? device.replace('/', '.') : createHash('sha256').update(device).digest('hex')}.json`;
}

export class KeyFile {
  #path;

  /** @param {string} path */
  constructor(path) {
    this.#path = path;
  }

  async load() {
    try {
      return await readFile(this.#path, 'utf8');
    } catch (error) {
      if (codeOf(error) === 'ENOENT') return undefined;
      throw error;
    }
  }

  /** @param {string} text */
  save(text) {
    return this.#write(text, (temporary) => rename(temporary, this.#path));
  }

  /** @param {string} text */
  create(text) {
    // Unlike `rename`, `link` never replaces the key of another process. Some file systems, such as
    // FAT, do not support it.
    return this.#write(text, (temporary) => link(temporary, this.#path).catch((error) => (codeOf(error) === 'EEXIST' ? undefined : rename(temporary, this.#path))));
  }

  /**
   * Writes a temporary file and lets `publish` move it into place, so that a crash or a power
   * failure never leaves a partial key.
   * @param {string} text
   * @param {(temporary: string) => Promise<void>} publish
   */
  async #write(text, publish) {
    const directory = dirname(this.#path);
    const firstCreated = await mkdir(directory, { recursive: true, mode: 0o700 });
    const temporary = `${directory}/.${randomBytes(8).toString('hex')}.tmp`;
    const file = await open(temporary, 'wx', 0o600);
    try {
      await file.writeFile(text).then(() => file.sync()).finally(() => file.close());
      await publish(temporary);
    } finally {
      await rm(temporary, { force: true });
    }
    await syncDirectory(directory);
    if (!firstCreated) return;
    for (let created = directory; created.length >= firstCreated.length; created = dirname(created)) await syncDirectory(dirname(created));
  }
}

/** Windows and some network file systems cannot sync a directory. @param {string} path */
async function syncDirectory(path) {
  const directory = await open(path, 'r').catch(() => undefined);
  await directory?.sync().catch(() => {});
  await directory?.close();
}
