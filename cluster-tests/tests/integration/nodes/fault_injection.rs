//! Checks that failpoints and the simulation are compiled into test binaries only, and never into
//! shipped binaries.

use std::{path::Path, process::Command};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{binaries_with_faults, contains, shipped_node};
use rollcall_registry::faults::{FILE_VARIABLE, Failpoint};

const MANIFEST: &str = include_str!("../../../../Cargo.toml");
const DOCKERFILE: &str = include_str!("../../../../Dockerfile");
/// The Cargo arguments that select the shipped packages.
const SHIPPED: [&str; 4] = ["--package", "rollcall-node", "--package", "rollcall-agent"];

/// Returns strings that occur only in a binary with failpoints: the environment variable, the
/// thread name and some failpoint names.
fn marks() -> [&'static str; 5] {
    [
        FILE_VARIABLE,
        "rollcall-faults",
        Failpoint::EpochUnchecked.word(),
        Failpoint::SyncsSkipped.word(),
        Failpoint::LeaseUnwatched.word(),
    ]
}

#[tokio::test]
#[ignore = "builds the release binary"]
async fn shipped_binary_contains_no_failpoints() -> anyhow::Result<()> {
    let (shipped, with_faults) = (shipped_node()?, &binaries_with_faults().await?.rollcall);
    for mark in marks() {
        ensure!(!contains(&shipped, mark)?, "shipped binary contains {mark:?}");
        ensure!(contains(with_faults, mark)?, "fault injection binary should contain {mark:?}");
    }
    Ok(())
}

/// Returns the features that Cargo enables in workspace packages when it builds `packages`.
fn features(packages: &[&str]) -> anyhow::Result<Vec<String>> {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .context("manifest directory should be inside the workspace")?;
    let tree = ["tree", "--locked", "--edges", "normal", "--prefix", "none", "--format", "{f}"];
    let output = Command::new(env!("CARGO"))
        .args(tree)
        .args(packages)
        .current_dir(workspace)
        // Workspace-wide feature unification would give the wrong result.
        .env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION")
        .output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let listed = String::from_utf8_lossy(&output.stdout);
    Ok(listed.split([',', '\n', ' ']).map(str::to_owned).collect())
}

/// Failpoints are compiled in by debug assertions or by the `fault-injection` feature, so the
/// shipped build must have neither.
#[test]
fn shipped_build_disables_failpoints_and_simulation() -> anyhow::Result<()> {
    ensure!(DOCKERFILE.contains(&SHIPPED.join(" ")), "Dockerfile should build exactly the shipped packages");
    ensure!(DOCKERFILE.contains("--profile dist"), "Dockerfile should use the `dist` profile");
    let (shipped, all) = (features(&SHIPPED)?, features(&["--workspace"])?);
    for feature in ["simulation", "fault-injection"] {
        ensure!(!shipped.iter().any(|one| one == feature), "shipped build enables the feature {feature}");
        ensure!(
            all.iter().any(|one| one == feature),
            "workspace build should enable the feature {feature}, or this check is vacuous"
        );
    }
    ensure!(!MANIFEST.contains("debug-assertions"), "no Cargo profile should override `debug-assertions`");
    Ok(())
}
