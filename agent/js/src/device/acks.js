// One connection's exchange of `AckRequest` and `Ack`, and the sent results that wait for it. They
// do not expire, however long a slow link takes to deliver them.
//
// The device requests an acknowledgement with each heartbeat if results or events are waiting for
// one, and before it closes the connection. Only one request is pending at a time, apart from the pacer's probes.
/** @import { WholeResult } from './result_queue.js' */
import { KEPT_BYTES, KEPT_RESULTS } from '../limits.js';
import { releasePayload } from '../payload.js';
import { Queue } from '../queue.js';

export class Acks {
  /** How many requests were sent. */
  requests = 0;
  /** How many of them were acknowledged. */
  received = 0;
  /**
   * `requested last` means that the pending request follows everything that the connection has to
   * deliver. Its `Ack` makes the state `complete`.
   * @type {'idle' | 'requested' | 'requested last' | 'complete'}
   */
  #state = 'idle';
  /** Oldest first. @type {Queue<{ result: WholeResult, ownsPayload: boolean }>} */
  #sent = new Queue();
  #bytes = 0;
  /** How many of the sent results precede the pending request. */
  #requested = 0;
  #sendRequest;

  /** @param {() => void} sendRequest */
  constructor(sendRequest) {
    this.#sendRequest = sendRequest;
  }

  /** The results that have not been acknowledged. */
  get results() {
    return this.#sent.items().map(({ result }) => result);
  }

  /**
   * Keeps a sent result, and evicts the oldest ones if a limit is exceeded.
   * @param {WholeResult} result
   * @param {boolean} ownsPayload no queue or cache refers to the result's payload
   */
  add(result, ownsPayload) {
    if (!result.token?.length) return;
    this.#sent.push({ result, ownsPayload });
    this.#bytes += result.payload.length;
    while (this.#sent.length > KEPT_RESULTS || this.#bytes > KEPT_BYTES) {
      const oldest = this.#shift();
      if (oldest.ownsPayload) releasePayload(oldest.result.payload);
    }
  }

  /** Requests an acknowledgement of the sent results, if there are any. */
  requestForResults() {
    if (this.#sent.length) this.request();
  }

  /** Requests an acknowledgement, unless one is pending. */
  request() {
    if (this.#state === 'idle') this.#request('requested');
  }

  /** Returns true if the node has received everything, and otherwise requests the proof. */
  confirmClose() {
    // The results of a lost connection may have followed the last request.
    if (this.#state === 'idle' || (this.#state === 'complete' && this.#sent.length)) this.#request('requested last');
    return this.#state === 'complete';
  }

  /** Handles an `Ack`. Removes and returns the results that it covers. */
  acknowledge() {
    this.received = this.requests;
    if (this.#state === 'requested') this.#state = 'idle';
    if (this.#state === 'requested last') this.#state = 'complete';
    return this.#remove(this.#requested);
  }

  removeAll() {
    return this.#remove(this.#sent.length);
  }

  /** @param {'requested' | 'requested last'} state */
  #request(state) {
    this.#state = state;
    this.requests += 1;
    this.#requested = this.#sent.length;
    this.#sendRequest();
  }

  /** @param {number} count */
  #remove(count) {
    return Array.from({ length: count }, () => this.#shift().result);
  }

  #shift() {
    const oldest = /** @type {{ result: WholeResult, ownsPayload: boolean }} */ (this.#sent.shift());
    this.#bytes -= oldest.result.payload.length;
    this.#requested = Math.max(this.#requested - 1, 0);
    return oldest;
  }
}
