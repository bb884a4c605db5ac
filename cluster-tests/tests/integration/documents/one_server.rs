//! Runs the one-server guide unchanged, on the machines that `one_server/machines` simulates.

use std::{fs, path::Path, time::Duration};

use anyhow::ensure;
use rollcall_cluster_tests::{ClusterSlot, Process, Scratch, binaries, not_run, require};

use super::{ROOT, to_run};

pub(crate) const PAGE: &str = "docs/operating/one-server.md";
pub(crate) const MARKERS: [&str; 3] = ["on one server", "with certbot", "with Caddy"];

const TIMEOUT: Duration = Duration::from_secs(240);
/// The exit code of `machines` on a system that cannot simulate them.
const UNSUPPORTED: i32 = 77;

#[test]
fn first_device_takes_at_most_five_commands() -> anyhow::Result<()> {
    let text = &to_run(PAGE, &MARKERS)?[0].0.text;
    let commands = text.split(['\n', '|', ';', '&']).filter(|command| !command.trim().is_empty());
    ensure!(commands.count() <= 5, "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn secured_server_grows_to_three_nodes() -> anyhow::Result<()> {
    run("private-ca").await
}

#[tokio::test(flavor = "multi_thread")]
async fn public_certificates_are_served_and_renewed() -> anyhow::Result<()> {
    run("public-ca").await
}

#[tokio::test(flavor = "multi_thread")]
async fn fleet_survives_the_loss_of_its_first_server() -> anyhow::Result<()> {
    run("restore").await
}

/// Runs a script of `one_server/` on the workstation, with the guide's blocks in `block-1` and so on.
async fn run(script: &str) -> anyhow::Result<()> {
    if ["ip", "nsenter", "setpriv", "adduser", "dpkg", "openssl"].into_iter().any(|it| require(it).is_none())
    {
        return Ok(());
    }
    let _slot = ClusterSlot::acquire().await?;
    let scratch = Scratch::new("one-server")?;
    for (number, (block, _)) in (1..).zip(to_run(PAGE, &MARKERS)?) {
        fs::write(scratch.path().join(format!("block-{number}")), block.text)?;
    }
    let built = binaries().await?;
    let machines = Path::new(ROOT).join("cluster-tests/tests/integration/documents/one_server/machines");
    let arguments = [Path::new(script), scratch.path(), built.rollcall.as_path(), built.agent.as_path()];
    let mut process = Process::spawn(script, &machines, &arguments, &scratch.path().join("output"))?;
    let status = process.wait(TIMEOUT).await?;
    if status.code() == Some(UNSUPPORTED) {
        not_run("the one-server guide needs root, namespaces, overlayfs, and no installed Rollcall");
    } else {
        ensure!(status.success(), "{script} failed:\n{}", process.output());
    }
    scratch.discard()
}
