// Checks a device's invariants against a simulated node that sends calls, cancels them and drops
// connections in a seeded random order.
import assert from 'node:assert/strict';
import test from 'node:test';
import { setImmediate as settled } from 'node:timers/promises';

import { Device } from 'rollcall-gateway';

import { decode, encode } from '../src/wire/codec.js';
import { AttachRequest, AttachResponse } from '../src/wire/frames.js';

const CHUNK = 16;
const STEPS = 200;

/** Returns a seeded generator of random numbers below a bound. */
function seededRandom(seed) {
  let state = seed;
  return (bound) => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((state / 2 ** 32) * bound);
  };
}

/**
 * A simulated node and network. Records whether each call's handler ran, and how the call ended.
 */
class World {
  calls = [];
  /** The running handlers, as functions that complete them. */
  running = new Map();
  socket;
  isAttached = false;
  /**
   * The first violation. It is stored because the device would treat an exception as a protocol
   * error.
   */
  violation;
  #random;

  constructor(random) {
    this.#random = random;
    const world = this;
    this.WebSocket = class {
      readyState = 0;
      bufferedAmount = 0;

      constructor() {
        world.socket = this;
        world.isAttached = false;
        queueMicrotask(() => {
          this.readyState = 1;
          this.onopen?.();
        });
      }

      send(bytes) {
        if (this.readyState === 1) world.#check(() => world.#take(this, decode(AttachRequest, bytes)));
      }

      close(code) {
        this.readyState = 3;
        queueMicrotask(() => this.onclose?.({ code, reason: '' }));
      }
    };
  }

