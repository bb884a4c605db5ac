/**
 * A FIFO queue with amortized constant-time operations. `Array.prototype.shift` is linear for large arrays.
 * @template T
 */
export class Queue {
  /** @type {T[]} */
  #incoming = [];
  /** The oldest items, reversed so that `pop` returns them in FIFO order. @type {T[]} */
  #outgoing = [];

  get length() {
    return this.#incoming.length + this.#outgoing.length;
  }

  /** @param {T} item */
  push(item) {
    this.#incoming.push(item);
  }

  shift() {
    if (!this.#outgoing.length) [this.#outgoing, this.#incoming] = [this.#incoming.reverse(), this.#outgoing];
    return this.#outgoing.pop();
  }
}
