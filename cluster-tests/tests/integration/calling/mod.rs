//! Tests of calls from services to devices.

mod accounts;
mod broadcast;
mod calls;
mod client;
mod deadlines;
mod failures;
mod forwarding;
mod handler_errors;
mod idempotent;
mod pipes;
mod policies;
mod python;
mod sizes;
mod stream_access;
mod stream_drains;
mod streamed_replies;
mod streams;
mod traces;
mod tunnels;
