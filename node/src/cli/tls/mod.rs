//! `rollcall tls init`: generates certificates for testing. Production clusters use
//! `rollcall setup` or their own CA.

pub(super) mod authority;
pub(super) mod leaf;

use std::{collections::BTreeSet, path::PathBuf};

use clap::{Args, Subcommand};

use super::{CliError, output};
use authority::Authority;
use leaf::Leaf;

/// The stems of the file names of the two CAs.
const NODE_CA: &str = "ca";
const CLIENT_CA: &str = "client-ca";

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
    #[arg(value_name = "DIR")]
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
        init.check_names().map_err(CliError::Usage)?;
        init.run().map_err(|error| CliError::Io(format!("{error:#}")))
    }
}

impl Init {
    /// Rejects names whose files would overwrite a CA's files or each other. Names are compared
    /// case-insensitively, because some file systems ignore case.
    fn check_names(&self) -> Result<(), String> {
        let leaves = self.node.iter().chain(&self.client).map(|leaf| leaf.name.as_str());
        let mut files = BTreeSet::new();
        for name in [NODE_CA, CLIENT_CA].into_iter().chain(leaves) {
            for file in [format!("{name}.pem"), format!("{name}-key.pem")] {
                if !files.insert(file.to_lowercase()) {
                    return Err(format!(
                        "the name `{name}` would overwrite {file}, which belongs to a CA or another \
                         certificate; choose a different name"
                    ));
                }
            }
        }
        Ok(())
    }

    fn run(self) -> anyhow::Result<()> {
        std::fs::create_dir_all(&self.folder)?;
        let nodes = Authority::open_or_make(&self.folder, NODE_CA, "Rollcall nodes", self.days)?;
        let clients = Authority::open_or_make(&self.folder, CLIENT_CA, "Rollcall clients", self.days)?;
        for leaf in &self.node {
            nodes.issue(&self.folder, leaf, self.days)?;
        }
        for leaf in &self.client {
            clients.issue(&self.folder, leaf, self.days)?;
        }
        output::print_line(&format!("wrote test certificates to {}", self.folder.display()))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn init(folder: &std::path::Path, node: &str, client: &str) -> Result<(), CliError> {
        let node = vec![leaf::node(node).unwrap()];
        let client = vec![leaf::client(client).unwrap()];
        Tls::Init(Init { folder: folder.to_owned(), node, client, days: 1 }).run()
    }

    #[test]
    fn names_colliding_with_ca_or_each_other_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        init(folder.path(), "n1", "shop").unwrap();
        let ca_key = || std::fs::read(folder.path().join("ca-key.pem")).unwrap();
        let before = ca_key();
        for (node, client) in [("ca", "shop"), ("n1", "client-ca"), ("CA-key", "shop"), ("n1", "n1")] {
            assert!(matches!(init(folder.path(), node, client), Err(CliError::Usage(_))), "{node} {client}");
        }
        assert_eq!(ca_key(), before);
    }
}
