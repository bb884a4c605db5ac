// The client for calls, device commands and events. index.d.ts documents its API.
/** @import { Addresses, Answer, CallOptions, ClientOptions, EventOptions } from '../../index.js' */
import { number, optional, optionsOf, signalOf, text } from '../arguments.js';
import { callRequest } from './call.js';
import { Commands } from './commands.js';
import { Events } from './events.js';
import { Nodes } from './nodes.js';

const CLIENT_OPTIONS = ['token', 'timeout', 'namespace', 'fetch'];
const CALL_OPTIONS = [
  'device', 'deviceId', 'timeout', 'signal', 'idempotent', 'requestId', 'labels', 'affinityKey', 'connectWait', 'metadata', 'minIndex', 'namespace',
];

export class Client {
  #nodes;
  #namespace;

  /**
   * @param {Addresses} urls
   * @param {ClientOptions} [options]
   * @param {typeof fetch} [endlessFetch] the `fetch` implementation for streaming responses
   */
  constructor(urls, options, endlessFetch) {
    const given = optionsOf('new Client()', options, CLIENT_OPTIONS);
    this.#nodes = new Nodes(urls, given, endlessFetch);
    this.#namespace = optional(text, 'namespace', given.namespace);
    this.commands = new Commands(this.#nodes, this.#namespace);
  }

  /**
   * @param {string} group
   * @param {string} action
   * @param {unknown} [value]
   * @param {CallOptions} [options]
   * @returns {Promise<Answer>}
   */
  async call(group, action, value, options) {
    const given = optionsOf('call()', options, CALL_OPTIONS);
    const limits = { timeout: optional(number, 'timeout', given.timeout), signal: signalOf(given.signal) };
    return this.#nodes.ask(await callRequest(group, action, value, given, this.#namespace), limits);
  }

  /** @param {EventOptions} [options] */
  events(options) {
    return new Events(this.#nodes, options, this.#namespace);
  }
}
