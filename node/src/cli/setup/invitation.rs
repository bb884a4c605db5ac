//! The addresses and secrets that a further server needs in order to join, as JSON.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal, Read},
};

use serde::{Deserialize, Serialize};

use super::directory::{ACCESS, ADMIN_TOKEN, CA, CA_KEY, Directory, PEER_CA, PEER_CA_KEY};
use crate::cli::{CliError, output};

const REQUIRED_FILES: [&str; 4] = [PEER_CA_KEY, PEER_CA, ADMIN_TOKEN, ACCESS];
/// These are missing if the servers have their own certificates.
const OPTIONAL_FILES: [&str; 2] = [CA_KEY, CA];
/// Leaves room for large access rules.
const MAX_BYTES: u64 = 4 << 20;
const USAGE: &str = "ssh OLD sudo rollcall setup invite | ssh NEW sudo rollcall setup join NEW";

#[derive(Serialize, Deserialize)]
pub(super) struct Invitation {
    /// The peer address of each member, by name.
    pub(super) members: BTreeMap<String, String>,
    /// The contents of the files that all nodes share, by name.
    pub(super) files: BTreeMap<String, String>,
}

impl Invitation {
    pub(super) async fn print(directory: &Directory) -> Result<(), CliError> {
        if io::stdout().is_terminal() {
            return Err(CliError::Usage(format!("an invitation contains private keys, so pipe it: {USAGE}")));
        }
        let (_, nodes) = directory.connect().await?;
        let mut files = BTreeMap::new();
        for name in REQUIRED_FILES.into_iter().chain(OPTIONAL_FILES) {
            files.extend(directory.read(name)?.map(|text| (name.to_owned(), text)));
        }
        let members = nodes.into_iter().map(|node| (node.name, node.peer_addr)).collect();
        let json = serde_json::to_value(Self { members, files }).map_err(io::Error::other)?;
        Ok(output::print_json_line(&json)?)
    }

    pub(super) fn from_stdin() -> Result<Self, CliError> {
        let input = Some(io::stdin()).filter(|input| !input.is_terminal());
        // The parser's error is omitted, because it may quote a secret.
        let parsed = input.and_then(|input| serde_json::from_reader(input.lock().take(MAX_BYTES)).ok());
        parsed
            .filter(Self::is_valid)
            .ok_or_else(|| CliError::Usage(format!("standard input has no valid invitation: use {USAGE}")))
    }

    fn is_valid(&self) -> bool {
        let is_known = |name: &str| REQUIRED_FILES.contains(&name) || OPTIONAL_FILES.contains(&name);
        !self.members.is_empty()
            && REQUIRED_FILES.iter().all(|name| self.files.contains_key(*name))
            && self.files.keys().all(|name| is_known(name))
    }
}
