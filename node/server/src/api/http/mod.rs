//! Calls as plain HTTP requests: the request body is the payload, and the response body is the
//! reply.

mod call_connection;
mod call_fields;
pub(crate) mod call_route;
mod metadata;
mod reply_headers;

pub(crate) use call_route::CallRoute;
