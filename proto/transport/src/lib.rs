//! TCP and TLS connections for nodes, callers and devices.
//!
//! - **Clients** load their credentials into an [`Access`] and open connections with a
//!   [`Connector`]. [`SendTracker`] and [`was_never_sent`] determine whether a failed request can
//!   have reached the server, and thus whether it is safe to retry.
//! - **Servers** accept connections with [`incoming()`], which applies per-address limits, a rate
//!   limit, the PROXY protocol and handshake timeouts. A [`ConnectionBudget`] then bounds the
//!   resources that each connection holds.
//! - **Certificates and tokens** are reloaded when their files change, through [`Reloading`].
//!
//! This is the only crate that uses rustls. It does not depend on sessions, routing or consensus.

mod access;
mod address_cache;
mod address_limiter;
mod addresses;
mod backlog;
mod certificate;
mod client;
mod client_connection;
mod connect_rate;
mod connection;
mod connection_age;
mod connection_budget;
mod connector;
mod critical_task;
mod device_key;
mod device_password;
pub mod duration_text;
mod error;
mod expiry;
mod failed_handshake;
mod fair_queue;
mod files;
mod first_request_timeout;
mod goaway;
mod handshakes;
mod http_proxy;
mod identity_limiter;
mod incoming;
mod last_session;
mod limit_log;
pub mod limits;
mod log_rate;
mod memory_budget;
pub mod metric_catalog;
pub mod metrics;
mod network;
mod never_sent;
mod nodes_only;
mod pacer;
mod pinned_certificate;
mod platform;
pub mod proxy_protocol;
mod redact;
mod reloading;
mod segment_size;
mod send_tracker;
mod server;
mod small_frames;
mod stall;
#[cfg(test)]
mod test_files;
mod text;
mod tls_accept;
mod token;
mod tunnel_socket;
mod unauthenticated_limiter;
mod unsent;
mod wake_gate;

pub use access::{Access, AccessFiles, AuthorizedChannel, SESSION_HEADER};
pub use address_limiter::{AddressLimiter, AddressLimits};
pub use certificate::PeerCertificate;
pub use client::{ClientFiles, ClientTls, Trust};
pub use client_connection::ClientConnection;
pub use connect_rate::ConnectRate;
pub use connection::{Connection, Peer};
pub use connection_budget::{ConnectionBudget, OverLimit, PartialRequest};
pub use connector::Connector;
pub use critical_task::{critical_task, exit_on_critical_panic};
pub use device_key::{DeviceKey, KEY_REVOKED};
pub use device_password::DevicePassword;
pub use error::TlsError;
pub use failed_handshake::FailedHandshake;
pub use files::IdentityFiles;
pub use http_proxy::{HttpProxies, HttpProxy, InvalidProxy};
pub use identity_limiter::IdentityLimiter;
pub use incoming::{Incoming, ListenerOptions, incoming};
pub use log_rate::{AUDITED_REFUSALS, LogRate};
pub use memory_budget::{Charge, MemoryBudget, MemoryUse};
pub use network::Network;
pub use never_sent::was_never_sent;
pub use pacer::Pacer;
pub use proxy_protocol::TrustedProxies;
pub use redact::{redact_parse_error, redact_url};
pub use reloading::{ReloadSource, Reloaded, Reloading};
pub use segment_size::SegmentSize;
pub use send_tracker::SendTracker;
pub use server::{Alpn, Clients, Protocols, ServerFiles, ServerTls};
pub use small_frames::{SmallFrames, with_small_frames};
pub use stall::unless_stalled;
pub use text::{as_utf8, read_file, read_text, read_text_up_to, token_in};
pub use tunnel_socket::TunnelSocket;
pub use unauthenticated_limiter::UnauthenticatedRequest;
pub use wake_gate::{WakeGate, when_woken};
