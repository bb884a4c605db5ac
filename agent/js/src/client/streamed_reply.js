// A streamed reply as bytes, lines or JSON values. index.d.ts documents its API.
/** @import { Answer } from '../../index.js' */
/** @import { ReplyReader } from './reply_reader.js' */
import { describe } from '../errors.js';
import { parseJson } from '../json.js';
import { LINE_BYTES } from '../limits.js';
import { CallError } from './call_error.js';
import { LineReader } from './line_reader.js';

const NEWLINE = 10;

export class StreamedReply {
  #reader;
  /** The payload of the opening reply, until reading starts. @type {Uint8Array | undefined} */
  #first;

  /**
   * @param {ReplyReader} reader
   * @param {Answer<Uint8Array>} head the reply to the opening call
   */
  constructor(reader, { value, contentType, metadata, deviceId, node, requestId, index }) {
    this.#reader = reader;
    this.#first = value;
    this.contentType = contentType;
    this.metadata = metadata;
    this.deviceId = deviceId;
    this.node = node;
    this.requestId = requestId;
    this.index = index;
  }

  [Symbol.asyncIterator]() {
    return this.#iterate((pieces) => pieces);
  }

  lines() {
    // A log with a few invalid bytes is still worth reading.
    return this.#iterate((pieces) => linesOf(pieces, new TextDecoder('utf-8', { ignoreBOM: true })));
  }

  jsonLines() {
    return this.#iterate(async function* (pieces) {
      for await (const line of linesOf(pieces)) if (line.trim()) yield parseJson(line);
    });
  }

  close() {
    return this.#reader.cancel();
  }

  /**
   * Returns an iterator that closes the stream however it ends. A generator would not do, because
   * its `return()` waits for a pending `next()`, and a stream may be silent for any length of time.
   * @template T
   * @param {(pieces: AsyncGenerator<Uint8Array>) => AsyncGenerator<T>} decode
   * @returns {AsyncIterableIterator<T>}
   */
  #iterate(decode) {
    if (!this.#first) throw new TypeError('a streamed reply can be read only once');
    const reader = this.#reader;
    const items = decode(piecesOf(this.#first, reader));
    this.#first = undefined;
    /** Thrown again by later reads, which would otherwise report a normal end. @type {CallError | undefined} */
    let failure;
    const iterator = {
      [Symbol.asyncIterator]: () => iterator,
      next: async () => {
        if (failure) throw failure;
        try {
          // After a cancellation, do not deliver the rest of a part that has already arrived.
          if (reader.failure?.reason === 'CANCELLED') throw reader.failure;
          const item = await items.next();
          if (item.done) await reader.close();
          return item;
        } catch (cause) {
          failure = cause instanceof CallError ? cause : new CallError({
            message: `failed to decode the reply: ${describe(cause)}`, outcome: 'EXECUTED', deviceId: this.deviceId, cause,
          });
          await reader.cancel();
          throw failure;
        }
      },
      return: async () => {
        await reader.cancel();
        return items.return(undefined);
      },
    };
    return iterator;
  }
}

/**
 * @param {Uint8Array} first
 * @param {ReplyReader} reader
 */
async function* piecesOf(first, reader) {
  if (first.length) yield first;
  while (!reader.isComplete) {
    const part = await reader.read();
    if (part.length) yield part;
  }
}

/**
 * Yields lines without their `\n` or `\r\n`. An unterminated last line is yielded only if the
 * stream is complete.
 * @param {AsyncIterable<Uint8Array>} pieces
 * @param {TextDecoder} [decoder]
 */
async function* linesOf(pieces, decoder) {
  const lines = new LineReader(LINE_BYTES, decoder);
  let isTerminated = true;
  for await (const piece of pieces) {
    isTerminated = piece[piece.length - 1] === NEWLINE;
    lines.push(piece);
    for (let line; (line = lines.next()) !== undefined; ) yield line.endsWith('\r') ? line.slice(0, -1) : line;
  }
  if (isTerminated) return;
  lines.push(Uint8Array.of(NEWLINE));
  yield lines.next() ?? '';
}
