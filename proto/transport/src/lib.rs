//! Connections between nodes, callers and devices, plain or TLS, for both ends; certificates and tokens that are reloaded when their files
//! change; limits on connections.
//!
//! Only this crate uses rustls. It knows nothing of devices, calls or consensus.

mod access;
mod address_limiter;
mod addresses;
mod certificate;
mod client;
mod client_connection;
mod connection;
mod connection_age;
mod connection_budget;
mod connector;
mod critical_task;
mod device_key;
mod error;
mod expiry;
mod fair_queue;
mod files;
mod first_request_timeout;
mod goaway;
mod handshakes;
mod identity_limiter;
mod incoming;
mod last_session;
pub mod limits;
pub mod metric_catalog;
pub mod metrics;
mod network;
mod never_sent;
mod nodes_only;
mod pinned_certificate;
pub mod proxy_protocol;
mod refusals;
mod reloading;
mod send_tracker;
mod server;
#[cfg(test)]
mod test_files;
mod text;
mod token;
mod unauthenticated_limiter;
mod unsent;

pub use access::{Access, AccessFiles, AuthorizedChannel};
pub use address_limiter::{AddressLimiter, AddressLimits};
pub use certificate::PeerCertificate;
pub use client::{ClientFiles, ClientTls, Trust};
pub use client_connection::ClientConnection;
pub use connection::{Connection, Peer};
pub use connection_budget::{ConnectionBudget, OverLimit, PartialRequest};
pub use connector::Connector;
pub use critical_task::{critical_task, exit_on_critical_panic};
pub use device_key::{DeviceKey, KEY_REVOKED};
pub use error::TlsError;
pub use files::IdentityFiles;
pub use identity_limiter::IdentityLimiter;
pub use incoming::{Incoming, ListenerOptions, incoming};
pub use network::Network;
pub use never_sent::was_never_sent;
/// The former name of [`was_never_sent`], which the guide for callers used.
pub use never_sent::was_never_sent as is_unsent;
pub use proxy_protocol::TrustedProxies;
pub use refusals::next_refusal;
pub use reloading::{ReloadSource, Reloaded, Reloading};
pub use send_tracker::SendTracker;
pub use server::{Clients, Protocols, ServerFiles, ServerTls};
pub use text::{as_utf8, read_file, read_text, read_text_up_to, token_in};
pub use unauthenticated_limiter::UnauthenticatedRequest;
