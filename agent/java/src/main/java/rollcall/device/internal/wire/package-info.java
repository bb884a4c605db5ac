/** The frames of {@code device.proto} and their protobuf encoding. Not part of the public API. */
package rollcall.device.internal.wire;
