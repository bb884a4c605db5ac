//! The Raft transport: peer channels, the gRPC client and service, and snapshot transfer.

mod append_stream;
pub(super) mod channels;
pub(super) mod client;
mod heartbeat;
pub(super) mod peer_channel;
pub(super) mod peer_context;
mod progress;
mod service;
mod snapshot_transfer;
pub(super) mod wire;
