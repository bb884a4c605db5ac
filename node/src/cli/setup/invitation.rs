//! The addresses and secrets that a further server needs in order to join, as JSON.
//!
//! The secrets are encrypted with a random key, which only the inviting node keeps. It returns the
//! key once and for a limited time, so a copy of an old invitation reveals nothing.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal, Read, Write},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use rollcall_proto::peer::{
    DepositRequest, RedeemRequest, invitation_service_client::InvitationServiceClient,
};
use rollcall_transport::{Access, AccessFiles};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use super::directory::{ACCESS, ADMIN_TOKEN, CA, CA_KEY, Directory, PEER_CA, PEER_CA_KEY, SHARED_NAME};
use crate::cli::{CliError, client, output};

const REQUIRED_FILES: [&str; 4] = [PEER_CA_KEY, PEER_CA, ADMIN_TOKEN, ACCESS];
/// The CA is missing if the servers have their own certificates.
const OPTIONAL_FILES: [&str; 3] = [CA_KEY, CA, SHARED_NAME];
const PUBLIC_FILES: [&str; 3] = [PEER_CA, CA, SHARED_NAME];
/// Leaves room for large access rules.
const MAX_BYTES: u64 = 4 << 20;
const USAGE: &str = "ssh OLD sudo rollcall setup invite | ssh NEW sudo rollcall setup join NEW";

#[derive(Serialize, Deserialize)]
pub(super) struct Invitation {
    /// The peer address of each member, by name.
    pub(super) members: BTreeMap<String, String>,
    /// The contents of the files that all nodes share, by name. All but the public ones are encrypted
    /// and in Base64.
    pub(super) files: BTreeMap<String, String>,
    /// The API address of the inviting node.
    inviter: String,
    /// The secret for which the inviting node returns the key, in Base64.
    secret: String,
}

impl Invitation {
    pub(super) async fn print(directory: &Directory) -> Result<(), CliError> {
        if io::stdout().is_terminal() {
            return Err(CliError::Usage(format!("an invitation grants full control, so pipe it: {USAGE}")));
        }
        let (channel, nodes) = directory.connect().await?;
        let key: [u8; 32] = rand::random();
        let mut files = BTreeMap::new();
        for name in REQUIRED_FILES.into_iter().chain(OPTIONAL_FILES) {
            let Some(text) = directory.read(name)? else { continue };
            let text = if PUBLIC_FILES.contains(&name) { Some(text) } else { encrypt(&key, text) };
            files
                .insert(name.to_owned(), text.ok_or_else(|| CliError::Io(format!("cannot encrypt {name}")))?);
        }
        let deposit = DepositRequest { key: key.to_vec().into() };
        let secret = InvitationServiceClient::new(channel).deposit(deposit).await?.into_inner().secret;
        let invitation = Self {
            members: nodes.into_iter().map(|node| (node.name, node.peer_addr)).collect(),
            files,
            inviter: directory.settings()?.advertise.api.to_string(),
            secret: STANDARD.encode(secret),
        };
        Ok(output::print_json_line(&serde_json::to_value(invitation).map_err(io::Error::other)?)?)
    }

    pub(super) fn from_stdin() -> Result<Self, CliError> {
        let input = Some(io::stdin()).filter(|input| !input.is_terminal());
        // The parser's error is omitted, because it may quote a secret.
        let parsed = input.and_then(|input| serde_json::from_reader(input.lock().take(MAX_BYTES)).ok());
        parsed.filter(Self::is_valid).ok_or_else(invalid)
    }

    /// Uses up the invitation to admit the node `name` at `host`, and decrypts its files.
    pub(super) async fn redeem(&mut self, name: &str, host: &str) -> Result<(), CliError> {
        let mut ca_file = NamedTempFile::new()?;
        let ca = self.files.get(CA).map(|text| ca_file.write_all(text.as_bytes())).transpose()?;
        let ca = ca.map(|()| ca_file.path().to_owned());
        let access = Access::load(AccessFiles { ca, identity: None, token: None }).map_err(|_| invalid())?;
        let channel = client::connect(&format!("https://{}", self.inviter), &access).await?;
        let secret = STANDARD.decode(&self.secret).map_err(|_| invalid())?.into();
        let request = RedeemRequest { secret, name: name.to_owned(), host: host.to_owned() };
        let key = InvitationServiceClient::new(channel).redeem(request).await?.into_inner().key;
        for (_, text) in self.files.iter_mut().filter(|(name, _)| !PUBLIC_FILES.contains(&name.as_str())) {
            *text = decrypt(&key, text).ok_or_else(invalid)?;
        }
        Ok(())
    }

    fn is_valid(&self) -> bool {
        let is_known = |name: &str| REQUIRED_FILES.contains(&name) || OPTIONAL_FILES.contains(&name);
        !self.members.is_empty()
            && REQUIRED_FILES.iter().all(|name| self.files.contains_key(*name))
            && self.files.keys().all(|name| is_known(name))
    }
}

fn invalid() -> CliError {
    CliError::Usage(format!(
        "standard input has no valid invitation: with the same version on both machines, use {USAGE}"
    ))
}

/// Returns a random nonce followed by the ciphertext, in Base64.
fn encrypt(key: &[u8], text: String) -> Option<String> {
    let nonce: [u8; NONCE_LEN] = rand::random();
    let mut bytes = text.into_bytes();
    cipher(key)?
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes)
        .ok()?;
    Some(STANDARD.encode([&nonce[..], &bytes].concat()))
}

fn decrypt(key: &[u8], text: &str) -> Option<String> {
    let mut bytes = STANDARD.decode(text).ok()?;
    let (nonce, sealed) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
    let opened =
        cipher(key)?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), sealed).ok()?;
    String::from_utf8(opened.to_vec()).ok()
}

fn cipher(key: &[u8]) -> Option<LessSafeKey> {
    UnboundKey::new(&CHACHA20_POLY1305, key).ok().map(LessSafeKey::new)
}
