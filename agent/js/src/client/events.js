// Subscriptions to device events.
/** @import { DeviceEvent, EventOptions } from '../../index.js' */
/** @import { Nodes } from './nodes.js' */
import { callback, isAbsent, labelsOf, name, number, optional, optionsOf, signalOf, text } from '../arguments.js';
import { valueOf } from './methods.js';
import { Subscription } from './subscription.js';

const OPTIONS = ['group', 'labels', 'topic', 'queue', 'timeout', 'signal', 'namespace', 'onMissed'];

export class Events {
  #messages;
  #onMissed;

  /**
   * @param {Nodes} nodes
   * @param {EventOptions | undefined} options
   * @param {string | undefined} defaultNamespace
   */
  constructor(nodes, options, defaultNamespace) {
    if (!isAbsent(Object(options).device ?? Object(options).deviceId)) throw new TypeError('events() cannot filter by device; use group or labels, or compare event.deviceId');
    const { namespace, group, labels, topic, queue, timeout, signal, onMissed } = optionsOf('events()', options, OPTIONS);
    const request = {
      namespace: optional(text, 'namespace', namespace) ?? defaultNamespace,
      group: optional(name, 'group', group),
      labels: labelsOf(labels),
      topic: optional(name, 'topic', topic),
      queue: optional(text, 'queue', queue),
      announce_end: true,
    };
    const limits = { timeout: optional(number, 'timeout', timeout), signal: signalOf(signal) };
    this.#onMissed = optional(callback, 'onMissed', onMissed);
    this.#messages = new Subscription(nodes, 'EventService/SubscribeEvents', request, limits);
  }

  ready() {
    return this.#messages.ready();
  }

  [Symbol.asyncIterator]() {
    return this.#messages.iterate((messages) => eventsOf(messages, this.#onMissed));
  }
}

/**
 * Reports missed events immediately, and again with the next event.
 * @param {AsyncIterable<{ message: any, isInterrupted: boolean }>} messages
 * @param {EventOptions['onMissed']} onMissed
 * @returns {AsyncGenerator<DeviceEvent, void, void>}
 */
async function* eventsOf(messages, onMissed) {
  let [lost, isAfterGap] = [0, false];
  for await (const { message, isInterrupted } of messages) {
    const report = onMissed ?? (message.event ? undefined : logMissed);
    const count = Number(message.lost ?? 0);
    if (count) {
      lost += count;
      await report?.(count);
    }
    if (isInterrupted || message.gap) {
      isAfterGap = true;
      await report?.(undefined);
    }
    if (!message.event) continue;
    yield { ...eventOf(message.event), lost, isAfterGap };
    [lost, isAfterGap] = [0, false];
  }
}

/** @param {number | undefined} count */
function logMissed(count) {
  console.warn(`rollcall: a subscription ${count ? `has lost ${count}` : 'may have missed'} events`);
}

/**
 * Converts an event to its public form.
 * @param {any} event the event as protobuf JSON
 */
function eventOf({ device_id: deviceId, topic, payload, content_type: contentType = '', time, node, epoch, groups = [], metadata, disconnect_reason: why }) {
  const reason = why?.replace('DISCONNECT_REASON_', '');
  const event = { deviceId, topic, value: valueOf(payload, contentType), contentType, time: new Date(time), node, epoch, groups, reason };
  return metadata ? { ...event, metadata } : event;
}
