// A device's session: connects to a node, attaches, and reconnects when the connection is lost.
// index.d.ts documents the public API.
//
// One connection is current and receives calls. When its node drains, it becomes an older
// connection, which keeps serving until the device has attached elsewhere and then delivers its
// remaining results. Failed connections are retried with jittered exponential backoff, as
// close_codes.js specifies for each close code.
/** @import { ClientPlatform, EnrolmentPlatform, Gzip } from '../platform.js' */
/** @import { DownFrame } from '../wire/frames.js' */
/** @import { Fault } from './connection.js' */
/** @import { HandlerScope } from './handler_scope.js' */
/** @import { Action, CallOptions, DeviceOptions, DeviceState, WebSocketConstructor } from '../../index.js' */
import { number, optional, optionsOf, text } from '../arguments.js';
import { advised, DIAL, MINUTE, pause, REFUSED } from '../backoff.js';
import { DeviceKey } from '../enrolment/device_key.js';
import { EnrolError } from '../enrolment/enrol_route.js';
import { StoredServers } from '../enrolment/stored_servers.js';
import { describe, logError } from '../errors.js';
import { webGzip } from '../gzip.js';
import { DURATION_MAX, EVENT_BYTES, NOTICED_INTERVALS, STABLE_SESSION, TOKEN_TIMEOUT, TOPIC_BYTES, UNATTACHED_KEEP_OPEN } from '../limits.js';
import { toPayload } from '../payload.js';
import { byteLength } from '../text.js';
import { fetchToken } from '../token.js';
import { millis } from '../wire/duration.js';
import { Calls } from './calls.js';
import { closeCode, GOING_AWAY, SUPERSEDED, UNAUTHENTICATED } from './close_codes.js';
import { Connection } from './connection.js';
import { KeptEvents } from './kept_events.js';
import { readDeviceOptions } from './options.js';
import { SLOT } from './result_queue.js';
import { Servers } from './servers.js';
import { Services } from './services.js';
import { States } from './states.js';

