// Flow control for incoming chunked payloads, which bounds the memory of partially received ones.

/**
 * Admits payloads in arrival order, and grants each one credit for its whole remainder at once.
 * Every admitted payload can therefore complete.
 * @template Key
 */
export class ReceiveCredit {
  #limit;
  #sendCredit;
  #taken = 0;
  /** The admitted payloads, and the bytes reserved for each. @type {Map<Key, number>} */
  #admitted = new Map();
  /** @type {Map<Key, number>} */
  #waiting = new Map();

  /**
   * @param {number} limit the total credit in bytes; a larger payload is admitted only on its own
   * @param {(key: Key, bytes: number) => void} sendCredit a callback that sends credit to a
   *   payload's sender
   */
  constructor(limit, sendCredit) {
    this.#limit = limit;
    this.#sendCredit = sendCredit;
  }

  /**
   * Registers a payload of which `missing` bytes are outstanding.
   * @param {Key} key
   * @param {number} missing
   */
  begin(key, missing) {
    this.#waiting.set(key, missing);
    this.#admit();
  }

  /** Releases the reservation of a completed or abandoned payload. @param {Key} key */
  end(key) {
    this.#taken -= this.#admitted.get(key) ?? 0;
    this.#admitted.delete(key);
    this.#waiting.delete(key);
    this.#admit();
  }

  #admit() {
    for (const [key, bytes] of this.#waiting) {
      if (this.#taken && this.#taken + bytes > this.#limit) return;
      this.#waiting.delete(key);
      this.#admitted.set(key, bytes);
      this.#taken += bytes;
      this.#sendCredit(key, bytes);
    }
  }
}
