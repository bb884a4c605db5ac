// Device commands: calls that the cluster stores and delivers until the device replies.
/** @import { Command, CommandCounts, CommandFilter, CommandOptions, StoredCommand } from '../../index.js' */
/** @import { Nodes } from './nodes.js' */
import { count, deviceOf, flag, isAbsent, labelsOf, listOf, metadataOf, name, optional, optionsOf, signalOf, text } from '../arguments.js';
import { toBase64 } from '../bytes.js';
import { toPayload } from '../payload.js';
import { randomId } from './call.js';
import { answerOf, duration, failureOf, methodRequest, pagesOf, valueOf } from './methods.js';
import { Subscription } from './subscription.js';

/** The options that `commands.send()` and `rollouts.start()` share. */
export const COMMAND_OPTIONS = ['allDevices', 'labels', 'key', 'ttl', 'idempotent', 'concurrent', 'maxAttempts', 'timeout', 'metadata', 'signal'];
const FILTER_OPTIONS = ['group', 'device', 'key', 'signal'];
const COUNTS = ['queued', 'sent', 'running', 'succeeded', 'failed', 'expired', 'cancelled', 'active', 'unanswered'];

export class Commands {
  #nodes;
  #namespace;

  /**
   * @param {Nodes} nodes
   * @param {string | undefined} namespace
   */
  constructor(nodes, namespace) {
    this.#nodes = nodes;
    this.#namespace = namespace;
  }

  /**
   * @param {string} group
   * @param {string} action
   * @param {unknown} [value]
   * @param {CommandOptions} [options]
   */
  async send(group, action, value, options) {
    const given = optionsOf('commands.send()', options, ['device', ...COMMAND_OPTIONS]);
    const signal = signalOf(given.signal);
    // Always send a key, so that a retry cannot store the command twice.
    const key = optional(text, 'key', given.key) || randomId();
    const answer = await this.#ask('SendCommand', await sendRequest(this.#namespace, group, action, value, { ...given, key }), signal);
    const { command, commands = 0, refused = 0, index } = answer;
    return { command: command && commandOf(command), key, count: Number(commands), refused: Number(refused), index };
  }

  /**
   * @param {string} id
   * @param {{ minIndex?: string, signal?: AbortSignal }} [options]
   * @returns {Promise<StoredCommand>}
   */
  async get(id, options) {
    const { minIndex, signal } = optionsOf('commands.get()', options, ['minIndex', 'signal']);
    const answer = await this.#ask('GetCommand', { command_id: name('id', id), min_index: indexOf(minIndex) }, signalOf(signal));
    const { command, payload, content_type: contentType = '', metadata = {} } = answer;
    return { ...commandOf(command), value: valueOf(payload, contentType), contentType, metadata };
  }

  /**
   * @param {CommandFilter & { states?: readonly string[], minIndex?: string }} [filter]
   * @returns {AsyncGenerator<Command, void, void>}
   */
  list(filter) {
    const given = optionsOf('commands.list()', filter, [...FILTER_OPTIONS, 'states', 'minIndex']);
    const states = isAbsent(given.states) ? [] : listOf(given.states).map((state) => STATE + name('a state', state));
    return this.#pages({ ...this.#filter(given), states, min_index: indexOf(given.minIndex) }, signalOf(given.signal));
  }

