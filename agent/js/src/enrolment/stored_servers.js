// Stores the addresses that nodes advertise, so that a restarted device finds its cluster even if
// its configured servers are gone.
//
// The list is stored next to the key but not in its record, so a failed write cannot damage the key.
// It names the configured servers, and is ignored once they change. No connection waits for the
// store, and its failures are only logged.
/** @import { KeyStore } from '../../index.js' */
import { isAbsent } from '../arguments.js';
import { logError } from '../errors.js';
import { LEARNED_SERVERS } from '../limits.js';

/** @typedef {Pick<KeyStore, 'load' | 'save'>} ServerStore */

export class StoredServers {
  #store;
  #configured;
  /** The content of the store, or undefined if it is unknown. @type {string | undefined} */
  #stored;
  /** The content to write, if a write is queued. @type {string | undefined} */
  #queued;
  /** Settles after the last operation, so that they run in order. */
  #idle;

  /**
   * Starts to read the store.
   * @param {ServerStore} store
   * @param {readonly string[]} configured
   * @param {(addrs: string[]) => void} onLoaded
   */
  constructor(store, configured, onLoaded) {
    this.#store = store;
    this.#configured = [...configured].sort();
    this.#idle = this.#load().then(onLoaded).catch((error) => logError('failed to read the stored node addresses', error));
  }

  /** Stores `addrs` in the background, if they have changed. @param {readonly string[]} addrs */
  save(addrs) {
    if (!this.#queued) this.#idle = this.#idle.then(() => this.#write()).catch((error) => logError('failed to store the node addresses', error));
    this.#queued = this.#encode(addrs);
  }

  /** @returns {Promise<string[]>} */
  async #load() {
    const text = await this.#store.load();
    this.#stored = isAbsent(text) ? this.#encode([]) : text;
    const { configured, learned } = JSON.parse(this.#stored);
    if (!Array.isArray(learned) || learned.some((addr) => typeof addr !== 'string')) throw new Error('the content is not a list of addresses');
    return JSON.stringify(configured) === JSON.stringify(this.#configured) ? learned : [];
  }

  async #write() {
    const text = this.#queued;
    this.#queued = undefined;
    if (!text || text === this.#stored) return;
    this.#stored = undefined;
    await this.#store.save(text);
    this.#stored = text;
  }

  /** @param {readonly string[]} addrs */
  #encode(addrs) {
    return JSON.stringify({ configured: this.#configured, learned: addrs.slice(0, LEARNED_SERVERS).sort() });
  }
}
