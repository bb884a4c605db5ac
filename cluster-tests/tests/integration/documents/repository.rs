//! Checks that the documents agree with `Cargo.toml` on the repository's address and the version.

use std::{fs, path::Path};

use anyhow::{Context, ensure};

use super::{ROOT, documents};

#[test]
fn documents_use_the_repository_address_and_version() -> anyhow::Result<()> {
    let manifest = fs::read_to_string(format!("{ROOT}/Cargo.toml"))?;
    let address = manifest.lines().find_map(|line| line.strip_prefix("repository = "));
    let address = address.context("Cargo.toml has no repository")?.trim_matches('"');
    let module = fs::read_to_string(format!("{ROOT}/agent/go/go.mod"))?;
    ensure!(module.starts_with(&address.replace("https://", "module ")), "the Go module is not at {address}");

    let version = env!("CARGO_PKG_VERSION");
    let is_current =
        |file: &str| file.starts_with(&format!("v{version}/")) && file.matches(version).count() == 2;
    let mut wrong = Vec::new();
    let mut found = 0;
    for path in documents(Path::new(ROOT))? {
        let text = fs::read_to_string(&path)?;
        for (at, _) in text.match_indices("https://") {
            let url = text[at..]
                .split(|c: char| c.is_whitespace() || "'\")>`".contains(c))
                .next()
                .unwrap_or_default();
            let is_source =
                ["git+", "--git ", "git = \"", "git clone "].iter().any(|it| text[..at].ends_with(it));
            if is_source || url.contains("/releases") && url.contains("rollcall") {
                found += 1;
                let download = url.split_once("/releases/download/");
                if !url.starts_with(address) || download.is_some_and(|(_, file)| !is_current(file)) {
                    wrong.push(format!("{}: {url}", path.display()));
                }
            }
        }
    }
    ensure!(found > 0 && wrong.is_empty(), "expected {address} and version {version}: {wrong:#?}");
    Ok(())
}