  /** The device's only action. */
  work = ({ id }, { signal }) => {
    const call = this.calls[id];
    this.#check(() => assert.deepEqual(
      [call.runs, call.end],
      [0, undefined],
      'handler ran twice or after its call ended',
    ));
    call.runs += 1;
    return new Promise((resolve, reject) => {
      this.running.set(id, () => {
        this.running.delete(id);
        if (this.#random(4)) resolve('x'.repeat(this.#random(3) * 20));
        else reject(new Error('random failure'));
      });
      // Some handlers honour the abort signal, and some ignore it.
      if (this.#random(2)) signal.addEventListener('abort', () => this.running.get(id)?.());
    });
  };

  #check(run) {
    try {
      run();
    } catch (error) {
      this.violation ??= error;
    }
  }

  send(frame) {
    this.socket.onmessage?.({ data: encode(AttachResponse, frame).buffer });
  }

  call() {
    const id = this.calls.length;
    const payload = Buffer.from(JSON.stringify({ id, more: 'y'.repeat(this.#random(3) * 20) }));
    const call = { id, tag: id + 1, socket: this.socket, runs: 0, rest: payload.subarray(CHUNK), missing: 0 };
    this.calls.push(call);
    const token = Buffer.from(`t${id}`);
    const first = { payload: payload.subarray(0, CHUNK), payloadBytes: payload.length, contentType: 'application/json' };
    this.send({ slot: 1, call: { tag: call.tag, token, epoch: 1n, action: 'work', ...first } });
  }

  /** Sends a chunk of a payload that has credit. */
  chunk() {
    const call = this.calls.find(({ hasCredit, rest, socket }) => hasCredit && rest.length && socket === this.socket);
    if (!call) return;
    const data = call.rest.subarray(0, CHUNK);
    call.rest = call.rest.subarray(CHUNK);
    this.send({ slot: 1, chunk: { tag: call.tag, data, last: !call.rest.length } });
  }

  cancel() {
    const open = this.calls.filter(({ end }) => !end);
    const call = open[this.#random(open.length)];
    if (!call) return;
    const isHere = call.socket === this.socket;
    this.send({ slot: 1, cancel: isHere ? { tag: call.tag } : { token: Buffer.from(`t${call.id}`) } });
  }

  finish() {
    const ends = [...this.running.values()];
    ends[this.#random(ends.length)]?.();
  }

  cut() {
    const { socket } = this;
    this.isAttached = false;
    socket.readyState = 3;
    socket.onclose?.({ code: 1_006, reason: '' });
  }

  #take(socket, { hello, attach, ackRequest, result, chunk, credit, cancelled, refused }) {
    const here = (tag) => this.calls.find((call) => call.socket === socket && call.tag === tag);
    const named = (token) => this.calls[Number(Buffer.from(token).toString().slice(1))];
    if (hello) this.send({ welcome: { protocol: 1, chunkBytes: CHUNK } });
    if (ackRequest) queueMicrotask(() => socket === this.socket && this.send({ ack: {} }));
    if (attach) this.#attach(attach);
    if (credit) here(credit.tag).hasCredit = true;
    if (result) {
      const call = named(result.token);
      assert.ok(
        result.tag ? call === here(result.tag) : call.socket !== socket,
        'result tag and token refer to different calls',
      );
      this.#end(call, 'answered', 1);
      const missing = result.payloadBytes - result.payload.length;
      if (missing) {
        // Unchunked results with tag 0 may arrive between the chunks of another.
        socket.missing = { ...socket.missing, [result.tag]: missing };
        queueMicrotask(() => this.send({ slot: 1, credit: { tag: result.tag, bytes: missing } }));
      }
    }
    if (chunk) {
      socket.missing[chunk.tag] -= chunk.data.length;
      assert.equal(chunk.last, socket.missing[chunk.tag] === 0);
    }
    if (cancelled) this.#end(cancelled.tag ? here(cancelled.tag) : named(cancelled.token), 'cancelled', Number(cancelled.executed));
    if (refused) this.#end(here(refused.tag), 'refused', 0);
  }

  /** A call that the Attach does not list has never started, and never will. */
  #attach({ running, finished, gone, listsAll }) {
    assert.ok(listsAll);
    const names = [...running, ...finished, ...gone].map((token) => Buffer.from(token).toString());
    assert.equal(new Set(names).size, names.length, 'Attach lists a call twice');
    for (const call of this.calls) {
      const isNamed = names.includes(`t${call.id}`);
      if (isNamed) assert.equal(call.runs, 1);
      else if (!call.end) this.#end(call, 'forgotten', 0);
    }
    for (const token of gone) this.calls[Number(Buffer.from(token).toString().slice(1))].end ??= 'gone';
    this.send({ slot: 1, attached: { clusterId: 'k', epoch: 1n, resumed: true, replay: true } });
    this.isAttached = true;
  }

  #end(call, end, runs) {
    assert.equal(call.runs, runs, `wrong number of handler runs for a call that was ${end}`);
    // A result may be replayed, because the connection may have been dead.
    assert.ok(
      !call.end || (call.end === 'answered' && end === 'answered'),
      `call ended twice: ${call.end}, then ${end}`,
    );
    call.end = end;
  }
}

test('no call runs twice or is lost under random disconnects', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const ends = new Set();
  for (let seed = 1; seed <= 60; seed += 1) {
    const random = seededRandom(seed);
    const world = new World(random);
    const device = new Device('ws://mock', { id: 'd', group: 'g', capacity: 4, actions: { work: world.work }, WebSocket: world.WebSocket, onState: () => {}, onError: () => {} });
    const returned = async () => {
      for (await settled(); !world.isAttached; await settled()) t.mock.timers.tick(100);
      if (world.violation) throw world.violation;
    };
    try {
      for (let step = 0; step < STEPS; step += 1) {
        await returned();
        const steps = ['call', 'call', 'call', 'chunk', 'chunk', 'chunk', 'finish', 'finish', 'finish', 'cancel', random(3) ? 'chunk' : 'cut'];
        world[steps[random(steps.length)]]();
        if (random(2)) await settled();
      }
      await returned();
      while (world.calls.some(({ end }) => !end)) {
        world.chunk();
        world.finish();
        await returned();
      }
      await device.close();
    } catch (error) {
      error.message += ` (seed ${seed})`;
      throw error;
    }
    for (const { end } of world.calls) ends.add(end);
  }
  assert.deepEqual(
    [...ends].sort(),
    ['answered', 'cancelled', 'forgotten', 'refused'],
    'simulation should cover every way a call can end',
  );
});
