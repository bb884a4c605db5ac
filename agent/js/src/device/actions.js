// The actions of a device. Adding an action or changing its description increments `version`, which
// is used to track whether the cluster has confirmed the current list. The list is sent in `Attach`
// and `Update` frames.
/** @import { Action } from '../../index.js' */
import { callback, entriesOf, name as nameOf, optional, optionsOf, text, warnOnce } from '../arguments.js';
import { describe } from '../errors.js';
import { ACTIONS, DESCRIPTION_BYTES, DESCRIPTIONS_BYTES, NAME_BYTES } from '../limits.js';
import { byteLength, isPrintable } from '../text.js';

/** The wildcard action, whose handler receives calls for actions that have no handler. */
const ANY_ACTION = '*';
const CONTROL_CHARACTER = /[^\x20-\x7e\xa0-\uffff]/;

export class Actions {
  version = 1;
  #source;
  /** @type {Map<string, Action>} */
  #handlers = new Map();
  /** @type {Map<string, string>} */
  #descriptions = new Map();
  #confirmed = 0;
  #isStopped = false;
  /** @type {{ version: number, resolve: (isRegistered: boolean) => void }[]} */
  #waiters = [];

  /** @param {unknown} source the value of the `actions` option */
  constructor(source) {
    this.#source = source;
    for (const [name, entry] of entriesOf('actions', source)) this.#set(name, ...partsOf(name, entry));
    if (!this.#handlers.size && hasMethods(source)) warnOnce('the actions option has no own properties; class methods are not registered as actions');
  }

  get names() {
    return [...this.#handlers.keys()];
  }

  get descriptions() {
    return Object.fromEntries(this.#descriptions);
  }

  /** @param {string} action */
  handler(action) {
    return this.#handlers.get(action) ?? this.#handlers.get(ANY_ACTION);
  }

  /**
   * Adds or replaces an action of a running device. Throws if the name is invalid, because a node
   * would otherwise reject the whole device.
   * @param {unknown} action
   * @param {unknown} handler
   * @param {unknown} description
   */
  add(action, handler, description) {
    const name = nameOf('the name of an action', action);
    if (!this.#handlers.has(name) && CONTROL_CHARACTER.test(name)) throw new TypeError(`the action ${JSON.stringify(name)} has a control character in its name`);
    this.#set(name, handler, description);
  }

  /**
   * Adds the actions that the program has put into the option `actions` since the device started.
   */
  rescan() {
    try {
      for (const [name, entry] of entriesOf('actions', this.#source)) if (!this.#handlers.has(name)) this.add(name, ...partsOf(name, entry));
    } catch (error) {
      warnOnce(`cannot add an action: ${describe(error)}`);
    }
  }

  /**
   * Resolves with true once the cluster has all current actions, or with false if the device stops
   * first.
   * @returns {Promise<boolean>}
   */
  registered() {
    if (this.#isStopped || this.#confirmed === this.version) return Promise.resolve(!this.#isStopped);
    return new Promise((resolve) => this.#waiters.push({ version: this.version, resolve }));
  }

  /** Records that the cluster has committed `version`. @param {number} version */
  confirm(version) {
    this.#confirmed = Math.max(this.#confirmed, version);
    for (const waiter of this.#waiters) if (waiter.version <= version) waiter.resolve(true);
    this.#waiters = this.#waiters.filter((waiter) => waiter.version > version);
  }

  stop() {
    this.#isStopped = true;
    for (const { resolve } of this.#waiters.splice(0)) resolve(false);
  }

  /**
   * @param {string} name
   * @param {unknown} handler
   * @param {unknown} description if absent, the action keeps its description
   */
  #set(name, handler, description) {
    const checked = callback(`the action ${JSON.stringify(name)}`, handler);
    const line = this.#checkDescription(name, description);
    if (!this.#handlers.has(name)) {
      if (byteLength(name) > NAME_BYTES) throw new TypeError(`the name of the action ${JSON.stringify(name)} is longer than ${NAME_BYTES} bytes`);
      if (this.#handlers.size >= ACTIONS) throw new TypeError(`a device can have at most ${ACTIONS} actions; use "*" for more`);
      this.version += 1;
    }
    this.#handlers.set(name, checked);
    if (line === undefined || line === (this.#descriptions.get(name) ?? '')) return;
    if (line) this.#descriptions.set(name, line);
    else this.#descriptions.delete(name);
    this.version += 1;
  }

  /**
   * @param {string} name
   * @param {unknown} description
   */
  #checkDescription(name, description) {
    const what = `the description of the action ${JSON.stringify(name)}`;
    const line = optional(text, what, description);
    if (!line) return line;
    let total = byteLength(line);
    if (total > DESCRIPTION_BYTES) throw new TypeError(`${what} must be at most ${DESCRIPTION_BYTES} bytes, not ${total}`);
    if (!isPrintable(line)) throw new TypeError(`${what} must be one line without control characters`);
    for (const [action, other] of this.#descriptions) if (action !== name) total += byteLength(other);
    if (total > DESCRIPTIONS_BYTES) throw new TypeError(`a device's descriptions must be at most ${DESCRIPTIONS_BYTES} bytes in total, not ${total}`);
    return line;
  }
}

/**
 * Splits a value of the `actions` option into its handler and description.
 * @param {string} name
 * @param {any} entry
 * @returns {[unknown, unknown]}
 */
function partsOf(name, entry) {
  if (typeof entry !== 'object' || !entry?.handler) return [entry, undefined];
  const { handler, description } = optionsOf(`the action ${JSON.stringify(name)}`, entry, ['handler', 'description']);
  return [handler, description];
}

/** True for an instance of a user's class. @param {any} source */
function hasMethods(source) {
  const prototype = Object.getPrototypeOf(source);
  return !source[Symbol.iterator] && !!prototype && !!Object.getPrototypeOf(prototype);
}