  /**
   * @param {object} filter
   * @param {AbortSignal | undefined} signal
   * @returns {AsyncGenerator<Command, void, void>}
   */
  async *#pages(filter, signal) {
    for await (const { commands = [] } of pagesOf(this.#nodes, 'CommandService/ListCommands', filter, signal)) yield* commands.map(commandOf);
  }

  /**
   * @param {string} id
   * @param {{ signal?: AbortSignal }} [options]
   */
  async cancel(id, options) {
    const { signal } = optionsOf('commands.cancel()', options, ['signal']);
    return commandOf((await this.#ask('CancelCommand', { command_id: name('id', id) }, signalOf(signal))).command);
  }

  /** @param {CommandFilter & { minIndex?: string }} [filter] */
  async count(filter) {
    const given = optionsOf('commands.count()', filter, [...FILTER_OPTIONS, 'minIndex']);
    const answer = await this.#ask('CountCommands', { ...this.#filter(given), min_index: indexOf(given.minIndex) }, signalOf(given.signal));
    const counts = Object.fromEntries(COUNTS.map((field) => [field, Number(answer[field] ?? 0)]));
    return /** @type {CommandCounts} */ ({ ...counts, index: answer.index ?? '0' });
  }

  /**
   * @param {string} key
   * @param {{ group?: string, force?: boolean, signal?: AbortSignal }} [options]
   */
  async cancelAll(key, options) {
    // An ignored filter such as `device` would cancel more commands than the caller intends.
    const unsupported = ['device', 'deviceId', 'labels', 'states'].find((option) => option in Object(options));
    if (unsupported) throw new TypeError(`commands.cancelAll() cannot filter by ${unsupported}; use list() and cancel()`);
    const { group, force, signal } = optionsOf('commands.cancelAll()', options, ['group', 'force', 'signal']);
    const request = {
      namespace: this.#namespace, group: optional(name, 'group', group), key: name('key', key), force: optional(flag, 'force', force),
    };
    const { cancelled = 0, commands = 0, running = 0, index = '0' } = await this.#ask('CancelCommands', request, signalOf(signal));
    return { cancelled: Number(cancelled), count: Number(commands), running: Number(running), index };
  }

  /**
   * @param {CommandFilter} [filter]
   * @returns {AsyncGenerator<Command, void, void>}
   */
  watch(filter) {
    const given = optionsOf('commands.watch()', filter, FILTER_OPTIONS);
    return new Subscription(this.#nodes, 'CommandService/WatchCommands', this.#filter(given), { signal: signalOf(given.signal) }).iterate(commandsOf);
  }

  /** @param {CommandFilter} filter */
  #filter(filter) {
    const group = optional(name, 'group', filter.group);
    return { namespace: this.#namespace, group, device_id: deviceOf(filter), key: optional(name, 'key', filter.key) };
  }

  /**
   * @param {string} method
   * @param {object} message
   * @param {AbortSignal} [signal]
   */
  #ask(method, message, signal) {
    return this.#nodes.ask(methodRequest(`CommandService/${method}`, message), { signal });
  }
}

/**
 * Validates a command, and returns it as a `SendCommandRequest`.
 * @param {string | undefined} namespace
 * @param {string} group
 * @param {string} action
 * @param {unknown} value
 * @param {CommandOptions} given
 */
export async function sendRequest(namespace, group, action, value, given) {
  const request = {
    namespace,
    group: name('group', group),
    action: name('action', action),
    device_id: deviceOf(given),
    all_devices: optional(flag, 'allDevices', given.allDevices),
    idempotent: optional(flag, 'idempotent', given.idempotent),
    concurrent: optional(flag, 'concurrent', given.concurrent),
    metadata: metadataOf(given.metadata),
    labels: labelsOf(given.labels),
    key: name('key', given.key),
    ttl: duration(optional(count, 'ttl', given.ttl)),
    max_attempts: optional(count, 'maxAttempts', given.maxAttempts),
    timeout: duration(optional(count, 'timeout', given.timeout)),
  };
  // Nodes of 0.3.0 would send a command without a target to the whole group.
  if (!request.device_id && !Object.keys(request.labels ?? {}).length) {
    if (request.labels) throw new TypeError('labels must not be empty; to address the whole group, set only allDevices');
    if (!request.all_devices) throw new TypeError('no device is selected; to address the whole group, set allDevices');
  }
  if (request.device_id && request.all_devices) throw new TypeError('allDevices cannot be combined with device');
  const { payload, contentType } = await toPayload(value);
  return { ...request, payload: toBase64(payload), content_type: contentType };
}

const STATE = 'COMMAND_STATE_';

/** @param {unknown} minIndex */
const indexOf = (minIndex) => optional(text, 'minIndex', minIndex) || undefined;

/**
 * @param {AsyncIterable<{ message: any }>} changes
 * @returns {AsyncGenerator<Command, void, void>}
 */
async function* commandsOf(changes) {
  // A message without a command marks the end of the initial snapshot.
  for await (const { message: { command } } of changes) if (command) yield commandOf(command);
}

/**
 * Converts a command to its public form.
 * @param {any} command the command as protobuf JSON
 * @returns {Command}
 */
function commandOf({ command_id: id, group, device_id: deviceId, action, key, state, attempts = 0, max_attempts: maxAttempts, response, failure, ...more }) {
  const [createTime, sendTime, startTime, endTime, expireTime] = ['create', 'send', 'start', 'end', 'expire'].map((step) => {
    const time = more[`${step}_time`];
    return time && new Date(time);
  });
  const answer = response && answerOf(response);
  const error = failure && failureOf(failure);
  return {
    id, group, deviceId, action, key, state: state.replace(STATE, ''), attempts, maxAttempts,
    createTime, sendTime, startTime, endTime, expireTime, answer, error,
    sender: more.sender ?? '', senderRevoked: !!more.sender_revoked, idempotent: !!more.idempotent, replyTruncated: !!more.reply_truncated,
    rolloutId: more.rollout_id, cancelRequested: !!more.cancel_requested, heldBy: more.held_by, redacted: !!more.redacted,
  };
}
