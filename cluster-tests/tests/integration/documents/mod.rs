//! Runs the commands in the documents against real clusters, and checks that they succeed. The
//! addresses and directories in a command are replaced with those of the test.

mod attacks;
mod blocks;
mod callers;
mod calling_services;
mod directives;
mod links;
mod local_network;
mod one_server;
mod operating;
mod play;
mod repository;
mod software_updates;
mod streams;
mod tutorial;

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use blocks::{Block, Marker, blocks};
use play::{Meaning, run};
use rollcall_agent::{Agent, AgentHandle, Call, Reply};
use rollcall_cluster_tests::{Cluster, DeviceBuilder, SPREAD_TIMEOUT, Scratch, TestDevice};
use tokio::process::Command;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const README: &str = "README.md";
/// Documentation directories, relative to the repository root.
const CALLING: &str = "docs/calling";
const DEVICES: &str = "docs/devices";
const REFERENCE: &str = "docs/reference";

/// The `<!-- run: … -->` markers of blocks that need a running cluster with [`devices`].
const WITH_A_CLUSTER: [&str; 4] = ["sh", "python", "grpcurl", "node"];
/// The markers of blocks that need a node with TLS and access rules, and files with credentials.
const BY_TLS: [&str; 3] = ["sh by TLS", "python by TLS", "grpcurl by TLS"];

/// Returns the code blocks of a document, or of all documents in a directory.
fn read(document: &str) -> anyhow::Result<Vec<Block>> {
    let path = PathBuf::from(format!("{ROOT}/{document}"));
    let mut pages = if path.is_dir() { documents(&path)? } else { vec![path] };
    pages.sort();
    let mut found = Vec::new();
    for page in pages {
        let text = fs::read_to_string(&page).with_context(|| page.display().to_string())?;
        found.extend(blocks(&page.strip_prefix(ROOT)?.display().to_string(), &text)?);
    }
    Ok(found)
}

/// Returns the blocks of `document` that have one of the markers in `ways`, each with its marker.
fn to_run(document: &str, ways: &[&str]) -> anyhow::Result<Vec<(Block, String)>> {
    let found: Vec<_> = read(document)?
        .into_iter()
        .filter_map(|block| match block.marker.clone() {
            Marker::Run(how) if ways.contains(&how.as_str()) => Some((block, how)),
            _ => None,
        })
        .collect();
    ensure!(!found.is_empty(), "{document} has no block marked with any of {ways:?}");
    Ok(found)
}

#[test]
fn go_and_python_examples_share_service_config() -> anyhow::Result<()> {
    let config = |example: &str, begin: &str, end: &str| {
        let text = fs::read_to_string(format!("{ROOT}/proto/examples/{example}"))?;
        let found = text.split_once(begin).and_then(|(_, rest)| Some(rest.split_once(end)?.0));
        let found = found.with_context(|| format!("{example} has no service config"))?;
        Ok::<serde_json::Value, anyhow::Error>(serde_json::from_str(found)?)
    };
    let (go, python) =
        (config("calling.go", "serviceConfig = `", "`")?, config("calling.py", "\nONCE = \"\"\"", "\"\"\"")?);
    ensure!(go == python, "service configs differ: Go has {go}, Python has {python}");
    Ok(())
}

/// Maps the ports in the documents (7400 to 7403, 7410 to 7413 and 7420 to 7423) to those of
/// `cluster`.
fn addresses_of(cluster: &Cluster) -> Meaning {
    let mut meaning = Meaning::new();
    for (number, node) in (0..).zip(&cluster.nodes) {
        let addresses = node.addresses;
        let ports = [addresses.api, addresses.device, addresses.peer, addresses.http];
        for (offset, port) in (0..).zip(ports) {
            let documented: u16 = 7400 + 10 * number + offset;
            meaning.insert(format!("127.0.0.1:{documented}"), format!("{}:{port}", addresses.host));
        }
    }
    meaning.insert("http://127.0.0.1:7400".into(), cluster.nodes[0].api_url());
    for node in &cluster.nodes {
        meaning.insert(format!("http://{}:7400", node.name), node.api_url());
    }
    meaning
        .insert("dns:///rollcall.example.com:7400".into(), cluster.nodes[0].api_url().replace("http://", ""));
    meaning
}

