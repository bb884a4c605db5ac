//! TLS for listeners and peer connections: loading and reloading certificates, and verifying that a
//! peer is the node that it claims to be.

mod certificates;
pub(crate) mod lint;
mod peer_names;
mod renewal;
mod sender;
mod setup_id;

pub use certificates::{Certificates, SecurityError, access, check_access};
pub(crate) use peer_names::PeerNames;
pub(crate) use sender::{
    ORIGIN_ID, RELAY_ID, SOURCE_ID, TARGET_ID, check_cluster, is_misdirected, relay_client, request_to_peer,
};
pub use setup_id::setup_id;
