//! `rollcall token make`: generates a static token. Nodes store only its hash.

use std::{
    fs::OpenOptions,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use clap::{Args, Subcommand};
use sha2::{Digest, Sha256};

use super::{CliError, output::print};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &["rollcall token make shop --out shop.token"];

#[derive(Debug, Subcommand)]
pub enum Token {
    /// Generate a token, write it to a file, and print its entry for the access rules file.
    Make(Make),
}

/// Arguments of `rollcall token make`.
#[derive(Debug, Args)]
pub struct Make {
    /// Name of the token's owner; access rules refer to it as `token:NAME`
    #[arg(value_name = "NAME")]
    name: String,
    /// Write the token to this new file, readable only by its owner
    #[arg(long, value_name = "PATH")]
    out: PathBuf,
}

/// The prefix of every token, which makes a leaked token easy to recognise.
const PREFIX: &str = "rollcall_";

pub(crate) fn generate() -> String {
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()))
}

/// Formats the entry that declares `token` in the access rules.
pub(crate) fn entry(name: &str, token: &str) -> String {
    format!("[[tokens]]\nname = \"{name}\"\nsha256 = \"{:x}\"", Sha256::digest(token))
}

/// Writes a secret to a new file that only its owner may read.
pub(crate) fn write_secret(path: &Path, secret: &str) -> Result<(), CliError> {
    let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let written = opened.and_then(|mut file| writeln!(file, "{secret}"));
    written.map_err(|error| CliError::Io(format!("cannot write {}: {error}", path.display())))
}

impl Token {
    pub(super) fn run(self) -> Result<(), CliError> {
        let Self::Make(make) = self;
        make.run()
    }
}

impl Make {
    fn run(self) -> Result<(), CliError> {
        let plain = self.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if !plain || self.name.is_empty() {
            return Err(CliError::Usage(
                "a token name must consist of letters, digits, `-`, `_` and `.`".to_owned(),
            ));
        }
        let token = generate();
        write_secret(&self.out, &token)?;
        print(&entry(&self.name, &token))?;
        Ok(())
    }
}
