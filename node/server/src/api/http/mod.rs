//! Calls as plain HTTP requests: the request body is the payload, and the response body is the
//! reply.

mod call_connection;
pub(crate) mod call_route;
mod denied_calls;
mod metadata;
mod reply_headers;
mod streamed_body;

#[doc(hidden)]
pub use call_connection::fuzz;
pub(crate) use call_route::CallRoute;
pub(crate) use denied_calls::DeniedCallRecorder;
