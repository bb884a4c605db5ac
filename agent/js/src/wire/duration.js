// Converts between `google.protobuf.Duration` and milliseconds.
import { DURATION_MAX } from '../limits.js';
import { table } from './codec.js';

export const Duration = table({ seconds: [1, 'big'], nanos: [2, 'uint'] });

/**
 * Converts a protobuf duration to milliseconds, clamped to the range of timers.
 * @param {{ seconds: bigint, nanos: number } | undefined} duration
 */
export function millis(duration) {
  if (!duration) return undefined;
  const seconds = Number(BigInt.asIntN(64, duration.seconds));
  return Math.min(Math.max(seconds * 1_000 + duration.nanos / 1e6, 0), DURATION_MAX);
}

/** @param {number} ms a whole number of milliseconds */
export const toDuration = (ms) => ({ seconds: BigInt(Math.floor(ms / 1_000)), nanos: (ms % 1_000) * 1e6 });
