//! `InvokeService` and `StreamService`: unary calls, streams of calls, broadcasts and streamed replies.

mod call_message;
mod caller_frames;
pub mod fuzz;
mod reply_message;
mod request_message;
mod result_queue;
pub(super) mod server;
pub(super) mod service;
mod stream;
mod stream_admin;
pub(super) mod stream_service;
pub(super) mod unary_call;
