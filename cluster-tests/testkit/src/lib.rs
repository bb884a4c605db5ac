//! Test tools that several crates share.
//!
//! - [`proxy`]: a TCP proxy that delays, throttles, stalls or resets connections.
//! - [`link`]: a proxy that emulates the network of a mobile device.
//! - [`device`]: a device that sends exactly the frames a test gives it, over gRPC or WebSocket.
//! - [`golden`]: the runner for golden scripts.
//! - [`load`]: closed-loop and open-loop load generators.
//! - [`websocket`] and [`grpc_message`]: framing helpers for tests that use a socket directly.
//!
//! This crate must not depend on the server or the CLI, or every change in them would recompile
//! all tests.

pub mod device;
pub mod golden;
pub mod link;
pub mod load;
pub mod proxy;
pub mod websocket;

use rollcall_proto::grpc_messages;

/// Encodes `message` with gRPC's length prefix.
pub fn grpc_message(message: &impl prost::Message) -> Vec<u8> {
    [&grpc_messages::prefix(message.encoded_len())[..], &message.encode_to_vec()].concat()
}
