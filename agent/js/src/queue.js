/**
 * A FIFO queue with amortized constant-time operations. `Array.prototype.shift` is linear for large
 * arrays.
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

  /** Returns the oldest item without removing it. @returns {T | undefined} */
  peek() {
    return this.#outgoing.length ? this.#outgoing[this.#outgoing.length - 1] : this.#incoming[0];
  }

  shift() {
    if (this.#outgoing.length) return this.#outgoing.pop();
    if (this.#incoming.length <= 1) return this.#incoming.pop();
    [this.#outgoing, this.#incoming] = [this.#incoming.reverse(), this.#outgoing];
    return this.#outgoing.pop();
  }

  /** Returns all items, oldest first. */
  items() {
    return [...this.#outgoing].reverse().concat(this.#incoming);
  }
}
