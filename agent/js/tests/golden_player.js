// Feeds the lines of a script in agent/golden to the package's `Device`, and prints its effects as
// the Rust agent's tests do (agent/src/core/golden.rs).
//
// The device has no separate state machine, so it runs whole, on a virtual clock and with a fake
// `WebSocket`. Outgoing frames are recorded where they enter the send queue, which has its own
// script. The `wake` time of a step is measured: the script is replayed up to that step, and the
// clock then advances until the device acts.
import assert from 'node:assert/strict';
import { setImmediate as settled } from 'node:timers/promises';

import { Device } from 'rollcall-gateway';

import { closeCode } from '../src/device/close_codes.js';
import { Connection } from '../src/device/connection.js';
import { Pacer } from '../src/device/pacer.js';
import { ResultQueue } from '../src/device/result_queue.js';
import { DEADLINE_SLACK, DIAL_TIMEOUT, DURATION_MAX, HEARTBEAT_RECHECK } from '../src/limits.js';
import { encode } from '../src/wire/codec.js';
import { toDuration } from '../src/wire/duration.js';
import { AttachResponse } from '../src/wire/frames.js';
import * as RefusedReason from '../src/wire/refused_reason.js';

const SERVERS = ['http://a:1', 'http://b:1', 'http://c:1'];
const CODE_NAMES = Array.from({ length: 32 }, (_, code) => closeCode(code)[0]);

const millis = (seconds) => Math.round(Number(seconds) * 1_000);
const wait = (word) => (word === undefined || word === '-' ? undefined : toDuration(millis(word)));
const addrs = (word) => word?.split(',') ?? [];
const text = (bytes) => Buffer.from(bytes).toString();
const list = (tokens) => `[${tokens.map(text).sort().join(',')}]`;
const camelCase = (name) => name.toLowerCase().replace(/(?:^|_)(.)/g, (_, first) => first.toUpperCase());
/** Formats a duration like Rust's `Debug`. */
const duration = (ms) => (ms > 0 && ms < 1_000 ? `${Math.round(ms)}ms` : `${Math.round(ms) / 1_000}s`);
const option = (ms) => (ms === undefined ? 'None' : `Some(${duration(ms)})`);

function code(name) {
  assert.ok(CODE_NAMES.includes(name), `unknown close code ${name}`);
  return CODE_NAMES.indexOf(name);
}

function call(tag, epoch, payload, fields) {
  return { call: { tag: Number(tag), token: Buffer.from(`t${tag}`), epoch: BigInt(epoch), payload: payload.subarray(0, 10), payloadBytes: payload.length, ...fields } };
}

/** Builds a node's frame from the words after its connection and slot. */
const FRAMES = {
  welcome: (node, maxPayload = 100) => ({
    welcome: { node, clusterId: 'k', heartbeatInterval: wait(5), chunkBytes: 10, maxPayloadBytes: Number(maxPayload) },
  }),
  ack: () => ({ ack: {} }),
  resend: (token) => ({ resend: { tokens: [Buffer.from(token)], epoch: 100n } }),
  attached: (epoch, tail) => ({ attached: { clusterId: 'k', epoch: BigInt(epoch), resumed: tail === 'resumed', replay: tail === 'replay' } }),
  refused: (name, after, tryAddrs) => ({ attachRefused: { code: code(name), message: 'no', retryAfter: wait(after), tryAddrs: addrs(tryAddrs) } }),
  closed: (name, after) => ({ closed: { code: code(name), message: 'no', retryAfter: wait(after) } }),
  superseded: (epoch, same) => ({ superseded: { winnerEpoch: BigInt(epoch), sameInstance: same === 'same' } }),
  away: (name, after, prefer) => ({ goAway: { code: code(name), message: 'bye', reconnectAfter: wait(after), preferAddrs: addrs(prefer) } }),
  reauth: (within) => ({ reauth: { within: wait(within) } }),
  credit: (tag, bytes) => ({ credit: { tag: Number(tag), bytes: Number(bytes) } }),
  ping: (number) => ({ ping: { number: BigInt(number) } }),
  cancel: (tag) => ({ cancel: { tag: Number(tag) } }),
  'cancel-token': (token) => ({ cancel: { token: Buffer.from(token) } }),
  chunk: (tag, bytes, last) => ({ chunk: { tag: Number(tag), data: Buffer.alloc(Number(bytes)), last: last === 'last' } }),
  same: (tag, epoch, requestId, payload, reports) =>
    call(tag, epoch, Buffer.from(payload), { action: 'work', remaining: wait(30), requestId, idempotent: true, reportStart: reports === 'reports' }),
  call: (tag, epoch, action, remaining, bytes = 2, reports = '') =>
    call(tag, epoch, Buffer.alloc(Number(bytes)), { action, remaining: wait(remaining), reportStart: reports === 'reports' }),
};

