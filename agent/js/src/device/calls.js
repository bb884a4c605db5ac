// The call table: admits calls, runs their handlers, and tracks each call until its result is sent.
//
// A call holds one unit of the device's capacity from its first frame until its result is handed to
// the socket. A duplicate of an idempotent call joins the running execution or gets the cached
// result instead.
//
// Handlers keep running when their connection is lost. Their results are buffered, and replayed by
// call token after the next attach. `Attach` lists the running and finished calls, so that the node
// can determine which calls never started.
//
// A call that opens a stream ends with its handler's first output. A placeholder without a
// connection or token then holds its capacity, and delays `stop()`, until the stream has finished.
/** @import { Action } from '../../index.js' */
/** @import { Gzip } from '../platform.js' */
/** @import { Call } from '../wire/frames.js' */
/** @import { Actions } from './actions.js' */
/** @import { Connection } from './connection.js' */
/** @import { Answer, OnError } from './handler.js' */
/** @import { HandlerScope } from './handler_scope.js' */
/** @import { Execution } from './idempotency.js' */
/** @import { Write } from './pieces.js' */
/** @import { ReplyStream } from './reply_streams.js' */
import {
  BATCH_DELAY, COMMAND_RESULT_BYTES, COMMANDS_KNOWN_FOR, DEADLINE_SLACK, DURATION_MAX, HEARTBEAT_INTERVAL, IDEMPOTENT_BYTES,
  IDEMPOTENT_CALLS, IDEMPOTENT_FOR, JOINED_CALLS, KEPT_FOR, LARGE_RESULT_BYTES, LARGE_RESULTS, NOTICED_INTERVALS, PAYLOAD_BYTES,
  RECEIVE_CREDIT_BYTES, REPLY_OPENING_BYTES, RESUME_WINDOW,
} from '../limits.js';
import { isPromise } from '../promise.js';
import { isTunnel, parseOpen, STREAM_ACTION, STREAM_KEY } from '../stream_control.js';
import { EMPTY } from '../wire/codec.js';
import { millis } from '../wire/duration.js';
import * as RefusedReason from '../wire/refused_reason.js';
import { Assembly } from './assembly.js';
import { Cancellation } from './cancellation.js';
import { compress, isCompressible } from './compression.js';
import { Drain } from './drain.js';
import { EndedCalls } from './ended_calls.js';
import { Invocation } from './handler.js';
import { SynchronousScope } from './handler_scope.js';
import { callDigest, IdempotencyTable } from './idempotency.js';
import { FastActions } from './fast_actions.js';
import { ReceiveCredit } from './receive_credit.js';
import { ReplyStreams } from './reply_streams.js';
import { SLOT } from './result_queue.js';

/** The action that nodes call to check that the device is responsive. */
const HEALTH_ACTION = 'rollcall.health';

/** @typedef {Execution<PendingCall, Answer> & { cancellation?: Cancellation, stream?: ReplyStream }} Run */

/**
 * An in-flight call.
 * @typedef {object} PendingCall
 * @property {Connection} [connection] the connection it arrived on; unset once that is lost
 * @property {number} tag
 * @property {Uint8Array} token
 * @property {bigint} epoch
 * @property {number} deadline on the `performance.now()` clock
 * @property {boolean} [holdsCapacity] true while it counts against the capacity
 * @property {{ call: Call, assembly: Assembly }} [arriving] set while chunks are outstanding
 * @property {Run} [run] the execution that it waits for
 * @property {import('./result_queue.js').WholeResult} [result] set while the result is queued
 */

const now = () => performance.now();

