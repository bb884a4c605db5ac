// Rollouts: device commands that the cluster delivers to a group in waves.
/** @import { Rollout, RolloutOptions, RolloutReadOptions } from '../../index.js' */
/** @import { Nodes, Request } from './nodes.js' */
import { count, flag, isAbsent, listOf, name, number, optional, optionsOf, percentage, signalOf, text, timestamp } from '../arguments.js';
import { REVISION_LIFETIME, ROLLOUT_OUTAGE } from '../limits.js';
import { CallError, withOutcome } from './call_error.js';
import { COMMAND_OPTIONS, sendRequest } from './commands.js';
import { duration, methodRequest } from './methods.js';

const START_OPTIONS = [...COMMAND_OPTIONS, 'waves', 'maxFailed', 'maxFailedPercent', 'waveWait', 'startTime'];
const READ_OPTIONS = ['minIndex', 'signal'];
const IN_PROGRESS = ['STORING', 'SCHEDULED', 'RUNNING'];

export class Rollouts {
  #nodes;
  #namespace;
  /** The latest revision seen. Reads wait for it, because the next node may lag. */
  #latest = { revision: 0, expires: 0 };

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
   * @param {unknown} value
   * @param {RolloutOptions} options
   */
  async start(group, action, value, options) {
    // Ignoring one of these like other unknown options would reach more devices than intended.
    const unsupported = ['device', 'deviceId', 'percent', 'label', 'wave', 'startAt'].find((option) => option in Object(options));
    if (unsupported) throw new TypeError(`rollouts.start() has no option ${unsupported}; its options are ${START_OPTIONS.join(', ')}`);
    const given = optionsOf('rollouts.start()', options, START_OPTIONS);
    const signal = signalOf(given.signal);
    const request = { ...planOf(given), command: await sendRequest(this.#namespace, group, action, value, given) };
    const { rollout, refused = 0 } = await this.#ask('StartRollout', request, signal);
    return { rollout: this.#seen(rollout), refused: Number(refused) };
  }

  /**
   * @param {string} id
   * @param {RolloutReadOptions} [options]
   */
  async get(id, options) {
    const { query, signal } = this.#query('rollouts.get()', id, options);
    return this.#seen((await this.#ask('GetRollout', query, signal)).rollout);
  }

  /**
   * @param {RolloutReadOptions & { group?: string, key?: string }} [filter]
   * @returns {Promise<Rollout[]>}
   */
  async list(filter) {
    const { group, key, minIndex, signal } = optionsOf('rollouts.list()', filter, ['group', 'key', ...READ_OPTIONS]);
    const request = {
      namespace: this.#namespace, group: optional(name, 'group', group), key: optional(name, 'key', key), min_index: this.#minIndex(minIndex),
    };
    const { rollouts = [] } = await this.#ask('ListRollouts', request, signalOf(signal));
    return rollouts.map((/** @type {any} */ rollout) => this.#seen(rollout));
  }

  /**
   * @param {string} id
   * @param {RolloutReadOptions} [options]
   */
  async wait(id, options) {
    const { query, signal } = this.#query('rollouts.wait()', id, options);
    let rollout = await this.#poll(query, undefined, signal);
    while (rollout.isInProgress) rollout = await this.#poll(query, rollout, signal);
    return rollout;
  }

  /**
   * @param {string} id
   * @param {RolloutReadOptions} [options]
   */
  watch(id, options) {
    const { query, signal } = this.#query('rollouts.watch()', id, options);
    return this.#changes(query, signal);
  }

  /**
   * @param {string} id
   * @param {{ retryFailed?: boolean, signal?: AbortSignal }} [options]
   */
  async resume(id, options) {
    const { retryFailed, signal } = optionsOf('rollouts.resume()', options, ['retryFailed', 'signal']);
    const message = { rollout_id: name('id', id), retry_failed: optional(flag, 'retryFailed', retryFailed) };
    const request = { ...methodRequest('CommandService/ResumeRollout', message), isIdempotent: false };
    const { rollout, retried = 0 } = await this.#nodes.ask(message.retry_failed ? compound(request) : request, { signal: signalOf(signal) });
    return { rollout: this.#seen(rollout), retried: Number(retried) };
  }

  /**
   * @param {string} id
   * @param {{ force?: boolean, signal?: AbortSignal }} [options]
   */
  async cancel(id, options) {
    const { force, signal } = optionsOf('rollouts.cancel()', options, ['force', 'signal']);
    const request = { rollout_id: name('id', id), force: optional(flag, 'force', force) };
    return this.#seen((await this.#ask('CancelRollout', request, signalOf(signal))).rollout);
  }

  /**
   * @param {object} query
   * @param {AbortSignal | undefined} signal
   * @returns {AsyncGenerator<Rollout, void, void>}
   */
  async *#changes(query, signal) {
    let rollout = await this.#poll(query, undefined, signal);
    yield rollout;
    while (rollout.isInProgress) {
      const previous = rollout;
      rollout = await this.#poll(query, previous, signal);
      if (rollout.revision !== previous.revision || !rollout.isInProgress) yield rollout;
    }
  }

  /**
   * Reads the rollout. If `last` is given, the node first waits a few seconds for a change.
   * @param {object} query
   * @param {Rollout | undefined} last
   * @param {AbortSignal | undefined} signal
   */
  async #poll(query, last, signal) {
    const message = last ? { ...query, min_index: last.revision, wait: true } : query;
    const request = { ...methodRequest('CommandService/GetRollout', message), isPersistent: true, isReopened: !!last };
    // The first request fails sooner, because its error probably comes from the configuration.
    return this.#seen((await this.#nodes.ask(request, { timeout: last && ROLLOUT_OUTAGE, signal })).rollout);
  }

  /**
   * @param {string} method
   * @param {string} id
   * @param {RolloutReadOptions | undefined} options
   */
  #query(method, id, options) {
    const { minIndex, signal } = optionsOf(method, options, READ_OPTIONS);
    return { query: { rollout_id: name('id', id), min_index: this.#minIndex(minIndex) }, signal: signalOf(signal) };
  }

  /** @param {unknown} minIndex */
  #minIndex(minIndex) {
    const index = Math.max(count('minIndex', optional(text, 'minIndex', minIndex) || 0), this.#revision());
    return index ? String(index) : undefined;
  }

  #revision() {
    return performance.now() < this.#latest.expires ? this.#latest.revision : 0;
  }

  /** @param {any} message a rollout as protobuf JSON */
  #seen(message) {
    const rollout = rolloutOf(message);
    const revision = Number(rollout.revision);
    if (revision >= this.#revision()) this.#latest = { revision, expires: performance.now() + REVISION_LIFETIME };
    return rollout;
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
 * Adapts a request that makes several changes. If one finds no leader, the earlier ones have still
 * been made.
 * @param {Request<any>} request
 * @returns {Request<any>}
 */
const compound = (request) => ({
  ...request,
  read: (response, url) => request.read(response, url).catch((error) => {
    throw error instanceof CallError && error.code === 'unavailable' ? withOutcome(error, 'UNKNOWN') : error;
  }),
});

/** @param {Partial<RolloutOptions>} given */
function planOf({ waves, maxFailed, maxFailedPercent, waveWait, startTime }) {
  const plan = {
    waves: isAbsent(waves) ? undefined : listOf(waves).map((wave) => percentage('a wave', wave)),
    max_failed: optional(count, 'maxFailed', maxFailed),
    max_failed_percent: optional(percentage, 'maxFailedPercent', maxFailedPercent),
    wave_wait: duration(optional(count, 'waveWait', waveWait)),
    start_time: optional(timestamp, 'startTime', startTime),
  };
  if (plan.waves?.length === 0) throw new TypeError('waves must not be empty; to reach all devices in one wave, omit it');
  if (plan.max_failed !== optional(number, 'maxFailed', maxFailed)) throw new TypeError('maxFailed must be a whole number; for a share, use maxFailedPercent');
  if (!isAbsent(maxFailed) && !isAbsent(maxFailedPercent)) throw new TypeError('maxFailed cannot be combined with maxFailedPercent');
  return plan;
}

/**
 * Converts a rollout to its public form.
 * @param {any} rollout the rollout as protobuf JSON
 * @returns {Rollout}
 */
function rolloutOf({ rollout_id: id, group, action, key, sender = '', message = '', waves = [], wave = 0, revision = '0', ...more }) {
  const total = (/** @type {string} */ field) => Number(more[field] ?? 0);
  const [createTime, startTime, waitEndTime, expireTime] = ['create', 'start', 'wait_end', 'expire'].map((step) => {
    const time = more[`${step}_time`];
    return time && new Date(time);
  });
  const state = more.state.replace('ROLLOUT_STATE_', '');
  const senderRevoked = !!more.sender_revoked;
  return {
    id, group, action, key, sender, senderRevoked, state, isInProgress: IN_PROGRESS.includes(state) && !senderRevoked,
    pauseReason: more.pause_reason?.replace('ROLLOUT_PAUSE_REASON_', ''), message, waves, wave,
    maxFailed: 'max_failed_percent' in more ? undefined : total('max_failed'), maxFailedPercent: more.max_failed_percent,
    waveWait: Math.round(parseFloat(more.wave_wait ?? '0s') * 1_000), createTime, startTime, waitEndTime, expireTime,
    devices: total('devices'), succeeded: total('succeeded'), failed: total('failed'), running: total('running'), waiting: total('waiting'),
    notSent: total('not_sent'), expired: total('expired'), cancelled: total('cancelled'), lost: total('lost'), revision,
  };
}
