//! Identifies the directories that `rollcall setup` has written for the servers of one cluster.

use std::{fs, path::Path};

use sha2::{Digest, Sha256};

/// Returns the SHA-256 of the peer CA in `directory`, or `None` if `rollcall setup` has not written that
/// directory. The node's user may call this, although it cannot read the secrets.
pub fn setup_id(directory: &Path) -> Option<String> {
    let has_secrets = ["peer-ca-key.pem", "admin.token"].iter().all(|name| directory.join(name).exists());
    let ca = fs::read(directory.join("peer-ca.pem")).ok().filter(|_| has_secrets)?;
    Some(format!("{:x}", Sha256::digest(ca)))
}
