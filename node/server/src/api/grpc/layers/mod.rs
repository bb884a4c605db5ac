//! Tower middleware for the gRPC services: access control, deadlines, read timeouts and memory
//! limits.

pub(super) mod access;
pub(super) mod deadline;
pub(super) mod read_timeout;
pub(super) mod request;
pub(super) mod single_method;
mod stream_guard;
pub(super) mod unread_responses;
