//! The access rules of the local cluster.
//!
//! They allow everything without credentials, except that devices need a token with `--lan`. Even
//! without that flag the nodes have rules, because enrolment and stored rules are unavailable while
//! access control is disabled. Existing files are reused, since the user may have edited them.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context;

use crate::cli::token;

/// The names of the rules files in the data directory, without and with `--lan`.
pub(super) const FILE: &str = "access.toml";
pub(super) const LAN_FILE: &str = "lan-access.toml";

const RULES: &str = r#"# The access rules of `rollcall dev`. The nodes reload this file when it changes.
[[roles]]
name = "everyone"
members = ["anyone"]

[[roles.allow]]
may = ["invoke", "read", "watch", "administer", "attach", "call"]
namespaces = ["*"]
groups = ["*"]
actions = ["*"]
devices = ["*"]
"#;

const LAN_RULES: &str = r#"# The access rules of `rollcall dev --lan`. The nodes reload this file when it changes.

# Only this machine can reach the API.
[[roles]]
name = "everyone"
members = ["anyone"]
allow = [{ may = ["invoke", "read", "watch", "administer"], namespaces = ["*"], groups = ["*"], actions = ["*"] }]

[[roles]]
name = "devices"
members = ["token:devices"]
allow = [{ may = ["attach"], namespaces = ["*"], groups = ["*"], devices = ["*"] }]
"#;

/// The token with which devices attach when the cluster serves the local network.
pub(super) struct DeviceToken {
    pub(super) file: PathBuf,
    pub(super) secret: String,
}

/// Writes the rules to `directory`.
pub(super) fn create(directory: &Path) -> anyhow::Result<()> {
    let path = directory.join(FILE);
    if path.exists() {
        return Ok(());
    }
    write(&path, RULES)
}

/// Writes the rules for `--lan` and their token to `directory`. If either file is missing, both are
/// replaced.
pub(super) fn create_for_lan(directory: &Path) -> anyhow::Result<DeviceToken> {
    let rules = directory.join(LAN_FILE);
    let file = directory.join("lan.token");
    if !rules.exists() || !file.exists() {
        let secret = token::generate();
        let _ = fs::remove_file(&file);
        write(&rules, &format!("{LAN_RULES}\n{}\n", token::entry("devices", &secret)))?;
        token::write_secret(&file, &secret).map_err(|error| anyhow::anyhow!("{error}"))?;
    }
    let secret = fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(DeviceToken { secret: secret.trim().to_owned(), file })
}

fn write(path: &Path, rules: &str) -> anyhow::Result<()> {
    fs::write(path, rules).with_context(|| format!("cannot write {}", path.display()))
}
