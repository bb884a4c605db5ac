//! Negotiates whether the messages of an `InvokeStream` may contain several frames.

/// The header that each side sets to `true` if it accepts packed frames.
pub const PACKED_FRAMES: &str = "rollcall-packed-frames";
