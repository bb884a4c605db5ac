/**
 * The device's state machine. It has no clock, I/O, threads or randomness of its own, so it is
 * deterministic, and passes the scripts in {@code agent/golden}. Times and durations are in
 * nanoseconds. Not part of the public API.
 */
package rollcall.device.internal.core;
