//! Links, which carry forwarded calls between nodes.
//!
//! A link is a long-lived bidirectional gRPC stream. Each node dials a few links to every peer
//! (`peers`, `dialer`). The dialling node is the *origin* of the calls on that link (`outbound`),
//! and the accepting node is the *holder* of their devices (`service`, `reader`, `inbound`). Calls
//! in the other direction use the links that the peer dials. A forwarded call is never forwarded
//! again, and reading from a link never waits for a device.
//!
//! # Batching and flow control
//! Each gRPC message is a packet that holds many frames, because a write and a wakeup cost more
//! than a small call. A packet is assembled only when the transport is ready for it (`outbox`,
//! `packets`). Payloads longer than `limits::CHUNK_BYTES` are split into chunks, which small frames
//! can overtake. The chunks are sent once the receiver has granted credit for them, apart from a
//! window of `limits::LINK_CHUNK_WINDOW_BYTES` that saves the round trip. Nothing overtakes the bytes in
//! a connection's buffers, so each link has a second connection for large payloads (`lanes`, `pairing`), and
//! chunks follow the measured rate of the path (`pacing`).
//!
//! # Failure detection
//! The origin sends a heartbeat every `limits::LINK_HEARTBEAT`, and the holder responds with its
//! load. A link takes no new calls after `limits::LINK_SILENT` without traffic, and is redialled
//! after `limits::LINK_DEAD`. While no link to a running peer is up, a third node carries one
//! (`relay`). On a slow path, heartbeats queue behind payloads, so a part of a packet counts as traffic,
//! and the holder keeps responding for as long as data arrives. Traffic on either lane counts, but a link
//! also breaks if one lane ends, or is silent for `limits::LANE_DEAD`.
//!
//! When a link breaks, calls that were not completely sent fail with the outcome `NOT_EXECUTED`. A
//! non-idempotent call that may have reached a known device becomes an *orphan*. It waits for up to
//! the resume window, because its result may still arrive by another route (`outbound::orphans`,
//! `late_results`). All other calls fail with the outcome `UNKNOWN`.

mod channel;
pub(crate) mod dialer;
pub(crate) mod frames;
mod heartbeats;
pub(crate) mod hints;
pub(crate) mod inbound;
mod lanes;
pub(crate) mod late_results;
mod link_delay;
pub(crate) mod outbound;
mod outbound_state;
mod outbox;
mod pacing;
pub(crate) mod packets;
pub(crate) mod pairing;
pub(crate) mod peer;
mod peer_call;
pub(crate) mod peers;
pub(crate) mod pending;
mod reader;
mod refusal_codec;
mod relay;
pub(crate) mod service;
pub(crate) mod view;
pub(crate) mod wire;
