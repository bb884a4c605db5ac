/**
 * The building blocks that all implementations of the protocol share, and that the scripts in
 * {@code proto/session/scripts} specify. None is thread-safe. Not part of the public API.
 */
package rollcall.device.internal.session;
