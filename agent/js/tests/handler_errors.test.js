// Tests error codes, rejections and the descriptions of actions.
import assert from 'node:assert/strict';
import test from 'node:test';

import { CallError, Client, HandlerError, Rejected } from 'rollcall-gateway';

import { failureOf } from '../src/client/methods.js';
import { fail, serve } from './http_node.js';
import { attachDevice } from './mock_node.js';
import { serveStreams } from './stream_node.js';

const onError = () => {};
const raise = (error) => {
  throw error;
};
const REJECTION = { message: 'no', code: 'BAD', rejected: true };
const reject = () => raise(new Rejected('no', { code: 'BAD' }));

test('only HandlerError and Rejected set the code or reject a call', async (t) => {
  let behave;
  const { connection } = await attachDevice(t, { actions: { run: () => behave() }, onError });
  const nested = new CallError({ message: 'no', reason: 'REJECTED', outcome: 'NOT_EXECUTED', code: 'invalid_argument', errorCode: 'BAD' });
  let tag = 0;
  for (const [handler, expected] of [
    [() => raise(new HandlerError('jam', { code: 'a.B-1_' })), { message: 'jam', code: 'a.B-1_', rejected: false }],
    [async () => reject(), REJECTION],
    [() => raise(new Rejected('no')), { message: 'no', code: '', rejected: true }],
    [() => raise(Object.assign(new Error('no'), { name: 'Rejected', code: 'ENOENT', rejected: true })), { code: '', rejected: false }],
    [() => raise(Object.assign(new HandlerError('no'), { code: Symbol('odd') })), { code: '', rejected: false }],
    [() => raise(nested), { code: '', rejected: false }],
    [() => ({ toJSON: reject }), { code: '', rejected: false }],
  ]) {
    behave = handler;
    connection.call((tag += 1), 'run');
    const { error } = await connection.next('result');
    assert.deepEqual(error, { message: error.message, ...expected });
  }
});

test('an undecodable payload is rejected', async (t) => {
  const { connection } = await attachDevice(t, { actions: { run: () => 1 }, onError });
  connection.call(1, 'run', '{', { contentType: 'application/json' });
  const { code, rejected } = (await connection.next('result')).error;
  assert.deepEqual([code, rejected], ['INVALID_PAYLOAD', true]);
});

test('a rejection after the first piece is an ordinary error with its code', async (t) => {
  function* run() {
    yield 'first';
    reject();
  }
  const { connection } = await attachDevice(t, { actions: { run }, onError });
  const id = 'a'.repeat(32);
  connection.call(1, 'run', '', { metadata: { 'rollcall-stream': `open ${id}` } });
  await connection.next('streams');
  await connection.next('result');
  connection.call(2, 'rollcall.stream', '', { metadata: { 'rollcall-stream': `read ${id} 0 0 99`, 'rollcall-stream-action': 'run' } });
  assert.deepEqual((await connection.next('result')).error, { ...REJECTION, rejected: false });
  connection.call(3, 'run');
  assert.deepEqual((await connection.next('result')).error, { ...REJECTION, rejected: false });
});

test('a rejection is cached and replayed', async (t) => {
  const run = t.mock.fn(reject);
  const { connection, node } = await attachDevice(t, { actions: { run }, onError });
  for (const tag of [1, 2]) {
    connection.call(tag, 'run', '', { idempotent: true, requestId: 'r' });
    assert.deepEqual((await connection.next('result')).error, REJECTION);
  }
  assert.equal(run.mock.callCount(), 1);
  connection.cut();
  const next = await node.accept();
  await next.attach({ resumed: true, replay: true });
  next.send({ slot: 1, resend: { tokens: [Buffer.from('t1')], epoch: 1n } });
  assert.deepEqual((await next.next('result')).error, REJECTION);
});

test('an invalid code throws in the constructor', () => {
  assert.equal(new Rejected('no', { code: 'x'.repeat(64) }).code, 'x'.repeat(64));
  for (const code of ['two words', 'é', 'A\n', 'x'.repeat(65), {}]) assert.throws(() => new Rejected('no', { code }), /TypeError: code must be/);
  assert.throws(() => new HandlerError('no', 'BAD'), TypeError);
});

test('a caller receives the code of a rejection, and does not retry', async (t) => {
  const expected = { reason: 'REJECTED', outcome: 'NOT_EXECUTED', errorCode: 'BAD' };
  const http = await serve(t, (response) => fail(response, 400, { code: 'invalid_argument', reason: 'REJECTED', outcome: 'NOT_EXECUTED', error_code: 'BAD' }));
  const onCall = t.mock.fn((stream, { tag }) => stream.send({ tag, failure: { code: 3, reason: 29, outcome: 1, errorCode: 'BAD' } }));
  for (const { url } of [http, await serveStreams(t, { onCall })]) await assert.rejects(new Client(url).call('g', 'a', 1, { idempotent: true }), expected);
  assert.deepEqual([http.requests.length, onCall.mock.callCount()], [1, 1]);
  assert.throws(() => raise(failureOf({ reason: 'REASON_REJECTED', outcome: 'OUTCOME_NOT_EXECUTED', error_code: 'BAD' })), expected);
});

test('descriptions are announced and can be changed', async (t) => {
  const handler = () => 1;
  const { attach, connection, device } = await attachDevice(t, { actions: { page: { handler, description: 'Prints a page' }, cut: handler } });
  assert.deepEqual(attach.profile.descriptions, { page: 'Prints a page' });
  for (const [name, description, expected] of [['cut', 'Cuts', { page: 'Prints a page', cut: 'Cuts' }], ['page', '', { cut: 'Cuts' }]]) {
    const registered = device.action(name, handler, { description });
    void device.action('cut', handler);
    const { profile, updateNumber } = await connection.next('update');
    assert.deepEqual(profile.descriptions, expected);
    connection.send({ slot: 1, updated: { updateNumber } });
    assert.ok(await registered);
  }
});

test('an invalid description throws at registration', async (t) => {
  const { device } = await attachDevice(t, {});
  const add = (name, description) => void device.action(name, () => 1, { description });
  for (const description of ['a\nb', '\u202e', 'é'.repeat(129), {}]) assert.throws(() => add('a', description), /TypeError: the description of the action "a" must be/);
  for (let at = 0; at < 64; at += 1) add(`a${at}`, 'é'.repeat(128));
  add('a0', 'x'.repeat(256));
  assert.throws(() => add('a', 'x'), /in total/);
});
