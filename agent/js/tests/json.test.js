// Tests that integers of any size survive JSON payloads.
import assert from 'node:assert/strict';
import test from 'node:test';

import fc from 'fast-check';

import { encodeValue, fromPayload, JSON_TYPE } from '../src/payload.js';
import { attachDevice } from './mock_node.js';

const parse = (text) => fromPayload(Buffer.from(text), JSON_TYPE);
const stringify = (value) => Buffer.from(encodeValue(value).payload).toString();

test('only integers beyond the safe range become a BigInt', () => {
  const text = '[9007199254740991,9007199254740992,-9007199254740993,1234567890123456789.5,0.12345678901234567890,1e21,12345678901234567e-1]';
  const { 3: a, 4: b, 6: c } = JSON.parse(text);
  assert.deepEqual(parse(text), [2 ** 53 - 1, 2n ** 53n, -(2n ** 53n) - 1n, a, b, 1e21, c]);
  assert.equal(parse('18446744073709551615'), 2n ** 64n - 1n);
});

test('invalid JSON and endless integers are rejected', () => {
  for (const text of ['{12345678901234567890:1}', '[012345678901234567890]', '9'.repeat(5_000)]) assert.throws(() => parse(text), TypeError);
});

test('large integers survive a round trip, and digits in strings are left alone', () => {
  const text = fc.string({ unit: fc.constantFrom('"', '\\', ':', ' 12345678901234567890', '__proto__') });
  const large = fc.bigInt({ min: 2n ** 53n }).chain((value) => fc.constantFrom(value, -value));
  fc.assert(fc.property(fc.array(fc.tuple(text, fc.oneof(text, large, fc.integer()))), (entries) => {
    const value = Object.fromEntries(entries);
    assert.deepEqual(parse(stringify(value)), value);
  }), { seed: 1 });
});

test('a handler receives and returns a 64-bit integer unchanged', async (t) => {
  const { connection } = await attachDevice(t, { actions: { cancel: ({ order }) => ({ cancelled: order }) } });
  connection.call(1, 'cancel', '{"order": 1234567890123456789}', { contentType: JSON_TYPE });
  assert.equal(Buffer.from((await connection.next('result')).payload).toString(), '{"cancelled":1234567890123456789}');
});
