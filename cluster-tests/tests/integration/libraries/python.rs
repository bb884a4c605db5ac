//! Runs the tests of the Python package in `agent/python` against real clusters, including the
//! Python examples in `docs/calling` and `docs/devices`.
//!
//! The tests report NOT RUN without a Python that has `websockets` and `pytest`. See
//! [`python_for_package`].

use std::{path::Path, process::Stdio, time::Duration};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, HEAL_TIMEOUT, SPREAD_TIMEOUT, binaries, not_run, python_for_package, require,
};
use tokio::{process::Command, time::timeout};

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../agent/python");

#[tokio::test(flavor = "multi_thread")]
async fn python_devices_and_callers_work_against_cluster() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    run(&cluster, "test_cluster.py", "pytest", &[]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn python_package_authenticates_with_tokens_and_certificates() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).secured().access(&super::rules(), &[]).start().await?;
    let certificates = cluster.certificates()?.directory().display().to_string();
    run(&cluster, "test_credentials.py", "pytest", &[("ROLLCALL_CERTIFICATES", &certificates)]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn python_devices_enrol() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).secured().access(&super::rules(), &[]).start().await?;
    let certificates = cluster.certificates()?.directory().display().to_string();
    let cli = binaries().await?.rollcall.display().to_string();
    let more = [("ROLLCALL_CERTIFICATES", certificates.as_str()), ("ROLLCALL_CLI", &cli)];
    run(&cluster, "test_own_keys.py", "pytest, cryptography", &more).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn device_events_are_forwarded_to_nats() -> anyhow::Result<()> {
    let Some(server) = require("nats-server") else { return Ok(()) };
    let cluster = Cluster::start(2).await?;
    run(&cluster, "test_nats.py", "pytest, nats", &[("ROLLCALL_NATS_SERVER", &server.display().to_string())])
        .await?;
    cluster.finish().await
}

/// Runs one of the package's test files against `cluster`, with a Python that has `modules`.
async fn run(cluster: &Cluster, tests: &str, modules: &str, more: &[(&str, &str)]) -> anyhow::Result<()> {
    run_in(Path::new(PACKAGE), cluster, tests, modules, more).await
}

/// Like [`run`], for the copy of the package in the directory `package`.
pub(crate) async fn run_in(
    package: &Path,
    cluster: &Cluster,
    tests: &str,
    modules: &str,
    more: &[(&str, &str)],
) -> anyhow::Result<()> {
    let Some(python) = python_for_package(modules).await else {
        not_run(format!("{tests} requires Python with websockets 15, {modules}"));
        return Ok(());
    };
    let api: Vec<_> = cluster.nodes.iter().map(|node| node.api_url()).collect();
    let devices: Vec<_> = cluster.device_urls().iter().map(|url| url.replacen("http", "ws", 1)).collect();
    let mut pytest = Command::new(python);
    pytest
        .args(["-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"])
        .arg(format!("tests/cluster/{tests}"))
        .current_dir(package)
        .envs([("ROLLCALL_API", api.join(" ")), ("ROLLCALL_DEVICES", devices.join(" "))])
        .envs(more.iter().copied())
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let ended = timeout(10 * HEAL_TIMEOUT + Duration::from_secs(60), pytest.output()).await;
    let output = ended.context("Python tests timed out")??;
    let report = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{report}\n{}", String::from_utf8_lossy(&output.stderr));
    ensure!(report.contains(" passed") && !report.contains("skipped"), "{report}");
    Ok(())
}
