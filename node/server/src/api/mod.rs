//! The protocol front ends through which callers and devices reach a node.
//!
//! | module | protocol |
//! |---|---|
//! | `grpc` | gRPC, and its translations: Connect, and `InvokeStream` over WebSocket |
//! | `http` | calls as plain HTTP requests |
//! | `websocket` | the device protocol over WebSocket |
//! | `mqtt` | devices that are MQTT clients |
//! | `sekiro` | the protocols of Sekiro's callers and devices |
//! | `console` | the web console |
//! | `login` | the issuers at which people can sign in |
//! | `openapi` | the OpenAPI description of the HTTP API |
//! | `probes` | `/livez`, `/readyz` and `/metrics` |
//!
//! Front ends do not import each other. `port` and `routes` combine them on a listener. `error` and
//! the remaining modules are shared.

mod browsers;
mod call_query;
mod console;
mod content_type;
pub mod error;
pub mod grpc;
mod header_text;
pub mod http;
mod login;
pub mod mqtt;
pub mod openapi;
mod port;
pub(crate) mod probes;
mod read_ahead;
mod request_socket;
pub(crate) mod routes;
pub mod sekiro;
mod streamed_reply;
pub mod websocket;
mod websocket_upgrade;

pub(crate) use port::Port;
