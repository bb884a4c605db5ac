/** Support for Android 6 and later. No other package refers to Android's classes. */
package rollcall.device.android;
