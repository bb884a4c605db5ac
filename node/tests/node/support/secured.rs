//! An in-process node with access rules and one static token per role.

use std::{fmt::Write, fs, path::PathBuf};

use rollcall_server::config::table;
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use super::node::TestNode;

/// Each token equals its name. Devices attach without credentials on the node's device port.
const ROLES: &str = r#"
[[roles]]
name = "admins"
members = ["token:admin"]
allow = [{ may = ["invoke", "read", "administer"], namespaces = ["*"], groups = ["*"], actions = ["*"] }]

[[roles]]
name = "shop"
members = ["token:shop"]
allow = [
  { may = ["invoke"], groups = ["sign", "kiosk*"], actions = ["echo"] },
  { may = ["read", "administer"], groups = ["sign"] },
]

[[roles]]
name = "halls"
members = ["token:halls"]
allow = [{ may = ["read", "administer"], groups = ["hall-*"] }, { may = ["read"], groups = ["sign"] }]

[[roles]]
name = "devices"
members = ["anyone"]
allow = [{ may = ["attach"], groups = ["*"], devices = ["phone-*"] }]
"#;

pub struct SecuredNode {
    pub node: TestNode,
    directory: TempDir,
}

impl SecuredNode {
    pub async fn ready() -> Self {
        let directory = tempfile::tempdir().expect("failed to create a temporary directory");
        let mut rules = ROLES.to_owned();
        for name in ["admin", "shop", "halls"] {
            fs::write(directory.path().join(name), name).expect("failed to write the token");
            writeln!(rules, "[[tokens]]\nname = '{name}'\nsha256 = '{:x}'", Sha256::digest(name))
                .expect("writing to a String cannot fail");
        }
        let path = directory.path().join("access.toml");
        fs::write(&path, rules).expect("failed to write the access rules");
        let node = TestNode::ready(&[(&table::ACCESS, &path.display().to_string())]).await;
        Self { node, directory }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.node.api_addr())
    }

    /// Revokes a token. The node notices the change within seconds.
    pub fn revoke(&self, name: &str) {
        let path = self.directory.path().join("access.toml");
        let rules = fs::read_to_string(&path).expect("failed to read the access rules");
        let new = path.with_extension("new");
        fs::write(&new, format!("revoked = ['token:{name}']\n{rules}"))
            .expect("failed to write the access rules");
        fs::rename(new, path).expect("failed to replace the access rules");
    }

    pub fn token_file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}
