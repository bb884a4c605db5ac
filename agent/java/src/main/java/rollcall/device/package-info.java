/** Runs a Rollcall device on Android or the JVM. Start with {@link rollcall.device.Device}. */
package rollcall.device;
