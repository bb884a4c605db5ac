// The client for calls, device commands, rollouts and events. index.d.ts documents its API.
/** @import { Addresses, Answer, BroadcastOptions, CallOptions, ClientOptions, DeviceFilter, EventOptions, StreamOptions } from '../../index.js' */
/** @import { ClientPlatform } from '../platform.js' */
import { flag, number, optional, optionsOf, signalOf, text } from '../arguments.js';
import { isPromise } from '../promise.js';
import { STREAM_KEY } from '../stream_control.js';
import { broadcast } from './broadcast.js';
import { CALL_OPTIONS, callFields } from './call.js';
import { Commands } from './commands.js';
import { listDevices } from './devices.js';
import { Events } from './events.js';
import { Nodes } from './nodes.js';
import { ReplyReader } from './reply_reader.js';
import { Rollouts } from './rollouts.js';
import { StreamedReply } from './streamed_reply.js';
import { webPlatform } from './web_platform.js';

const CLIENT_OPTIONS = ['token', 'timeout', 'namespace', 'multiplex', 'compression', 'fetch'];

export class Client {
  #nodes;
  #defaults;
  /** The readers of streamed replies that are not closed yet. @type {Set<ReplyReader>} */
  #readers = new Set();

  /**
   * @param {Addresses} urls
   * @param {ClientOptions} [options]
   * @param {ClientPlatform} [platform]
   */
  constructor(urls, options, platform = webPlatform()) {
    const given = optionsOf('new Client()', options, CLIENT_OPTIONS);
    const compression = optional(flag, 'compression', given.compression) ?? true;
    this.#nodes = new Nodes(urls, given, compression, platform);
    this.#defaults = { namespace: optional(text, 'namespace', given.namespace), acceptGzip: compression && !!platform.gunzip };
    this.commands = new Commands(this.#nodes, this.#defaults.namespace);
    this.rollouts = new Rollouts(this.#nodes, this.#defaults.namespace);
  }

  /**
   * @param {string} group
   * @param {string} action
   * @param {unknown} [value]
   * @param {CallOptions} [options]
   * @returns {Promise<Answer>}
   */
  call(group, action, value, options) {
    // Not an `async` method, which would wrap the promise of every call in a second one.
    try {
      const given = optionsOf('call()', options, CALL_OPTIONS);
      const limits = { timeout: optional(number, 'timeout', given.timeout), signal: signalOf(given.signal) };
      const call = callFields(group, action, value, given, this.#defaults);
      return isPromise(call) ? call.then((read) => this.#nodes.call(read, limits)) : this.#nodes.call(call, limits);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /**
   * @param {string} group
   * @param {string} action
   * @param {unknown} [value]
   * @param {StreamOptions} [options]
   */
  async streamReply(group, action, value, options) {
    const given = optionsOf('streamReply()', options, CALL_OPTIONS);
    const limits = { timeout: optional(number, 'timeout', given.timeout), signal: signalOf(given.signal) };
    const fields = callFields(group, action, value, given, this.#defaults);
    const call = isPromise(fields) ? await fields : fields;
    if (call.idempotent) throw new TypeError('a streamed reply cannot be idempotent; remove the option, or use call()');
    if (call.metadata?.[STREAM_KEY] !== undefined) throw new TypeError(`the metadata name ${STREAM_KEY} is reserved`);
    const reader = new ReplyReader(this.#nodes, call, () => this.#readers.delete(reader));
    this.#readers.add(reader);
    return new StreamedReply(reader, await reader.open(limits));
  }

  /**
   * @param {string | undefined} group
   * @param {string} action
   * @param {unknown} [value]
   * @param {BroadcastOptions} [options]
   */
  broadcast(group, action, value, options) {
    return broadcast(this.#nodes, this.#defaults.namespace, group, action, value, options);
  }

  /** @param {DeviceFilter} [filter] */
  devices(filter) {
    return listDevices(this.#nodes, this.#defaults.namespace, filter);
  }

  /** @param {EventOptions} [options] */
  events(options) {
    return new Events(this.#nodes, options, this.#defaults.namespace);
  }

  async close() {
    if (this.#readers.size) await Promise.all([...this.#readers].map((reader) => reader.cancel()));
    return this.#nodes.close();
  }
}