/** Describes a frame that the device sends. */
function describe({ attach, refused, cancelled, credit, started, pong, ...other }) {
  if (attach) {
    const { deviceId, attachNumber, newestEpoch, running, finished, gone, listsAll, stopping } = attach;
    return `attach ${deviceId} number ${attachNumber} newest ${newestEpoch} running ${list(running)} finished ${list(finished)} gone ${list(gone)}${listsAll ? ' all' : ''}${stopping ? ' stopping' : ''}`;
  }
  if (refused) return `refused tag ${refused.tag} ${Object.keys(RefusedReason).find((name) => RefusedReason[name] === refused.reason)}`;
  if (cancelled) return `cancelled tag ${cancelled.tag ?? 0} executed ${cancelled.executed}${cancelled.token ? ` token ${text(cancelled.token)}` : ''}`;
  if (credit) return `credit tag ${credit.tag} bytes ${credit.bytes}`;
  if (started) return `started tag ${started.tag}`;
  if (other.missing) return `missing ${list(other.missing.tokens)} epoch ${other.missing.epoch}`;
  if (pong) return `pong ${pong.number}`;
  return Object.keys(other).find((name) => name !== 'slot');
}

/** One run of a script. Replaces globals and methods until `restore()` is called. */
class Player {
  #now = 0;
  /** Pending timers. An `isDeadline` timer aborts a handler, which Rust does outside its core. */
  #timers = new Set();
  /** Receives the next timer that the device sets. */
  #onTimer;
  #isDeadlineFiring = false;
  #effects = [];
  #restorers = [];
  #device;
  #options;
  /** Indexed by the scripts' connection number minus 1. */
  #connections = [];
  #sockets = [];
  /** The handlers that have started, indexed by the scripts' call number minus 1. */
  #runs = [];
  /** The connection and tag of the frame that is being delivered. */
  #source;
  #isDone = false;

