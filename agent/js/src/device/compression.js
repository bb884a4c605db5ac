// Decides which replies to compress, by the rule in docs/devices/protocol.md.
/** @import { Gzip } from '../platform.js' */
/** @import { Answer } from './handler.js' */
import { CONTENT_ENCODING } from '../gzip.js';
import { COMPRESSED_BYTES } from '../limits.js';

const TEXTUAL = /^text\/|json|xml|javascript/i;

/**
 * The rule's conditions on metadata and on a missing media type cannot apply here, because a
 * handler sets no metadata, and every reply with a payload has a media type.
 * @param {Answer} answer
 */
export const isCompressible = ({ payload, contentType = '' }) => payload.length >= COMPRESSED_BYTES && TEXTUAL.test(contentType);

/**
 * Returns the compressed reply, or the original if compression saves less than 10%. Never rejects.
 * @param {Answer} answer
 * @param {Gzip} gzip
 * @returns {Promise<Answer>}
 */
export async function compress(answer, gzip) {
  const payload = await gzip(answer.payload).catch(() => answer.payload);
  if (payload.length > 0.9 * answer.payload.length) return answer;
  return { payload, payloadBytes: payload.length, contentType: answer.contentType, metadata: { [CONTENT_ENCODING]: 'gzip' } };
}
