//! The HTTP/1.1 and HTTP/2 server behind every port, with per-connection limits. It serves any
//! tower service, and does not depend on the API front ends.

mod batched_writes;
mod connection_task;
pub(crate) mod ending;
mod header_timer;
mod last_requests;
mod peers;
pub(crate) mod request_body;
mod retirement;
mod serve;
mod unread_body;
pub(crate) mod upgraded;

pub(crate) use last_requests::LastRequests;
pub(crate) use peers::{PeerCheck, Peers};
pub(crate) use request_body::{BodyError, RequestBody};
pub(crate) use retirement::Retirement;
pub(crate) use serve::{FastPath, ServerOptions, serve, serve_peers, serve_with_fast_path};