export class Calls {
  isStopping = false;
  /** How long a caller may wait for a result that was sent into a dead connection. */
  awaitedFor = NOTICED_INTERVALS * HEARTBEAT_INTERVAL + RESUME_WINDOW;
  #actions;
  #capacity;
  #replayConnection;
  #scope;
  #onError;
  #gzip;
  #fastActions = new FastActions();
  #busy = 0;
  /** @type {Set<PendingCall>} */
  #calls = new Set();
  /** Running calls whose connection was lost, by token. @type {Map<string, PendingCall>} */
  #orphans = new Map();
  #ended = new EndedCalls();
  /** The results in `#ended` that a node has acknowledged. @type {WeakSet<object>} */
  #acknowledged = new WeakSet();
  /**
   * The tokens of each connection's latest large results, which may still be in transit.
   * @type {WeakMap<Connection, Uint8Array[]>}
   */
  #largeResults = new WeakMap();
  /** @type {IdempotencyTable<PendingCall, Answer>} */
  #executions = new IdempotencyTable({
    bytes: IDEMPOTENT_BYTES, names: IDEMPOTENT_CALLS, age: IDEMPOTENT_FOR, waiters: JOINED_CALLS,
  });
  /**
   * Device commands are tracked separately and for longer, because the cluster redelivers them when
   * the device reconnects.
   * @type {IdempotencyTable<PendingCall, Answer>}
   */
  #commands = new IdempotencyTable({
    bytes: COMMAND_RESULT_BYTES, names: IDEMPOTENT_CALLS, age: COMMANDS_KNOWN_FOR, waiters: JOINED_CALLS,
  });
  /** @type {ReceiveCredit<PendingCall>} */
  #credit = new ReceiveCredit(RECEIVE_CREDIT_BYTES, ({ connection, tag, arriving }, bytes) => {
    arriving?.assembly.reserve();
    connection?.send({ slot: SLOT, credit: { tag, bytes } });
  });
  #drain = new Drain(this.#calls);
  /** The runs whose handlers have not returned. @type {Set<unknown>} */
  #running = new Set();

  /**
   * @param {Actions} actions
   * @param {number} capacity
   * @param {() => Connection | undefined} replayConnection a function that returns the connection
   *   for results of calls whose own connection was lost
   * @param {{ scope?: HandlerScope, onError?: OnError, gzip?: Gzip, connections?: () => Connection[] }} options
   *   `connections` returns the attached connections
   */
  constructor(actions, capacity, replayConnection, { scope = new SynchronousScope(), onError, gzip, connections = () => [] }) {
    this.streams = new ReplyStreams(connections);
    this.#gzip = gzip;
    this.#scope = scope;
    this.#onError = onError;
    this.#actions = actions;
    this.#capacity = capacity;
    this.#replayConnection = replayConnection;
  }

  /**
   * Handles a `Call` frame: refuses it, starts it, or waits for its chunks.
   * @param {Connection} connection
   * @param {Call} call
   * @param {bigint} newestEpoch
   */
  take(connection, call, newestEpoch) {
    const { tag, token, epoch, payload, payloadBytes } = call;
    if (connection.calls.has(tag)) return;
    const remaining = millis(call.remaining) ?? Infinity;
    const arrival = now();
    /** @type {PendingCall} */
    const pending = { connection, tag, token, epoch, deadline: arrival + remaining, holdsCapacity: false, arriving: undefined, run: undefined, result: undefined };
    const refusal = this.#refusal(call, remaining, connection.maxPayload, newestEpoch);
    if (refusal) return this.#refuse(pending, ...refusal);
    // Handlers share this event loop, so a handler that blocks it also fails the health check.
    if (call.action === HEALTH_ACTION) return connection.reply({ tag, token, epoch, payload: new Uint8Array() });
    if (call.action === STREAM_ACTION) return this.streams.serve(connection, call, remaining);
    if (payloadBytes <= payload.length) return this.#start(pending, call, arrival);
    if (!this.#acquireCapacity(pending)) return;
    pending.arriving = { call, assembly: new Assembly(payload, payloadBytes) };
    this.#track(pending);
    this.#credit.begin(pending, payloadBytes - payload.length);
  }

  /**
   * Handles a `Chunk` frame, and starts the call once its payload is complete.
   * @param {Connection} connection
   * @param {{ tag: number, data: Uint8Array, last: boolean }} chunk
   */
  chunk(connection, { tag, data, last }) {
    const pending = connection.calls.get(tag);
    // The call was refused or cancelled while this chunk was in transit.
    if (!pending) return;
    if (!pending.arriving) throw new Error('received a chunk after the end of its payload');
    const { call, assembly } = pending.arriving;
    const payload = assembly.push(data, last);
    if (!payload) return;
    pending.arriving = undefined;
    this.#credit.end(pending);
    if (pending.deadline <= now()) return this.#refuse(pending, RefusedReason.EXPIRED, 'the deadline passed before the handler started');
    this.#start(pending, { ...call, payload }, now());
  }

  /**
   * Handles a `Cancel` frame. A call from an earlier connection is identified by its token.
   * @param {Connection} connection
   * @param {{ tag: number, token: Uint8Array }} cancel
   */
  cancel(connection, { tag, token }) {
    const pending = tag ? connection.calls.get(tag) : this.#orphans.get(String(token));
    if (!pending || pending.result) this.streams.cancel(connection, { tag, token });
    // The handler has already finished or is being aborted.
    if (!pending || pending.result || (pending.run && !this.#running.has(pending.run)) || pending.run?.cancellation?.isAborted) return;
    if (pending.arriving) {
      connection.send({ slot: SLOT, cancelled: { tag, executed: false } });
      this.#release(pending);
    } else if (pending.run && pending.run.waiters.size > 1) {
      // Other callers still wait for this execution, so keep it running and transfer this call's
      // unit of capacity to one of them.
      const [other] = [...pending.run.waiters].filter((waiter) => waiter !== pending);
      [other.holdsCapacity, pending.holdsCapacity] = [other.holdsCapacity || pending.holdsCapacity, false];
      pending.run.waiters.delete(pending);
      pending.run = undefined;
      this.#stopped(pending);
    } else if (pending.run) {
      this.#stop(pending.run);
    }
  }

  /**
   * Handles a lost connection. Its handlers keep running, and the results that may not have arrived
   * are sent on the current connection or kept for the next.
   * @param {Connection} connection
   */
  lost(connection) {
    const results = connection.acks.removeAll();
    for (const pending of [...connection.calls.values()]) {
      if (pending.result && pending.run) results.push(pending.result);
      if (pending.result || pending.arriving) this.#release(pending);
      else {
        pending.connection = undefined;
        this.#orphans.set(String(pending.token), pending);
      }
    }
    connection.calls.clear();
    this.streams.lost(connection);
    const current = this.#replayConnection();
    for (const result of results) this.#resend(current === connection ? undefined : current, { ...result, tag: 0 });
    // The records of these calls may have expired while their results were in transit.
    for (const token of this.#largeResults.get(connection)?.splice(0) ?? []) this.#ended.add(token, now(), this.awaitedFor);
  }

  /**
   * Keeps the results that an `Ack` covers for a limited time, in case the node fails before it has
   * forwarded them.
   * @param {Connection} connection
   */
  acknowledged(connection) {
    for (const result of connection.acks.acknowledge()) {
      this.#ended.add(result.token ?? EMPTY, now(), this.awaitedFor, result);
      this.#acknowledged.add(result);
    }
    connection.endIfIdle();
  }

  /**
   * Returns the lists of running and finished calls for an `Attach`.
   * @param {Connection[]} [older] the connections that the device is leaving
   */
  lists(older = []) {
    const running = [...this.#calls].filter((call) => !call.arriving && call.token.length).map((call) => call.token);
    const inTransit = older.flatMap(({ acks }) => acks.results).map(({ token = EMPTY }) => token);
    return { running, ...this.#ended.lists(now(), inTransit) };
  }

  /** True if a call or stream is in flight. */
  get isBusy() {
    return this.#calls.size > 0;
  }

  /** True if a call or stream is in flight, or a result is waiting for a connection. */
  get owesResults() {
    return this.isBusy || this.#ended.hasResult(now(), (result) => !this.#acknowledged.has(result));
  }

  /** Replays the buffered results on a new connection. @param {Connection} connection */
  replay(connection) {
    // The node asks for the acknowledged results that it needs.
    for (const result of this.#ended.takeResults((kept) => !this.#acknowledged.has(kept))) this.#resend(connection, result);
  }

  /**
   * Handles a `Resend` frame.
   * @param {Connection} connection
   * @param {Uint8Array[]} tokens
   */
  replayRequested(connection, tokens) {
    const requested = new Set(tokens.map(String));
    for (const result of this.#ended.takeResults(({ token }) => requested.has(String(token)))) this.#resend(connection, result);
  }

  /**
   * Keeps the result of a call from an earlier connection, and sends it if there is a `connection`.
   * @param {Connection | undefined} connection
   * @param {import('./result_queue.js').WholeResult} result
   */
  #resend(connection, result) {
    if (connection) this.#reply(connection, result);
    this.#keep(connection, result, false);
  }

  /**
   * Keeps a result until its acknowledgement, or for a limited time if there is no connection. Sent
   * results are kept because a dead connection accepts frames without an error.
   * @param {Connection | undefined} connection
   * @param {import('./result_queue.js').WholeResult} result
   * @param {boolean} ownsPayload no queue or cache refers to the result's payload
   */
  #keep(connection, result, ownsPayload) {
    connection?.acks.add(result, ownsPayload);
    // Keep the record while the caller may be waiting, because a node treats a call that `Attach`
    // does not list as never started.
    if (connection) this.#ended.add(result.token ?? EMPTY, now(), this.awaitedFor);
    else this.#ended.add(result.token ?? EMPTY, now(), Math.max(this.awaitedFor, KEPT_FOR), result, ownsPayload);
  }

  /**
   * Refuses new calls, and resolves when all calls have ended or `grace` has expired. The result is
   * the time until which replies may be delivered.
   * @param {number | undefined} grace
   */
  stop(grace) {
    this.isStopping = true;
    return this.#drain.finish(grace, this.#scope instanceof SynchronousScope);
  }

  /** Waits briefly for the handlers that `stop` aborted. */
  cleanedUp() {
    return this.#drain.cleanedUp();
  }

  /**
   * Resolves when `close()` may return. This is normally once the device has stopped, but earlier
   * if a handler called `close()`, to avoid a deadlock.
   * @param {Promise<void>} stopped
   */
  closed(stopped) {
    const run = /** @type {Run} */ (this.#scope.getStore());
    if (this.#running.has(run)) return this.#drain.isAwaitedBy(run).then((isAwaited) => (isAwaited ? undefined : stopped));
    return this.#scope instanceof SynchronousScope ? Promise.race([stopped, this.#drain.graceExpired]) : stopped;
  }

  /**
   * Returns the reason and message for refusing a call, if any. Does not check capacity.
   * @param {Call} call
   * @param {number} remaining
   * @param {number} maxPayload
   * @param {bigint} newestEpoch
   * @returns {[reason: number, message: string] | undefined}
   */
  #refusal({ action, epoch, payload, payloadBytes, metadata }, remaining, maxPayload, newestEpoch) {
    const bytes = Math.max(payloadBytes, payload.length);
    const isStreamRequest = action === STREAM_ACTION;
    if (this.isStopping && !isStreamRequest) return [RefusedReason.STOPPING, 'the device is stopping'];
    if (epoch < newestEpoch) return [RefusedReason.STALE_EPOCH, `stale epoch ${epoch}: the device's newest epoch is ${newestEpoch}`];
    if (action !== HEALTH_ACTION && !isStreamRequest && !this.#actions.handler(action)) return [RefusedReason.ACTION_UNKNOWN, `the device has no action ${JSON.stringify(action)}`];
    if (isTunnel(metadata[STREAM_KEY])) return [RefusedReason.ACTION_UNKNOWN, `the action ${JSON.stringify(action)} is not a tunnel`];
    // Only a refusal lets the device ignore the chunks of a large `write`.
    if (isStreamRequest && bytes > payload.length) return [RefusedReason.TOO_LARGE, 'the device has no tunnels, so its stream requests take no payload'];
    if (remaining === 0) return [RefusedReason.EXPIRED, 'the deadline passed before the handler started'];
    if (bytes > maxPayload) return [RefusedReason.TOO_LARGE, `the payload of ${bytes} bytes exceeds the limit of ${maxPayload}`];
    return undefined;
  }

  /**
   * Starts the handler of a call whose payload is complete, unless the call is a duplicate.
   * @param {PendingCall} pending
   * @param {Call} call
   * @param {number} startedAt
   */
  #start(pending, call, startedAt) {
    /** @type {Run} */
    let run = { waiters: new Set().add(pending), cancellation: undefined };
    if (call.idempotent && call.requestId) {
      // No caller may receive another's reply. A node of 0.3.0 resends a command without its caller.
      const key = `${call.reportStart ? '' : call.caller}\n${call.requestId}`;
      const known = this.#idempotencyTable(call).begin(key, callDigest(call.action, call.payload), pending, startedAt);
      if ('refused' in known) return this.#refuse(pending, ...IDEMPOTENCY_REFUSALS[known.refused]);
      if (!('execute' in known)) {
        // A duplicate needs no capacity: the original execution may hold the last free unit.
        this.#releaseCapacity(pending);
        this.#track(pending);
        if ('answer' in known) this.#answer(pending, known.answer);
        else this.#join(pending, known.joined, call);
        return;
      }
      run = known.execute;
    }
    if (!pending.holdsCapacity && !this.#acquireCapacity(pending)) {
      this.#idempotencyTable(call).end(run, undefined, 0, now());
      return;
    }
    this.#join(pending, run, call);
    this.#track(pending);
    this.#run(run, call, pending, startedAt);
  }

  /**
   * Associates a call with `run`, and sends `Started` if the node requested it.
   * @param {PendingCall} pending
   * @param {Run} run
   * @param {Call} call
   */
  #join(pending, run, { reportStart }) {
    pending.run = run;
    if (reportStart) pending.connection?.send({ slot: SLOT, started: { tag: pending.tag } });
  }

  /**
   * Runs a handler and delivers its result to all waiting calls.
   * @param {Run} run
   * @param {Call} call
   * @param {PendingCall} pending
   * @param {number} startedAt
   */
  #run(run, call, pending, startedAt) {
    const { connection, deadline } = pending;
    const { action } = call;
    const handler = /** @type {Action} */ (this.#actions.handler(action));
    const maxPayload = connection?.maxPayload ?? PAYLOAD_BYTES;
    const write = call.metadata[STREAM_KEY] === undefined ? undefined : this.#streamWriter(run, call, pending, maxPayload);
    const invocation = new Invocation(call, (run.cancellation = new Cancellation()), maxPayload, (step) => this.#scope.run(run, step), write, this.#onError);
    connection?.signalLiveness(this.#fastActions.has(action, startedAt), startedAt);
    if (call.reportStart) connection?.flush();
    this.#running.add(run);
    const answer = invocation.run(handler);
    const yieldedAt = now();
    const blockedFor = yieldedAt - startedAt;
    if (isPromise(answer)) {
      const timer = setTimeout(() => run.stream || this.#stop(run), Math.min(Math.max(Math.ceil(deadline - yieldedAt) + DEADLINE_SLACK, 0), DURATION_MAX));
      void answer.then((settled) => {
        clearTimeout(timer);
        const endedAt = now();
        this.#fastActions.record(action, blockedFor, endedAt - startedAt, endedAt);
        this.#returned(run, call, settled);
      });
    } else {
      this.#fastActions.record(action, blockedFor, blockedFor, yieldedAt);
      this.#returned(run, call, answer);
    }
    // Flush after a slow handler, so that its result is not delayed if the next handler in this
    // batch is slow too.
    if (blockedFor >= BATCH_DELAY) connection?.flush();
  }

  /**
   * Removes the control value from a call's metadata. If it allows a streamed reply, returns the
   * function that receives the handler's pieces, and opens the stream with the first one.
   * @param {Run} run
   * @param {Call} call
   * @param {PendingCall} pending
   * @param {number} maxPayload
   * @returns {Write | undefined}
   */
  #streamWriter(run, call, pending, maxPayload) {
    const id = parseOpen(call.metadata[STREAM_KEY]);
    delete call.metadata[STREAM_KEY];
    // The result of an idempotent call or a command is cached, so it must be complete.
    if (!id || call.idempotent || call.reportStart) return undefined;
    return (bytes, contentType) => {
      const cancellation = /** @type {Cancellation} */ (run.cancellation);
      if (run.stream || cancellation.isAborted) return run.stream?.write(bytes);
      /** @type {PendingCall} */
      const placeholder = { tag: 0, token: EMPTY, epoch: pending.epoch, deadline: Infinity, holdsCapacity: true, run };
      run.stream = this.streams.open(id, call.action, pending, cancellation, () => this.#release(placeholder));
      pending.holdsCapacity = false;
      this.#track(placeholder);
      const payload = bytes.slice(0, Math.min(REPLY_OPENING_BYTES, maxPayload));
      this.#end(run, call, { payload, payloadBytes: payload.length, contentType, metadata: { [STREAM_KEY]: `more ${id}` } });
      pending.connection?.flush();
      run.waiters.add(placeholder);
      return run.stream.write(bytes.subarray(payload.length));
    };
  }

  /**
   * Compresses a handler's reply if the caller accepts that, and ends the execution.
   * @param {Run} run
   * @param {Call} call
   * @param {Answer} answer
   */
  #returned(run, call, answer) {
    this.#running.delete(run);
    if (run.stream) {
      run.waiters.clear();
      // The caller has received output, so a rejection becomes an ordinary error.
      run.stream.end(answer.error?.message, answer.error?.code);
    } else if (run.cancellation?.isAborted) this.#end(run, call, undefined);
    else if (!call.acceptGzip || !this.#gzip || !isCompressible(answer)) this.#end(run, call, answer);
    else void compress(answer, this.#gzip).then((compressed) => this.#end(run, call, compressed));
  }

  /**
   * Delivers the result of an execution to the calls that wait for it.
   * @param {Run} run
   * @param {Call} call
   * @param {Answer | undefined} answer undefined if the handler was aborted
   */
  #end(run, call, answer) {
    for (const pending of this.#idempotencyTable(call).end(run, answer, answer?.payload.length ?? 0, now())) {
      if (answer) this.#answer(pending, answer);
      else this.#stopped(pending);
    }
  }

  /** Aborts a handler and forgets its execution, so that a retry runs it again. @param {Run} run */
  #stop(run) {
    this.#executions.forget(run);
    this.#commands.forget(run);
    run.cancellation?.abort();
  }

  /**
   * Returns the idempotency table for a call. Only device commands set `reportStart`.
   * @param {Call} call
   */
  #idempotencyTable({ reportStart }) {
    return reportStart ? this.#commands : this.#executions;
  }

  /**
   * Sends a result on the call's connection, or else on the current one. Without a connection, the
   * result is only buffered.
   * @param {PendingCall} pending
   * @param {Answer} answer
   */
  #answer(pending, { payload, payloadBytes, contentType, metadata, error }) {
    const { connection, token, epoch } = pending;
    const result = { tag: connection ? pending.tag : 0, token, epoch, payload, payloadBytes, contentType, metadata, error };
    pending.result = result;
    // The result of an idempotent call is also cached, and shared with its duplicates.
    const isUnshared = !!pending.run && pending.run.key === undefined;
    if (connection) return this.#reply(connection, result, () => this.#sent(pending, connection, isUnshared));
    const current = this.#replayConnection();
    if (current) this.#reply(current, result);
    this.#sent(pending, current, false);
  }

  /**
   * @param {Connection} connection
   * @param {import('./result_queue.js').WholeResult} result
   * @param {() => void} [done]
   */
  #reply(connection, result, done) {
    if (result.token && result.payload.length >= LARGE_RESULT_BYTES) {
      const tokens = this.#largeResults.get(connection) ?? [];
      this.#largeResults.set(connection, tokens);
      if (tokens.push(result.token) > LARGE_RESULTS) tokens.shift();
    }
    connection.reply(result, done);
  }

  /**
   * Ends a call and keeps its result.
   * @param {PendingCall} pending
   * @param {Connection | undefined} connection the connection on which the result was sent
   * @param {boolean} ownsPayload no queue or cache refers to the result's payload
   */
  #sent(pending, connection, ownsPayload) {
    // A call that got a cached result never started, so `Attach` need not list it.
    if (pending.run && pending.result) this.#keep(connection, pending.result, ownsPayload);
    this.#release(pending);
  }

  /**
   * Sends `Cancelled` for a call whose handler was aborted or continues for other callers.
   * @param {PendingCall} pending
   */
  #stopped(pending) {
    const { connection, tag, token } = pending;
    if (connection) connection.send({ slot: SLOT, cancelled: { tag, executed: true } });
    else if (token.length) this.#replayConnection()?.send({ slot: SLOT, cancelled: { token, executed: true } });
    if (pending.run) this.#ended.add(token, now(), this.awaitedFor);
    this.#release(pending);
  }

  /**
   * @param {PendingCall} pending
   * @param {number} reason
   * @param {string} message
   */
  #refuse(pending, reason, message) {
    pending.connection?.send({ slot: SLOT, refused: { tag: pending.tag, reason, message } });
    this.#release(pending);
  }

  /**
   * Acquires a unit of capacity, or refuses the call and returns false.
   * @param {PendingCall} pending
   */
  #acquireCapacity(pending) {
    pending.holdsCapacity = this.#busy < this.#capacity;
    if (pending.holdsCapacity) this.#busy += 1;
    else this.#refuse(pending, RefusedReason.BUSY, `the device is at capacity with ${this.#busy} calls in progress`);
    return pending.holdsCapacity;
  }

  /** @param {PendingCall} pending */
  #releaseCapacity(pending) {
    if (pending.holdsCapacity) this.#busy -= 1;
    pending.holdsCapacity = false;
  }

  /** @param {PendingCall} pending */
  #track(pending) {
    pending.connection?.calls.set(pending.tag, pending);
    this.#calls.add(pending);
  }

  /** Removes a call and releases its capacity and credit. @param {PendingCall} pending */
  #release(pending) {
    if (pending.arriving) this.#credit.end(pending);
    this.#releaseCapacity(pending);
    this.#calls.delete(pending);
    if (pending.connection) pending.connection.release(pending.tag);
    else this.#orphans.delete(String(pending.token));
    this.#drain.ended(pending);
  }
}

/** @type {Record<'Conflict' | 'Crowded' | 'Lost', [reason: number, message: string]>} */
const IDEMPOTENCY_REFUSALS = {
  Conflict: [RefusedReason.REQUEST_ID_CONFLICT, 'the request id was already used with a different action or payload'],
  Crowded: [RefusedReason.BUSY, 'too many calls with this request ID are waiting for the same execution'],
  Lost: [RefusedReason.REPLY_LOST, 'the call already ran, and its result has been evicted'],
};
