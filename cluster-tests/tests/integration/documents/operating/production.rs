//! Runs the production guide from top to bottom in one shell, followed by the rolling upgrade.
//!
//! The nodes, the agent, OpenSSL and curl are real. Each machine is a loopback address and a
//! directory, and the scripts in `stand-ins/` replace `ssh`, `systemctl`, the CA and so on. There
//! is no systemd: the unit's commands are executed directly, and `systemd-analyze` checks its
//! syntax.

use std::{fs, os::unix::fs::symlink, path::Path};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{Addresses, ClusterPlan, Scratch, binaries, not_run, tool};
use tokio::process::Command;

use crate::documents::{
    ROOT,
    blocks::Block,
    play::{Meaning, run},
    to_run,
};

pub(crate) const ON_THREE_MACHINES: &str = "on three machines";
/// Like `ON_THREE_MACHINES`, but the CA signs the CSRs after the block has run.
pub(super) const THEN_THE_CA_SIGNS: &str = "on three machines, then the CA signs";

const PAGES: [&str; 3] =
    ["docs/operating/production.md", "docs/reference/setup.md", "docs/operating/upgrades.md"];
const MACHINES: [(&str, &str); 3] =
    [("n1.example.com", "127.0.0.11"), ("n2.example.com", "127.0.0.12"), ("n3.example.com", "127.0.0.13")];

/// A script that runs after the pages' commands, and checks that the cluster behaves as documented.
const CHECKS: &str = r#"
status() { curl -s -o /dev/null -w '%{http_code}' --cacert ca.pem -X POST "$@"; }
groups=https://$N1:7400/v1/groups
set -x
rollcall-agent --server https://$N3:7401 --ca ca.pem --token-file kiosk-2.token \
  --device-id kiosk-2 --group kiosks --action echo=echo &
call() { rollcall invoke kiosks "$@" --connect-wait 30s --token-file shop.token; }
test "$(call system --device kiosk-1)" = Linux
test "$(call echo hello --device kiosk-2)" = hello
test "$(status $groups/kiosks/actions/system)" = 401
test "$(status $groups/others/actions/system -H "authorization: Bearer $(cat shop.token)")" = 403
rollcall cluster status --output json | grep '"voters": 3'
"#;

#[tokio::test(flavor = "multi_thread")]
async fn production_guide_builds_secured_upgradable_cluster() -> anyhow::Result<()> {
    if !has_openssl_3().await || tool("curl").is_none() {
        not_run("the production guide needs OpenSSL 3 and curl");
        return Ok(());
    }
    // This cluster is never started and only reserves ports. All three machines use the first
    // node's ports, each on a different address.
    let reserved = ClusterPlan::of(1).prepare().await?;
    let ports = reserved.nodes[0].addresses;
    let scratch = Scratch::new("production")?;
    let (home, machines) = (scratch.directory("workstation")?, scratch.directory("machines")?);
    symlink(format!("{ROOT}/node"), home.join("node"))?;
    for (_, address) in MACHINES {
        create_machine(&machines.join(address), address, ports)?;
    }

    run(&session(&home, &machines)?, ON_THREE_MACHINES, &substitutions(ports), &home).await?;

    for (name, address) in MACHINES {
        let commands = fs::read_to_string(machines.join(address).join("systemctl.log"))?;
        ensure!(commands == "enable\nrestart\n", "unexpected systemctl commands on {name}: {commands:?}");
    }
    reserved.finish().await?;
    scratch.discard()
}

#[tokio::test]
async fn unit_file_passes_systemd_analyze() -> anyhow::Result<()> {
    let Some(analyze) = tool("systemd-analyze") else {
        not_run("systemd-analyze is not installed");
        return Ok(());
    };
    // `verify` requires the unit's executables to exist.
    let unit = fs::read_to_string(format!("{ROOT}/node/deploy/rollcall.service"))?
        .replace("/usr/local/bin/rollcall", &binaries().await?.rollcall.display().to_string());
    let scratch = Scratch::new("unit")?;
    let path = scratch.path().join("rollcall.service");
    fs::write(&path, unit)?;
    let output = Command::new(analyze).arg("verify").arg(&path).output().await?;
    // Check the output too, because unknown keys and invalid values are only warnings that do not
    // affect the exit code.
    let report = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && !report.contains("rollcall.service"), "{report}");
    scratch.discard()
}

async fn has_openssl_3() -> bool {
    let Some(openssl) = tool("openssl") else { return false };
    let output = Command::new(openssl).arg("version").output().await;
    output.is_ok_and(|output| output.stdout.starts_with(b"OpenSSL 3"))
}

/// Creates a machine's directories, and the environment that confines a node to that machine.
fn create_machine(root: &Path, address: &str, ports: Addresses) -> anyhow::Result<()> {
    for directory in ["etc/systemd/system", "usr/local/bin", "var/lib"] {
        fs::create_dir_all(root.join(directory))?;
    }
    let Addresses { api, device, peer, http, .. } = ports;
    let environment = format!(
        "ROLLCALL_DATA_DIR=var/lib/rollcall
         ROLLCALL_API_ADDR={address}:{api}
         ROLLCALL_DEVICE_ADDR={address}:{device}
         ROLLCALL_PEER_ADDR={address}:{peer}
         ROLLCALL_HTTP_ADDR={address}:{http}"
    );
    Ok(fs::write(root.join("environment"), environment)?)
}

/// Joins the blocks of the pages into one script.
fn session(home: &Path, machines: &Path) -> anyhow::Result<Block> {
    let mut blocks = Vec::new();
    for page in PAGES {
        blocks.extend(to_run(page, &[ON_THREE_MACHINES, THEN_THE_CA_SIGNS])?);
    }
    let stand_ins = format!("{ROOT}/cluster-tests/tests/integration/documents/operating/stand-ins");
    let mut text = format!(
        "export PATH='{stand_ins}':$PATH HOME='{}' MACHINES='{}' no_proxy='*'\n",
        home.display(),
        machines.display()
    );
    for (block, how) in &blocks {
        text += &block.text;
        if how == THEN_THE_CA_SIGNS {
            text += "external-ca\n";
        }
    }
    text += CHECKS;
    let (first, _) = blocks.first().context("documents contain no runnable blocks")?;
    Ok(Block { text, ..first.clone() })
}

/// Returns all substitutions that the test applies to the pages.
fn substitutions(ports: Addresses) -> Meaning {
    let Addresses { api, device, peer, http, .. } = ports;
    let ports = [(7400, api), (7401, device), (7402, peer), (7403, http)]
        .map(|(documented, actual)| (format!(":{documented}"), format!(":{actual}")));
    let others = [
        ("DNS:$host", "IP:$host"),
        ("${host%%.*}", "n${host#127.0.0.1}"),
        // Commands on a machine run in its directory.
        ("/etc/", "./etc/"),
        ("/usr/local/", "./usr/local/"),
        // The `useradd` stand-in creates no group.
        ("-g rollcall", "-g $(id -g)"),
    ];
    let words = MACHINES.into_iter().chain(others).map(|(from, to)| (from.to_owned(), to.to_owned()));
    words.chain(ports).collect()
}
