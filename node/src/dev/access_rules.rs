//! The access rules of the local cluster.
//!
//! They allow everything without credentials. The nodes have rules at all because enrolment and
//! stored rules are unavailable while access control is disabled.

use std::{fs, path::Path};

use anyhow::Context;

/// The name of the rules file in the data directory.
pub(super) const FILE: &str = "access.toml";

const RULES: &str = r#"# The access rules of `rollcall dev`. The nodes reload this file when it changes.
[[roles]]
name = "everyone"
members = ["anyone"]

[[roles.allow]]
may = ["invoke", "read", "watch", "administer", "attach"]
namespaces = ["*"]
groups = ["*"]
actions = ["*"]
devices = ["*"]
"#;

/// Writes the rules to `directory`, unless an earlier run did, after which they may have been edited.
pub(super) fn create(directory: &Path) -> anyhow::Result<()> {
    let path = directory.join(FILE);
    if path.exists() {
        return Ok(());
    }
    fs::write(&path, RULES).with_context(|| format!("cannot write {}", path.display()))
}