/// Attaches the devices that the documents use in their examples.
async fn devices(cluster: &Cluster) -> anyhow::Result<Vec<TestDevice>> {
    let mut devices = Vec::new();
    for (number, node) in (1..).zip(&cluster.nodes) {
        let builder = DeviceBuilder::new(&format!("phone-{number}"), "sign").label("site", "hz1").capacity(8);
        devices.push(builder.attach(&[node.device_url()]).await?);
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    Ok(devices)
}

/// Attaches devices with the same profile as those of `rollcall dev`.
async fn demo_devices(cluster: &Cluster) -> anyhow::Result<Vec<AgentHandle>> {
    let mut agents = Vec::new();
    for (number, node) in (1..).zip(&cluster.nodes) {
        let agent = Agent::builder(vec![node.device_url()])
            .device(format!("demo-{number}"))
            .group("demo")
            .label("kind", "demo")
            .capacity(8)
            .action("echo", |call: Call| async move { Ok(Reply::from(call.payload)) })
            .action("slow", |call: Call| async move {
                let seconds = String::from_utf8_lossy(&call.payload).trim().parse().unwrap_or(5);
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                Ok(Reply::from(format!("{} took {seconds} s", call.device_id)))
            })
            .start();
        tokio::time::timeout(SPREAD_TIMEOUT, agent.attached()).await??;
        agents.push(agent);
    }
    Ok(agents)
}

async fn play(documents: &[&str]) -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let held = (demo_devices(&cluster).await?, devices(&cluster).await?);
    let mut meaning = addresses_of(&cluster);
    // The agent is already built.
    meaning.insert("cargo build -p rollcall-agent".into(), "true".into());
    let scratch = Scratch::new("documents")?;
    for document in documents {
        for (number, (block, how)) in to_run(document, &WITH_A_CLUSTER)?.into_iter().enumerate() {
            let directory = scratch.directory(&format!("{}-{number}", document.replace('/', "-")))?;
            run(&block, &how, &meaning, &directory).await?;
        }
    }
    drop(held);
    cluster.finish().await?;
    scratch.discard()
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_caller_commands_succeed() -> anyhow::Result<()> {
    play(&[CALLING]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_device_commands_succeed() -> anyhow::Result<()> {
    play(&[README, DEVICES, REFERENCE]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_commands_with_credentials_succeed() -> anyhow::Result<()> {
    let (cluster, device) = callers::secured_demo().await?;
    let certificates = cluster.certificates()?;
    let addresses = cluster.nodes[0].addresses;
    let meaning = [(7400, addresses.api), (7401, addresses.device)]
        .map(|(port, real)| (format!("rollcall.example.com:{port}"), format!("{}:{real}", addresses.host)));
    let meaning = Meaning::from(meaning);
    let blocks = [to_run(CALLING, &BY_TLS)?, to_run(DEVICES, &BY_TLS)?].concat();
    for (block, how) in blocks {
        run(&block, &how, &meaning, certificates.directory()).await?;
    }
    drop(device);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_caller_example_works() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let held = demo_devices(&cluster).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let nodes = cluster.nodes.iter().map(|node| node.api_url());
    let ran = Command::new(env!("CARGO_BIN_EXE_calling")).args(nodes).kill_on_drop(true).output().await?;
    let printed = String::from_utf8_lossy(&ran.stdout);
    ensure!(ran.status.success() && printed.contains("3 answered"), "{ran:?}");
    drop(held);
    cluster.finish().await
}

/// Returns the paths of all Markdown files below `directory`.
fn documents(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() && !["target", "node_modules"].contains(&name.as_str()) && !name.starts_with('.') {
            found.extend(documents(&path)?);
        } else if name.ends_with(".md") {
            found.push(path);
        }
    }
    Ok(found)
}

#[test]
fn every_shell_block_is_run_or_explicitly_skipped() -> anyhow::Result<()> {
    let for_clients = [&WITH_A_CLUSTER[..], &BY_TLS].concat();
    let for_callers = [&for_clients[..], &callers::MARKERS, &[streams::MARKER]].concat();
    let played: [(&str, &[&str]); 10] = [
        (README, &["node"]),
        (tutorial::PAGE, &[tutorial::MARKER]),
        (local_network::PAGE, &[local_network::MARKER]),
        (software_updates::PAGE, &[software_updates::MARKER]),
        (calling_services::PAGE, &[calling_services::MARKER]),
        (one_server::PAGE, &one_server::MARKERS),
        ("docs/reference/setup.md", &[operating::ON_THREE_MACHINES]),
        (CALLING, &for_callers),
        (DEVICES, &for_clients),
        (REFERENCE, &["sh"]),
    ];
    for path in documents(Path::new(ROOT))? {
        let document = path.strip_prefix(ROOT)?.display().to_string();
        let ways = played
            .iter()
            .chain(operating::RUNNERS)
            .find(|(name, _)| document.starts_with(name))
            .map_or(&[][..], |(_, ways)| *ways);
        for block in read(&document)?.into_iter().filter(|block| block.language == "sh") {
            match &block.marker {
                Marker::Left(_) => {}
                Marker::Run(how) => {
                    ensure!(ways.contains(&how.as_str()), "{}: no test handles the marker {how}", block.place)
                }
                Marker::Missing => {
                    bail!(
                        "{}: the block must be preceded by <!-- run: HOW --> or <!-- not run: WHY -->",
                        block.place
                    )
                }
            }
        }
    }
    Ok(())
}
