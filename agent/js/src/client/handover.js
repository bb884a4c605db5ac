// Joins successive event streams without gaps or duplicates.
//
// If a node announces the end of a stream, its successor is opened before the rest is read. Those
// last events are then skipped in the successor. A subscriber with a backlog may read the announcement
// too late. The streams have overlapped if it had to wait for the end, or if a duplicate follows.
import { CAUGHT_UP_AFTER, HANDOVER_EVENTS, OVERLAP_TIMEOUT } from '../limits.js';

const GAP = { gap: true };

/** @template {{ close(): void }} Stream */
export class Handover {
  /** The next stream, if that is open. @type {Stream | undefined} */
  successor;
  /** How often each event has arrived since the successor was opened. @type {Map<string, number>} */
  #overlap = new Map();
  /** The events that the previous stream has delivered. @type {Map<string, number>} */
  #duplicates = new Map();
  #hasGap = false;
  #isUnproven = false;
  /** A read that has timed out, and is continued by the next one. @type {Promise<any> | undefined} */
  #reading;

  /**
   * Returns the next message of `stream`. If a duplicate has yet to prove an overlap and nothing
   * arrives in time, returns a gap notice instead.
   * @param {{ next(): Promise<any> }} stream
   */
  async read(stream) {
    const reading = this.#reading ?? stream.next();
    this.#reading = undefined;
    if (!this.#isUnproven) return reading;
    let timer;
    const timeout = new Promise((resolve) => (timer = setTimeout(resolve, OVERLAP_TIMEOUT, GAP)));
    try {
      const message = await Promise.race([reading, timeout]);
      if (message === GAP) [this.#reading, this.#isUnproven] = [reading, false];
      return message;
    } finally {
      clearTimeout(timer);
    }
  }

  /**
   * Returns `message` without any duplicate event, and whether a gap may precede it.
   * @param {any} message
   */
  filter(message) {
    const isDuplicate = !!message.event && this.#isDuplicate(message.event);
    const isInterrupted = this.#hasGap || (this.#isUnproven && !!message.event && !isDuplicate);
    this.#hasGap = false;
    this.#isUnproven &&= !message.event;
    return { message: isDuplicate ? { ...message, event: undefined } : message, isInterrupted };
  }

  /**
   * Handles the end of the current stream. Returns its successor, if one is open.
   * @param {boolean} isPlanned
   * @param {number} waited how long the subscriber has waited for the end
   */
  ended(isPlanned, waited) {
    const { successor } = this;
    this.#hasGap ||= !successor || !isPlanned || this.#isUnproven;
    this.#isUnproven = !!successor && waited < CAUGHT_UP_AFTER;
    this.#duplicates = successor ? this.#overlap : new Map();
    this.#overlap = new Map();
    this.successor = undefined;
    return successor;
  }

  /** @param {any} event */
  #isDuplicate({ epoch, time, topic, payload = '' }) {
    if (!this.successor && !this.#duplicates.size) return false;
    // No two sessions share an epoch, so that stands for the device.
    const key = `${epoch} ${time} ${hash(`${topic} ${payload}`)}`;
    if (this.successor && this.#overlap.set(key, (this.#overlap.get(key) ?? 0) + 1).size > HANDOVER_EVENTS) {
      this.successor.close();
      this.successor = undefined;
    }
    const count = this.#duplicates.get(key) ?? 0;
    if (count > 1) this.#duplicates.set(key, count - 1);
    else this.#duplicates.delete(key);
    return count > 0;
  }
}

/** Returns the 32-bit FNV-1a hash. @param {string} text */
function hash(text) {
  let value = 0x811c9dc5;
  for (let at = 0; at < text.length; at += 1) value = Math.imul(value ^ text.charCodeAt(at), 0x01000193);
  return value;
}
