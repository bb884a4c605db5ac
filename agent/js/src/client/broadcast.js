// Broadcasts: one call to each matching device that is connected.
/** @import { Broadcast, BroadcastOptions, BroadcastResult } from '../../index.js' */
/** @import { Messages } from './messages.js' */
/** @import { Nodes } from './nodes.js' */
import { count, deviceOf, flag, labelsOf, metadataOf, name, number, optional, optionsOf, signalOf, text } from '../arguments.js';
import { toBase64 } from '../bytes.js';
import { BROADCAST_END_TIMEOUT, BROADCAST_TIMEOUT, DURATION_MAX } from '../limits.js';
import { toPayload } from '../payload.js';
import { randomId, wholeMillis } from './call.js';
import { CallError, cancelledError, withOutcome } from './call_error.js';
import { messagesOf } from './messages.js';
import { answerOf, duration, failureOf, methodRequest } from './methods.js';

const OPTIONS = ['labels', 'timeout', 'deviceTimeout', 'ratePerSecond', 'inFlight', 'idempotent', 'requestId', 'metadata', 'minIndex', 'namespace', 'signal'];

/**
 * Sends a broadcast, and resolves once a node has accepted it.
 * @param {Nodes} nodes
 * @param {string | undefined} defaultNamespace
 * @param {string | undefined} group
 * @param {string} action
 * @param {unknown} value
 * @param {BroadcastOptions | undefined} options
 * @returns {Promise<Broadcast>}
 */
export async function broadcast(nodes, defaultNamespace, group, action, value, options) {
  if (deviceOf(Object(options))) throw new TypeError('broadcast() cannot name a device; use call()');
  const given = optionsOf('broadcast()', options, OPTIONS);
  const signal = signalOf(given.signal);
  const timeout = wholeMillis(optional(number, 'timeout', given.timeout) ?? BROADCAST_TIMEOUT);
  const request = {
    namespace: optional(text, 'namespace', given.namespace) ?? defaultNamespace,
    group: optional(name, 'group', group),
    action: name('action', action),
    metadata: metadataOf(given.metadata),
    labels: labelsOf(given.labels),
    request_id: optional(text, 'requestId', given.requestId) || randomId(),
    idempotent: optional(flag, 'idempotent', given.idempotent) ?? false,
    timeout: duration(timeout),
    device_timeout: duration(optional(count, 'deviceTimeout', given.deviceTimeout)),
    rate_per_second: optional(count, 'ratePerSecond', given.ratePerSecond),
    in_flight: optional(count, 'inFlight', given.inFlight),
    min_index: optional(text, 'minIndex', given.minIndex) || undefined,
  };
  if (!request.group && !Object.keys(request.labels ?? {}).length) throw new TypeError('a broadcast needs a group or labels');
  const { payload, contentType } = await toPayload(value);
  const messages = await nodes.ask({
    ...methodRequest('InvokeService/Broadcast', { ...request, payload: toBase64(payload), content_type: contentType }),
    limit: undefined,
    isIdempotent: request.idempotent,
    isStreaming: true,
    read: (response, url) => messagesOf(response, url, signal),
  }, { signal });
  const { start } = await messages.next();
  const results = resultsOf(messages, performance.now() + timeout, signal);
  const offline = start?.offline && { count: Number(start.offline.count ?? 0), deviceIds: start.offline.device_ids ?? [] };
  return { targets: Number(start?.targets ?? 0), offline, requestId: request.request_id, [Symbol.asyncIterator]: () => results };
}

/**
 * Yields the results up to the summary, which proves that none is missing.
 * @param {Messages} messages
 * @param {number} deadline
 * @param {AbortSignal | undefined} signal
 * @returns {AsyncGenerator<BroadcastResult, void, void>}
 */
async function* resultsOf(messages, deadline, signal) {
  try {
    for (let message; (message = await nextBefore(messages, deadline)); ) {
      if (message.summary) return;
      if (!message.result) continue;
      const { device_id: deviceId, response, failure } = message.result;
      yield response ? { deviceId, answer: answerOf(response) } : { deviceId, error: failureOf(failure) };
    }
  } catch (error) {
    throw error instanceof CallError ? withOutcome(error, 'UNKNOWN') : error;
  } finally {
    messages.close();
  }
  if (signal?.aborted) throw cancelledError(signal, true);
  throw new CallError({ message: 'the broadcast was interrupted, and devices without a result may have run it', outcome: 'UNKNOWN' });
}

/**
 * Returns the next message, or undefined if the stream ends or stays silent beyond `deadline`.
 * @param {Messages} messages
 * @param {number} deadline
 */
function nextBefore(messages, deadline) {
  const wait = Math.max(deadline - performance.now(), 0) + BROADCAST_END_TIMEOUT;
  const timer = setTimeout(() => messages.close(), Math.min(wait, DURATION_MAX));
  return messages.next().finally(() => clearTimeout(timer));
}
