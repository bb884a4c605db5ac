/** Blocking TCP, TLS, HTTP and WebSocket clients. Not part of the public API. */
package rollcall.device.internal.net;
