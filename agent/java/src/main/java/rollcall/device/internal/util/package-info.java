/** Formats and file operations that Android 6 and Java 8 have no common API for. Not part of the public API. */
package rollcall.device.internal.util;
