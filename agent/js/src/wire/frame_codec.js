// Encodes and decodes the frames of a device's connection.
//
// `Call` and `Result` occur in every call, so they have dedicated code, which is several times
// faster than the tables in frames.js. A test checks that both produce the same output.
/** @import { Call, DownFrame, Result, UpFrame } from './frames.js' */
/** @import { MessageWriter } from './writer.js' */
import { BytePool } from '../bytes.js';
import { EMPTY, readField, write } from './codec.js';
import { AttachRequest, AttachResponse } from './frames.js';
import { LENGTH, Reader, VARINT } from './reader.js';
import { startMessage } from './writer.js';

/** Tokens outlive their calls, so they do not share slabs with payloads. */
const tokens = new BytePool();

/**
 * Encodes a frame. The result is valid only until the next message is encoded.
 * @param {UpFrame} frame
 */
export function encodeFrame(frame) {
  const writer = startMessage();
  if (frame.result && !frame.result.error) {
    if (frame.slot) writer.uint(1, frame.slot);
    writeReply(writer, frame.result);
  } else {
    write(writer, AttachRequest, frame);
  }
  return writer.finish();
}

/**
 * @param {MessageWriter} writer
 * @param {Result} result
 */
function writeReply(writer, { tag, token, epoch, payload = EMPTY, payloadBytes, contentType, metadata }) {
  const start = writer.begin(6, payload.length);
  if (tag) writer.uint(1, tag);
  if (token?.length) writer.bytes(2, token);
  if (epoch) writer.big(3, epoch);
  if (payload.length) writer.bytes(4, payload);
  if (payloadBytes) writer.uint(5, payloadBytes);
  if (contentType) writer.text(6, contentType);
  if (metadata) writer.map(7, metadata);
  writer.end(start);
}

/** Decodes a frame. The data of a `Chunk` is a view of `bytes`. @param {Uint8Array} bytes */
export function decodeFrame(bytes) {
  const reader = new Reader(bytes);
  /** @type {Partial<DownFrame>} */
  const frame = { slot: 0, call: undefined };
  while (reader.hasMore) {
    const key = reader.uint();
    if (key === 1 * 8 + VARINT) frame.slot = reader.uint();
    else if (key === 5 * 8 + LENGTH) frame.call = readCall(reader);
    else readField(reader, AttachResponse, key, frame);
  }
  return frame;
}

/** @param {Reader} reader */
function readCall(reader) {
  /** @type {Call} */
  const call = {
    tag: 0, token: EMPTY, epoch: 0n, action: '', requestId: '', remaining: undefined, payload: EMPTY, payloadBytes: 0, contentType: '',
    metadata: {}, idempotent: false, group: '', reportStart: false, acceptGzip: false, caller: '',
  };
  const outer = reader.enter();
  while (reader.hasMore) {
    const key = reader.uint();
    switch (key) {
      case 1 * 8 + VARINT: call.tag = reader.uint(); break;
      case 2 * 8 + LENGTH: call.token = tokens.copy(reader.view()); break;
      case 3 * 8 + VARINT: call.epoch = reader.big(); break;
      case 4 * 8 + LENGTH: call.action = reader.text(); break;
      case 5 * 8 + LENGTH: call.requestId = reader.text(); break;
      case 6 * 8 + LENGTH: call.remaining = readDuration(reader); break;
      case 7 * 8 + LENGTH: call.payload = reader.copy(); break;
      case 8 * 8 + VARINT: call.payloadBytes = reader.uint(); break;
      case 9 * 8 + LENGTH: call.contentType = reader.text(); break;
      case 10 * 8 + LENGTH: reader.entry(call.metadata); break;
      case 11 * 8 + VARINT: call.idempotent = reader.uint() > 0; break;
      case 12 * 8 + LENGTH: call.group = reader.text(); break;
      case 13 * 8 + VARINT: call.reportStart = reader.uint() > 0; break;
      case 14 * 8 + VARINT: call.acceptGzip = reader.uint() > 0; break;
      case 15 * 8 + LENGTH: call.caller = reader.text(); break;
      default: reader.skip(key);
    }
  }
  reader.leave(outer);
  return call;
}

/** @param {Reader} reader */
function readDuration(reader) {
  const duration = { seconds: 0n, nanos: 0 };
  const outer = reader.enter();
  while (reader.hasMore) {
    const key = reader.uint();
    if (key === 1 * 8 + VARINT) duration.seconds = reader.big();
    else if (key === 2 * 8 + VARINT) duration.nanos = reader.uint();
    else reader.skip(key);
  }
  reader.leave(outer);
  return duration;
}