  constructor(capacity, action) {
    this.#options = { id: 'd1', group: 'g', token: 'secret', capacity, actions: { [action]: (payload, context) => this.#start(payload, context) } };
    this.#replace(Math, 'random', () => 0.5);
    this.#replace(performance, 'now', () => this.#now);
    this.#replace(globalThis, 'clearTimeout', (timer) => this.#timers.delete(timer));
    this.#replace(globalThis, 'setTimeout', (fire, delay) => {
      const timer = { fire, delay, at: this.#now + Math.round(delay) };
      this.#timers.add(timer);
      this.#onTimer?.(timer);
      this.#onTimer = undefined;
      return timer;
    });
    this.#observeConnections();
  }

  restore() {
    for (const restore of this.#restorers) restore();
  }

  /** Applies a script line, and returns its effects. */
  async step(line) {
    const [seconds, command, ...words] = line.split(' ');
    this.#now = millis(seconds);
    // A handler can stop at its deadline only after it has been aborted.
    if (command === 'stopped') await this.#fireDue();
    this.#apply(command, words);
    await settled();
    await this.#fireDue();
    return this.#effects.splice(0);
  }

  /** Advances the clock until the device acts, and returns that time. */
  async wake() {
    for (;;) {
      const times = [...this.#timers].filter((timer) => !timer.isDeadline).map((timer) => timer.at);
      if (!times.length) return undefined;
      this.#now = Math.max(this.#now, Math.min(...times));
      await this.#fireDue();
      if (this.#effects.length) return this.#now;
    }
  }

  #apply(command, [first, ...words]) {
    const index = Number(first) - 1;
    const run = this.#runs[index];
    const socket = this.#sockets[index];
    this.#device ??= new Device(SERVERS, { ...this.#options, WebSocket: this.#socketClass(), onState: (state) => this.#report(state), onError: () => {} });
    switch (command) {
      case 'tick': return;
      case 'stop': return void this.#device.close({ grace: millis(first) });
      case 'done': return run.resolve(new Uint8Array(Number(words[0] ?? 2)));
      case 'failed': return run.reject('broken');
      case 'stopped': return run.reject(run.signal.reason);
      case 'written': return run.written?.();
      case 'connected':
        socket.readyState = 1;
        return socket.onopen();
      case 'lost':
        socket.readyState = 3;
        // Codes come from a rejected handshake or from the device's key, so a socket has none.
        if (words.length) return this.#connections[index].drop({ message: 'gone', code: code(words[0]), isFinal: words[1] === 'final' });
        return socket.onclose?.({ code: 1_006, reason: 'gone' });
      default: {
        assert.ok(FRAMES[command], `unknown command ${command}`);
        const frame = { slot: Number(words.shift()), ...FRAMES[command](...words) };
        this.#source = { number: Number(first), tag: (frame.call ?? frame.chunk)?.tag, command };
        return socket.onmessage?.({ data: encode(AttachResponse, frame).slice() });
      }
    }
  }

  async #fireDue() {
    // No frames are waiting to be read, so the second look at a silent connection need not wait.
    const isDue = (timer) => timer.at <= this.#now || timer.isRecheck;
    for (let due; (due = [...this.#timers].filter(isDue).sort((one, other) => one.at - other.at)[0]); ) {
      this.#timers.delete(due);
      this.#isDeadlineFiring = !!due.isDeadline;
      if (due.at <= this.#now) this.#onTimer = (timer) => (timer.isRecheck = timer.delay === HEARTBEAT_RECHECK);
      due.fire();
      this.#onTimer = undefined;
      this.#isDeadlineFiring = false;
      await settled();
    }
    if (this.#isDone || this.#device.state.name !== 'stopped' || this.#sockets.some((socket) => socket.readyState !== 3)) return;
    this.#isDone = true;
    this.#print('done');
  }

  /** The handler of every call. It ends when the script says so. */
  #start(payload, { signal }) {
    const run = { ...this.#source, signal };
    const number = this.#runs.push(run);
    signal.addEventListener('abort', () => this.#isDeadlineFiring || this.#print(`abort ${number}`));
    this.#onTimer = (timer) => {
      timer.isDeadline = true;
      this.#print(`start ${number} on d1 bytes ${payload.length} until ${option(timer.delay === DURATION_MAX ? undefined : timer.at - DEADLINE_SLACK)}`);
    };
    return new Promise((resolve, reject) => Object.assign(run, { resolve, reject }));
  }

  #report({ name, node, code, retryIn }) {
    // Rust reports the code of a refusal, but not that of a `GoAway` after which it reconnects.
    const isRefused = code && code !== 'UNSPECIFIED' && (name === 'stopped' || this.#source?.command !== 'away');
    const refused = isRefused && `Refused { code: ${camelCase(code)}`;
    if (name === 'attached') this.#print(`state d1 Attached { node: "${node}" }`);
    else if (name === 'waiting') this.#print(`state d1 ${refused ? `${refused},` : 'Waiting {'} retry_in: ${duration(retryIn)} }`);
    else this.#print(`state d1 Stopped(${refused ? `${refused} }` : 'Shutdown'})`);
  }

  #socketClass() {
    const player = this;
    return class {
      readyState = 0;
      bufferedAmount = 0;

      constructor(url) {
        this.number = player.#sockets.push(this);
        player.#print(`dial ${this.number} http://${new URL(url).host}`);
        // The scripts leave the ordinary dial timeout to the code that dials.
        player.#onTimer = (timer) => timer.delay === DIAL_TIMEOUT && player.#timers.delete(timer);
      }

      send() {}

      close(code) {
        const next = code === 1_000 ? 2 : 3;
        if (this.readyState >= next) return;
        this.readyState = next;
        player.#print(`${code === 1_000 ? 'end' : 'drop'} ${this.number}`);
      }
    };
  }

  #observeConnections() {
    const numberOf = (queue) => this.#connections.findIndex((connection) => connection.queue === queue) + 1;
    const sent = (queue, frame) => {
      if (frame.credentials) this.#print(`renew ${numberOf(queue)}`);
      else if (!frame.hello && !frame.ackRequest) this.#print(`send ${numberOf(queue)}/${frame.slot ?? 0} ${describe(frame)}`);
    };
    this.#observe(Connection, 'open', (connection) => void this.#connections.push(connection));
    this.#observe(Connection, 'endSession', ({ queue }) => this.#print(`discard ${numberOf(queue)}/1`));
    // The pacer works below the send queue, so the scripts do not respond to its probes.
    this.#replace(Pacer.prototype, 'pop', (queue) => queue.pop());
    // The queue holds an `AckRequest` back while an earlier result waits for credit.
    this.#observe(ResultQueue, 'requestAck', (queue) => this.#print(`send ${numberOf(queue)}/0 ack request`));
    this.#observe(ResultQueue, 'push', sent);
    this.#observe(ResultQueue, 'pushControl', sent);
    this.#observe(ResultQueue, 'cancel', (queue, tag) => this.#print(`cancel result ${numberOf(queue)}/1 tag ${tag}`));
    this.#observe(ResultQueue, 'addCredit', (queue, tag, bytes) => this.#print(`may send ${numberOf(queue)}/1 tag ${tag} bytes ${bytes}`));
    this.#observe(ResultQueue, 'setChunkBytes', (queue, bytes) => this.#print(`chunks ${numberOf(queue)} of ${bytes}`));
    this.#observe(ResultQueue, 'pushResult', (queue, result, done) => {
      const { tag, token, epoch, payload, error } = result;
      const run = this.#runs.findLast((one) => one.number === numberOf(queue) && one.tag === tag);
      const failure = error ? ` error "${error.message}"` : '';
      this.#print(`reply ${numberOf(queue)}/1 tag ${tag} token ${text(token)} epoch ${epoch} bytes ${payload.length}${failure}${run ? '' : ' again'}`);
      // The script decides when the socket has taken the result of a handler's own call.
      if (run) run.written = done;
      return [result, run ? undefined : done];
    });
  }

  /** Calls `observer` before a method. It may return other arguments for the method. */
  #observe({ prototype }, name, observer) {
    const method = prototype[name];
    this.#replace(prototype, name, function (...given) {
      return method.apply(this, observer(this, ...given) ?? given);
    });
  }

  #replace(object, name, value) {
    const original = object[name];
    object[name] = value;
    this.#restorers.push(() => (object[name] = original));
  }

  #print(effect) {
    this.#effects.push(effect);
  }
}

/** Runs the input lines of a script, and returns each with its effects. */
export async function play(lines) {
  const [, , capacity = 2, action = 'work'] = lines.find((line) => line.startsWith('devices '))?.split(' ') ?? [];
  const inputs = lines.filter((line) => !line.startsWith('devices '));
  const steps = [];
  for (const [index, input] of inputs.entries()) {
    const player = new Player(Number(capacity), action);
    try {
      for (const earlier of inputs.slice(0, index)) await player.step(earlier);
      steps.push({ input, effects: [...(await player.step(input)), `wake ${option(await player.wake())}`] });
    } finally {
      player.restore();
    }
  }
  return steps;
}
