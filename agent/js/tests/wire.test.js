// Tests the dedicated encoders and decoders against the table-driven codec, and WebSocket masking.
import assert from 'node:assert/strict';
import test from 'node:test';

import fc from 'fast-check';
import { Receiver } from 'ws';

import { FrameWriter, Opcode } from '../src/node/websocket_frames.js';
import { decode, encode } from '../src/wire/codec.js';
import { decodeFrame, encodeFrame } from '../src/wire/frame_codec.js';
import { AttachRequest, AttachResponse } from '../src/wire/frames.js';

/** Lengths near the boundaries at which a length prefix or a WebSocket header needs more bytes. */
const length = fc.oneof(fc.nat(300), fc.integer({ min: 16_300, max: 16_400 }), fc.integer({ min: 65_530, max: 65_540 }));
const bytes = length.map((size) => new Uint8Array(size).map((_, at) => at * 7 + size));
const text = fc.oneof(fc.string({ maxLength: 80, size: 'max' }), fc.string({ unit: 'binary' }));
const kinds = {
  uint: fc.oneof(fc.nat(300), fc.maxSafeNat()),
  big: fc.oneof(fc.bigInt(0n, 300n), fc.bigInt(0n, 2n ** 64n - 1n)),
  bool: fc.boolean(),
  text,
  bytes,
  map: fc.dictionary(text, text, { noNullPrototype: true }),
};

/** Generates messages from a table, so that a field that is added to it is tested too. */
const messageOf = (table) => fc.record(Object.fromEntries(table.map(({ name, kind }) => (
  [name, typeof kind === 'string' ? kinds[kind] : fc.option(messageOf(kind), { nil: undefined })]
))), { noNullPrototype: true });
const fieldOf = (table, field) => messageOf(table.find(({ name }) => name === field).kind);

test('any Call round-trips through both the table-driven and the dedicated decoder', () => {
  fc.assert(fc.property(fieldOf(AttachResponse, 'call'), (call) => {
    const encoded = encode(AttachResponse, { slot: 1, call });
    assert.deepEqual(decode(AttachResponse, encoded).call, call);
    assert.deepEqual(decodeFrame(encoded), { slot: 1, call });
  }), { seed: 1 });
});

test('the table-driven and dedicated encoders produce the same bytes for a Result', () => {
  fc.assert(fc.property(fieldOf(AttachRequest, 'result'), fc.boolean(), (fields, isReply) => {
    const frame = { slot: 1, result: isReply ? { ...fields, error: undefined } : fields };
    assert.deepEqual(encodeFrame(frame).slice(), encode(AttachRequest, frame));
  }), { seed: 1 });
});

test('the ws package reads frames of any length and alignment', () => {
  fc.assert(fc.property(fc.array(fc.tuple(bytes, fc.boolean()), { maxLength: 5 }), (messages) => {
    const writer = new FrameWriter();
    const writes = [];
    for (const [payload, isFlushed] of messages) {
      writer.push(Opcode.BINARY, payload);
      if (isFlushed) writes.push(writer.take());
    }
    const received = [];
    new Receiver({ isServer: true }).on('message', (data) => received.push(new Uint8Array(data))).write(Buffer.concat([...writes, writer.take()]));
    assert.deepEqual(received, messages.map(([payload]) => payload));
  }), { seed: 1 });
});
