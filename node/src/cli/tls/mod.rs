//! `rollcall tls init`: generates certificates for testing. Production clusters should use their
//! own CA.

mod authority;
mod leaf;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{CliError, output};
use authority::Authority;
use leaf::Leaf;

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] =
    &["rollcall tls init certificates --node n1=n1.example.org,10.0.0.1 --node n2 --client shop"];

#[derive(Debug, Subcommand)]
pub enum Tls {
    /// Create a node CA and a client CA, and issue certificates from them.
    ///
    /// Existing CAs in the directory are reused. Certificates with the same name are replaced.
    Init(Init),
}

/// Arguments of `rollcall tls init`.
#[derive(Debug, Args)]
pub struct Init {
    /// Output directory, created if necessary
    #[arg(value_name = "FOLDER")]
    folder: PathBuf,
    /// Issue a node certificate, valid for these host names and addresses as well as localhost
    /// (repeatable)
    #[arg(long, value_name = "NAME[=HOST,...]", value_parser = leaf::node)]
    node: Vec<Leaf>,
    /// Issue a client certificate for a caller or device with this name (repeatable)
    #[arg(long, value_name = "NAME", value_parser = leaf::client)]
    client: Vec<Leaf>,
    /// Validity of the certificates in days; new CAs are valid ten times as long
    #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u32).range(0..=3650))]
    days: u32,
}

impl Tls {
    pub(super) fn run(self) -> Result<(), CliError> {
        let Self::Init(init) = self;
        init.run().map_err(|error| CliError::Io(format!("{error:#}")))
    }
}

impl Init {
    fn run(self) -> anyhow::Result<()> {
        std::fs::create_dir_all(&self.folder)?;
        let nodes = Authority::open_or_make(&self.folder, "ca", "Rollcall nodes", self.days)?;
        let clients = Authority::open_or_make(&self.folder, "client-ca", "Rollcall clients", self.days)?;
        for leaf in &self.node {
            nodes.issue(&self.folder, leaf, self.days)?;
        }
        for leaf in &self.client {
            clients.issue(&self.folder, leaf, self.days)?;
        }
        output::say(&format!("wrote test certificates to {}", self.folder.display()))?;
        Ok(())
    }
}