export class Device {
  #options;
  #servers;
  #calls;
  #actions;
  #services;
  #events = new KeptEvents();
  /** Absent if the device uses the option `token`. */
  #key;
  /** Absent unless the device has a key store that can hold addresses. */
  #storedServers;
  /** A random id by which nodes distinguish this object's reconnects from other processes. */
  #instance = crypto.getRandomValues(new BigUint64Array(1))[0] | 1n;
  #attaches = 0;
  #updates = 0;
  /**
   * The newest session that the device has held.
   * @type {{ clusterId: string, newestEpoch: bigint, resumeToken: Uint8Array }}
   */
  #session = { clusterId: '', newestEpoch: 0n, resumeToken: new Uint8Array() };
  /** The connection that receives calls, or is being opened. @type {Connection | undefined} */
  #current;
  /**
   * Connections that are being replaced. They serve calls until the device has attached on a new
   * connection, and then deliver their remaining results.
   * @type {Set<Connection>}
   */
  #older = new Set();
  /** The timer of the next dial or attach. @type {ReturnType<typeof setTimeout> | undefined} */
  #retry;
  /** True if the node or the close code dictates the delay, so that `#wake` must not shorten it. */
  #isDelayMandatory = false;
  #retryAt = 0;
  /**
   * A refusal received while an older connection serves calls. It is reported when that connection
   * ends.
   * @type {{ why: string, code: string } | undefined}
   */
  #unreported;
  /** The number of consecutive failed connections. */
  #failures = 0;
  /** The number of consecutive connections whose credentials were rejected. */
  #rejections = 0;
  /** The number of consecutive refused attaches and closed sessions. */
  #refusals = 0;
  #states;
  #onVisibilityChange = () => document.hidden || this.#wake();
  #onOnline = () => {
    this.#wake();
    // The next heartbeat may be minutes away, so test whether the connection survived the change.
    this.#current?.probe();
  };
  /** @type {Promise<void> | undefined} */
  #closing;
  /** True if the closing device may reconnect to deliver its results. */
  #mayReturn = false;
  /** Called after each frame and lost connection while `close()` waits for acknowledgements. @type {(() => unknown) | undefined} */
  #onProgress;

  /**
   * @param {import('../../index.js').Addresses} urls
   * @param {DeviceOptions} options
   * @param {{ WebSocket?: WebSocketConstructor, scope?: HandlerScope, gzip?: Gzip, enrolment?: EnrolmentPlatform, client?: ClientPlatform }} [platform]
   *   overrides for the browser defaults
   */
  constructor(urls, options, { WebSocket = globalThis.WebSocket, scope, gzip = webGzip(), enrolment, client } = {}) {
    this.#options = readDeviceOptions(options, WebSocket);
    const { actions, capacity, compression, onState, onError } = this.#options;
    this.#actions = actions;
    this.#key = this.#options.enrolment === undefined ? undefined : new DeviceKey(this.#options.enrolment, this.#options.namespace, this.#options.id, enrolment);
    const key = this.#key;
    this.#services = new Services(this.#options.namespace, this.#options.id, key ? () => key.sign() : this.#options.token, client);
    this.#states = new States(onState);
    // Browser pages and workers, which have a `location`, ignore the addresses that nodes
    // advertise.
    this.#servers = new Servers(urls, !globalThis.location);
    this.#storedServers = key?.serverStore && new StoredServers(key.serverStore, this.#servers.configured, (addrs) => this.#servers.restore(addrs));
    const replayConnection = () => (this.#current?.takesReplays ? this.#current : undefined);
    const connections = () => this.#connections().filter((one) => one.attachedAt && !one.isSuperseded);
    this.#calls = new Calls(actions, capacity, replayConnection, { scope, onError, gzip: compression ? gzip : undefined, connections });
    // Reconnect promptly when a frozen page resumes or the network changes.
    globalThis.document?.addEventListener('visibilitychange', this.#onVisibilityChange);
    globalThis.addEventListener?.('online', this.#onOnline);
    void this.#dial();
  }

  get state() {
    return this.#states.current;
  }

  async ready() {
    const state = await this.#states.reaches('attached', 'stopped');
    if (state.name === 'stopped') throw new Error(state.why ?? 'the device was closed');
  }

  /**
   * @param {string} name
   * @param {Action} handler
   * @param {import('../../index.js').ActionOptions} [options]
   */
  action(name, handler, options) {
    this.#actions.add(name, handler, optionsOf('device.action()', options, ['description']).description);
    // Deferred, so that actions that are added together share one Update.
    queueMicrotask(() => this.#updateProfile());
    return this.#actions.registered();
  }

  /**
   * @param {string} key
   * @param {string | number | bigint | boolean} value
   */
  setLabel(key, value) {
    this.#options.labels.set(key, value);
    queueMicrotask(() => this.#updateProfile());
  }

  /** @param {string} key */
  removeLabel(key) {
    this.#options.labels.remove(key);
    queueMicrotask(() => this.#updateProfile());
  }

  /**
   * @param {string} group
   * @param {string} action
   * @param {unknown} [value]
   * @param {CallOptions} [options]
   */
  call(group, action, value, options) {
    return this.#services.call(group, action, value, options);
  }

  /**
   * @param {string} topic
   * @param {unknown} [value]
   */
  emit(topic, value) {
    const sent = this.#emit(topic, value);
    // Log failures: callers often ignore the promise, and an unhandled rejection terminates
    // Node.js.
    sent.catch((error) => logError('failed to emit an event', error));
    return sent;
  }

  /**
   * @param {unknown} topic
   * @param {unknown} value
   */
  async #emit(topic, value) {
    const name = text('topic', topic);
    if (!name || byteLength(name) > TOPIC_BYTES || name.startsWith('rollcall.')) {
      throw new TypeError(`invalid topic ${JSON.stringify(name)}: must be 1 to ${TOPIC_BYTES} bytes and not start with "rollcall."`);
    }
    const event = { name, ...(await toPayload(value)) };
    if (event.payload.length > EVENT_BYTES) throw new TypeError(`an event's payload must be at most ${EVENT_BYTES} bytes, not ${event.payload.length}`);
    const connection = this.#eventConnection;
    return !!connection && this.#events.emit(connection, event);
  }

  get #eventConnection() {
    return [this.#current, ...this.#older].find((one) => one?.attachedAt && !one.isSuperseded);
  }

  /** @param {{ grace?: number }} [options] */
  close(options) {
    // If `close` is registered as a listener, it receives an event or a signal name instead of
    // options.
    const isListener = typeof options === 'string' || !!(options && 'target' in Object(options));
    const { grace } = optionsOf('close()', isListener ? undefined : options, ['grace']);
    const checked = optional(number, 'grace', grace);
    this.#closing ??= this.#close(checked);
    return this.#calls.closed(this.#closing);
  }

  /** @param {number | undefined} grace */
  async #close(grace) {
    // An idle device that has already failed to reach every server does not wait for them.
    const isOffline = this.#failures > this.#servers.size;
    const isDue = !this.#isDelayMandatory || this.#retryAt <= performance.now() + UNATTACHED_KEEP_OPEN;
    this.#mayReturn = this.#isAttached || (isDue && (!isOffline || this.#calls.isBusy));
    for (const connection of this.#connections()) connection.announceStop();
    const graceEnd = await this.#calls.stop(grace);
    await this.#confirmClose(graceEnd - performance.now());
    this.#mayReturn = false;
    for (const connection of this.#older) connection.end();
    this.#current?.end();
    if (!this.#current && !this.#older.size) this.#stop();
    await this.#states.reaches('stopped');
    // Programs usually exit next, which would cut the handlers' `finally` blocks short.
    await this.#calls.cleanedUp();
  }

  get #isAttached() {
    return this.#connections().some((one) => one.attachedAt && !one.isSuperseded);
  }

  /** True if the device should be attached. A closing device has to owe results. */
  get #needsSession() {
    return !this.#closing || (this.#mayReturn && this.state.name !== 'stopped' && this.#calls.owesResults);
  }

  #connections() {
    return this.#current ? [...this.#older, this.#current] : [...this.#older];
  }

  /**
   * Resolves when the nodes have acknowledged all frames, or after `timeout`.
   * @param {number} timeout
   * @returns {Promise<void>}
   */
  #confirmClose(timeout) {
    const isConfirmed = () => (this.#isAttached || !this.#needsSession)
      && !this.#connections().filter((connection) => !connection.confirmClose()).length;
    return new Promise((resolve) => {
      if (timeout <= 0 || isConfirmed()) return resolve();
      const done = () => {
        clearTimeout(timer);
        this.#onProgress = undefined;
        resolve();
      };
      const timer = setTimeout(done, Math.min(timeout, DURATION_MAX));
      this.#onProgress = () => isConfirmed() && done();
    });
  }

  /** Attaches again if the connection stayed open after a refusal, and otherwise opens one. */
  #reconnect() {
    clearTimeout(this.#retry);
    this.#retry = undefined;
    if (!this.#needsSession) this.#onProgress?.();
    else if (this.#current) this.#attach(this.#current);
    else void this.#dial();
  }

  /** Opens the next connection. */
  async #dial() {
    const connection = new Connection(this.#servers.next(), {
      take: (from, frame) => this.#take(from, frame),
      lost: (from, fault) => this.#lost(from, fault),
    });
    this.#current = connection;
    connection.expect(TOKEN_TIMEOUT, this.#key ? 'timed out waiting for the key store or the enrolment token' : 'failed to get a token: the token function timed out');
    const token = await (this.#key?.token(connection.url) ?? fetchToken(this.#options.token)).catch((error) => {
      // The network is usually the cause, so treat this like any lost connection and retry soon.
      connection.drop(this.#key && error instanceof EnrolError ? error : { message: `failed to get a token: ${describe(error)}` });
      return undefined;
    });
    connection.open(this.#options.WebSocket, token, this.#servers.timeout(connection.url), this.#options.heartbeat);
  }

  /**
   * Dispatches a frame from a node.
   * @param {Connection} connection
   * @param {Partial<DownFrame>} frame
   */
  #take(connection, frame) {
    if (frame.call) this.#calls.take(connection, frame.call, this.#session.newestEpoch);
    else if (frame.chunk) this.#calls.chunk(connection, frame.chunk);
    else if (frame.cancel) {
      this.#calls.cancel(connection, frame.cancel);
      if (frame.cancel.tag) connection.cancelResult(frame.cancel.tag);
    } else if (frame.credit) connection.addCredit(frame.credit.tag, frame.credit.bytes);
    else if (frame.window) connection.queue.setWindow(frame.window.bytes);
    else if (frame.ping) this.#heartbeat(connection, frame.ping);
    else if (frame.ackRequest) connection.sendFirst({ ack: { clockMillis: Math.floor(performance.now()) } });
    else if (frame.ack) {
      this.#calls.acknowledged(connection);
      this.#events.acknowledged(connection);
    } else if (frame.resend) this.#resend(connection, frame.resend);
    else if (frame.welcome) this.#welcome(connection, frame.welcome);
    else if (frame.attached) this.#attached(connection, frame.attached);
    else if (frame.updated) this.#updated(connection, frame.updated);
    else if (frame.reauth) void this.#renew(connection);
    else if (frame.superseded) this.#superseded(connection, frame.superseded);
    else if (frame.goAway) this.#goAway(connection, frame.goAway);
    else if (frame.attachRefused) this.#refused(connection, frame.attachRefused);
    else if (frame.closed) this.#refused(connection, { ...frame.closed, tryAddrs: [] });
    this.#onProgress?.();
  }

  /**
   * @param {Connection} connection
   * @param {NonNullable<DownFrame['welcome']>} welcome
   */
  #welcome(connection, welcome) {
    connection.welcome(welcome);
    this.#rejections = 0;
    this.#servers.dialled(connection.dialDuration);
    this.#servers.learn(welcome.deviceAddrs);
    this.#storedServers?.save(welcome.deviceAddrs);
    this.#calls.awaitedFor = NOTICED_INTERVALS * connection.heartbeat + connection.resumeWindow;
    if (this.#needsSession) this.#attach(connection);
  }

  /** @param {Connection} connection */
  #attach(connection) {
    const { id, namespace } = this.#options;
    const lists = this.#calls.lists([...this.#older]);
    // The lists are incomplete while calls can still arrive on an older connection.
    const listsAll = lists.listsAll && !this.#older.size;
    this.#attaches += 1;
    this.#actions.rescan();
    const identity = { namespace, deviceId: id, instance: this.#instance, attachNumber: this.#attaches, profile: this.#profileFor(connection) };
    connection.attach({ ...identity, ...this.#session, ...lists, listsAll, stopping: !!this.#closing });
  }

  /**
   * @param {Connection} connection
   * @param {NonNullable<DownFrame['attached']>} attached
   */
  #attached(connection, { clusterId, epoch, resumeToken, resumed, replay, nextEvent }) {
    // Epochs are comparable only within one cluster.
    if (clusterId !== this.#session.clusterId || epoch >= this.#session.newestEpoch) {
      this.#session = { clusterId, newestEpoch: epoch, resumeToken };
    }
    this.#key?.attached(clusterId, epoch, resumeToken);
    this.#calls.streams.attached(connection);
    // An attached device receives `Attached` again, with a new epoch, if its node re-registers.
    if (!connection.attachedAt) {
      connection.attached(resumed || replay);
      this.#events.attached(connection, nextEvent);
      if (this.#closing) connection.announceStop();
      this.#servers.good(connection.url);
      this.#unreported = undefined;
      for (const older of this.#older) older.retire();
      if (connection.takesReplays) this.#calls.replay(connection);
      this.#profileConfirmed(connection);
    } else if (connection.pendingUpdate) {
      // The node does not confirm an `Update` for the previous epoch.
      this.#sendUpdate(connection);
    }
    this.#services.attached([connection.url, ...this.#servers.configured], this.#session);
    this.#report({ name: 'attached', node: connection.node });
  }

  /**
   * @param {Connection} connection
   * @param {NonNullable<DownFrame['ping']>} ping
   */
  #heartbeat(connection, ping) {
    connection.sendFirst({ pong: ping });
    connection.acks.requestForResults();
    this.#events.heartbeat(connection);
    this.#actions.rescan();
    this.#updateProfile();
  }

  /**
   * Sends the requested results, and names the calls that never arrived, unless they still can.
   * @param {Connection} connection
   * @param {NonNullable<DownFrame['resend']>} resend
   */
  #resend(connection, { tokens, epoch }) {
    this.#calls.replayRequested(connection, tokens);
    if (this.#connections().length > 1) return;
    const { running, finished, gone } = this.#calls.lists([connection]);
    const known = new Set([...running, ...finished, ...gone].map(String));
    const missing = tokens.filter((token) => !known.has(String(token)));
    if (missing.length) connection.send({ slot: SLOT, missing: { tokens: missing, epoch } });
  }

  /**
   * Returns the current profile, and records that it is being sent on this connection.
   * @param {Connection} connection
   */
  #profileFor(connection) {
    const { groups, labels, capacity } = this.#options;
    connection.sentProfile = { actionsVersion: this.#actions.version, labels: labels.current };
    return { groups, labels: labels.current, actions: this.#actions.names, descriptions: this.#actions.descriptions, capacity };
  }

  /**
   * Sends an `Update` if the actions or labels have changed. Only one `Update` is in flight at a
   * time, because a node may commit concurrent updates in any order.
   */
  #updateProfile() {
    const connection = this.#current;
    if (!connection?.attachedAt || connection.pendingUpdate || this.#closing) return;
    const { actionsVersion, labels } = connection.sentProfile;
    if (actionsVersion !== this.#actions.version || !this.#options.labels.equals(labels)) this.#sendUpdate(connection);
  }

  /** @param {Connection} connection */
  #sendUpdate(connection) {
    this.#updates += 1;
    connection.pendingUpdate = this.#updates;
    connection.send({ slot: SLOT, update: { updateNumber: this.#updates, profile: this.#profileFor(connection) } });
  }

  /**
   * @param {Connection} connection
   * @param {NonNullable<DownFrame['updated']>} updated
   */
  #updated(connection, { updateNumber }) {
    if (Number(updateNumber) === connection.pendingUpdate) this.#profileConfirmed(connection);
  }

  /** @param {Connection} connection */
  #profileConfirmed(connection) {
    connection.pendingUpdate = 0;
    this.#actions.confirm(connection.sentProfile.actionsVersion);
    this.#updateProfile();
  }

  /**
   * Sends the current token. If there is none, the node asks again later.
   * @param {Connection} connection
   */
  async #renew(connection) {
    const token = await (this.#key?.renew(connection.url) ?? fetchToken(this.#options.token)).catch(() => undefined);
    if (token) connection.sendFirst({ credentials: { token } });
  }

  /**
   * Handles a refused attach or a closed session. The connection stays open only if the device will
   * soon attach on it again.
   * @param {Connection} connection
   * @param {NonNullable<DownFrame['attachRefused']>} refusal
   */
  #refused(connection, { code, message: why, retryAfter, tryAddrs }) {
    const wait = millis(retryAfter);
    this.#redirect(connection, code, tryAddrs);
    // A rejected key is repaired while dialling.
    if (this.#isKeyRejected(connection, code)) return connection.drop({ code, message: why, wait });
    if (connection.attachedAt) connection.endSession();
    else connection.refused();
    this.#calls.lost(connection);
    if (this.#older.delete(connection)) {
      connection.end();
      return this.#olderEnded(why);
    }
    const [name, reconnect] = closeCode(code);
    this.#resetBackoffIfStable(connection);
    const backoff = this.#backoff(reconnect, this.#refusals++);
    const retryIn = wait ? advised(wait) : backoff;
    const staysOpen = !connection.attachedAt && retryIn <= UNATTACHED_KEEP_OPEN && !tryAddrs.length && (reconnect === 'retry' || reconnect === 'slowly');
    if (retryIn > UNATTACHED_KEEP_OPEN) this.#mayReturn = false;
    if (!staysOpen) {
      // A closing device stops when its last connection has closed.
      if (this.#needsSession) this.#current = undefined;
      connection.end();
    }
    if (reconnect === 'never') return this.#stop(why, name);
    if (this.#older.size) this.#unreported = { why, code: name };
    this.#scheduleReconnect({ name: 'waiting', why, code: name, retryIn }, !!wait || reconnect === 'slowly' || reconnect === 'minute');
  }

  /**
   * Handles `Superseded`, caused by this device attaching on a new connection or by another process
   * with its id.
   * @param {Connection} connection
   * @param {{ winnerEpoch: bigint, sameInstance: boolean }} superseded
   */
  #superseded(connection, { winnerEpoch, sameInstance }) {
    if (!sameInstance) {
      const message = `another process or page has attached as device ${JSON.stringify(this.#options.id)} (epoch ${winnerEpoch})`;
      return this.#refused(connection, { code: SUPERSEDED, message, retryAfter: undefined, tryAddrs: [] });
    }
    connection.superseded();
    // The connection of the newer session was lost before `Attached` arrived, so open a new one.
    if (connection === this.#current) this.#leave(connection, 'a newer session was lost', pause(DIAL, 0), false);
  }

  /**
   * Handles `GoAway`. If the node is draining, a new connection is opened before this one closes.
   * @param {Connection} connection
   * @param {NonNullable<DownFrame['goAway']>} goAway
   */
  #goAway(connection, { code, reconnectAfter, preferAddrs, message }) {
    const wait = millis(reconnectAfter) || undefined;
    this.#redirect(connection, code, preferAddrs);
    const isOlder = this.#older.has(connection);
    if (code !== GOING_AWAY || !(connection.attachedAt || isOlder)) return connection.drop({ code, message, wait });
    // A repeated `GoAway` reschedules the reconnect, unless the reconnect has already started.
    if (!isOlder || this.#retry) this.#leave(connection, message, wait ? advised(wait) : pause(DIAL, 0), !!wait);
  }

  /**
   * Applies a node's recommendation of which servers to dial next.
   * @param {Connection} connection
   * @param {number} code
   * @param {readonly string[]} addrs
   */
  #redirect({ url }, code, addrs) {
    if (addrs.length || closeCode(code)[1] === 'elsewhere') this.#servers.avoid(url);
    this.#servers.prefer(addrs);
  }

  /**
   * Schedules a replacement connection. The old connection serves calls until the new one is
   * attached.
   * @param {Connection} connection
   * @param {string} why
   * @param {number} retryIn
   * @param {boolean} isMandatory
   */
  #leave(connection, why, retryIn, isMandatory) {
    if (!this.#needsSession) return;
    this.#older.add(connection);
    if (this.#current === connection) this.#current = undefined;
    this.#scheduleReconnect({ name: 'waiting', why, retryIn }, isMandatory);
  }

  /**
   * Handles a lost or failed connection, and schedules the reconnect.
   * @param {Connection} connection
   * @param {Fault} fault
   */
  #lost(connection, fault) {
    const wasOlder = this.#older.delete(connection);
    this.#events.lost(connection, this.#eventConnection);
    // The device had already given this connection up.
    if (!wasOlder && this.#current !== connection) return;
    const { code = 0, message: why, wait, isSilent, isFinal } = this.#key && this.#isKeyRejected(connection, fault.code) ? this.#key.rejected(fault, connection.isKeyRevoked) : fault;
    this.#calls.lost(connection);
    if (isSilent) this.#servers.heartbeatTimedOut(connection.url);
    if (fault.isSlow) this.#servers.dialTimedOut();
    if (!wasOlder) this.#current = undefined;
    if (this.state.name === 'stopped') return;
    this.#onProgress?.();
    if (!this.#needsSession) {
      if (!this.#current && !this.#older.size) this.#stop();
      return;
    }
    if (wasOlder) return this.#olderEnded(why);
    const [name, reconnect] = closeCode(code);
    if (reconnect === 'never' || isFinal) return this.#stop(why, name);
    this.#resetBackoffIfStable(connection);
    const backoff = this.#backoff(reconnect, reconnect === 'slowly' ? this.#rejections++ : this.#failures);
    this.#failures += 1;
    // The delay after a refusal still applies if the connection that stayed open is lost.
    const remaining = this.#retry && this.#isDelayMandatory ? this.#retryAt - performance.now() : 0;
    const retryIn = Math.max(wait ? advised(wait) : backoff, remaining);
    this.#scheduleReconnect({ name: 'waiting', why, code: name, retryIn }, !!wait || remaining > 0 || reconnect === 'slowly' || reconnect === 'minute');
  }

  /**
   * @param {Connection} connection
   * @param {number | undefined} code
   */
  #isKeyRejected({ wasDialled, attachedAt, isKeyRevoked }, code) {
    return !!this.#key && wasDialled && !attachedAt && (code === UNAUTHENTICATED || isKeyRevoked);
  }

  /** Reports the end of an older connection, if the device depended on it. @param {string} why */
  #olderEnded(why) {
    if (this.#current?.attachedAt || this.state.name !== 'attached') return;
    this.#report({ name: 'waiting', why, ...this.#unreported, retryIn: Math.max(this.#retryAt - performance.now(), 0) });
  }

  /** @param {Connection} connection */
  #resetBackoffIfStable({ attachedAt }) {
    if (attachedAt && performance.now() - attachedAt >= STABLE_SESSION) this.#failures = this.#refusals = 0;
  }

  /**
   * @param {import('./close_codes.js').Reconnect} reconnect
   * @param {number} previousFailures
   */
  #backoff(reconnect, previousFailures) {
    if (reconnect === 'minute') return pause(MINUTE, 0);
    if (reconnect === 'slowly') return pause(REFUSED, previousFailures);
    // The backoff doubles only after every server has been tried.
    return pause(DIAL, Math.floor(previousFailures / this.#servers.size));
  }

  /**
   * Schedules the next dial or attach, and reports `state`.
   * @param {DeviceState & { name: 'waiting' }} state
   * @param {boolean} isMandatory
   */
  #scheduleReconnect(state, isMandatory) {
    clearTimeout(this.#retry);
    this.#isDelayMandatory = isMandatory;
    this.#retryAt = performance.now() + state.retryIn;
    this.#retry = setTimeout(() => this.#reconnect(), Math.min(state.retryIn, DURATION_MAX));
    this.#report(state);
  }

  /** Checks the connection or reconnects early when the page becomes visible or comes online. */
  #wake() {
    if (!this.#retry) this.#current?.dropIfLate();
    if (this.#retry && !this.#isDelayMandatory) this.#reconnect();
  }

  /**
   * Stops the device permanently, after `close()` or a permanent rejection.
   * @param {string} [why]
   * @param {string} [code]
   */
  #stop(why, code) {
    if (this.state.name === 'stopped') return;
    clearTimeout(this.#retry);
    globalThis.document?.removeEventListener('visibilitychange', this.#onVisibilityChange);
    globalThis.removeEventListener?.('online', this.#onOnline);
    this.#actions.stop();
    this.#calls.streams.closeAll();
    this.#key?.stop();
    for (const older of this.#older) older.end();
    this.#report(why ? { name: 'stopped', why, code } : { name: 'stopped' });
    this.#onProgress?.();
  }

  /** @param {DeviceState} state */
  #report(state) {
    const isServed = [...this.#older].some((older) => !older.isSuperseded);
    // The device is still attached while an older connection serves calls.
    if (state.name === 'waiting' && isServed) return;
    if (state.name !== 'attached') this.#services.lost(state.name === 'stopped');
    this.#states.report(state);
  }
}
