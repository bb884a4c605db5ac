//! Runs the tests of the JavaScript package in `agent/js` against real clusters, including the
//! examples in `docs/calling/javascript.md` and `docs/devices/javascript.md`.
//!
//! The tests report NOT RUN without Node.js 20 or later.

use std::{path::Path, process::Stdio, time::Duration};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, HEAL_TIMEOUT, SPREAD_TIMEOUT, binaries, not_run, npm_packages, path_with,
    require_node_js, tool,
};
use tokio::{process::Command, time::timeout};

use super::rules;

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../agent/js");

#[tokio::test(flavor = "multi_thread")]
async fn javascript_devices_and_callers_work_against_cluster() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    run(&cluster, "cluster.test.js", &[]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn javascript_package_authenticates_with_tokens() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).secured().access(&rules(), &[]).start().await?;
    let authority = cluster.certificates()?.file("ca.pem").display().to_string();
    let more = [("NODE_EXTRA_CA_CERTS", authority.as_str()), ("ROLLCALL_SECURED", "1")];
    run(&cluster, "credentials.test.js", &more).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn javascript_devices_enrol_in_node_js() -> anyhow::Result<()> {
    enrol("node", &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn javascript_devices_enrol_in_chromium() -> anyhow::Result<()> {
    let (Some(chromium), Some(packages)) = (tool("chromium"), npm_packages("@mdn/browser-compat-data"))
    else {
        not_run("requires Chromium and the npm package @mdn/browser-compat-data");
        return Ok(());
    };
    let path = path_with(&Path::new(env!("CARGO_TARGET_TMPDIR")).join("chromium"), &[chromium])?;
    let _browser = crate::sole_browser::reserve().await;
    enrol("browser", &[("PATH", &path.to_string_lossy()), ("NODE_PATH", &packages.to_string_lossy())]).await
}

/// Runs the enrolment tests for `runtime`, which create and revoke tokens with the CLI.
async fn enrol(runtime: &str, variables: &[(&str, &str)]) -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).secured().access(&rules(), &[]).start().await?;
    let certificates = cluster.certificates()?.directory().display().to_string();
    let ca = format!("{certificates}/ca.pem");
    let cli = binaries().await?.rollcall.display().to_string();
    let more = [
        ("NODE_EXTRA_CA_CERTS", ca.as_str()),
        ("ROLLCALL_CERTIFICATES", &certificates),
        ("ROLLCALL_CLI", &cli),
        ("ROLLCALL_RUNTIME", runtime),
    ];
    run(&cluster, "cluster_enrolment.test.js", &[&more, variables].concat()).await?;
    cluster.finish().await
}

/// Runs one of the package's test files against `cluster`.
async fn run(cluster: &Cluster, tests: &str, more: &[(&str, &str)]) -> anyhow::Result<()> {
    run_in(Path::new(PACKAGE), cluster, tests, more).await
}

/// Like [`run`], for the copy of the package in the directory `package`.
pub(crate) async fn run_in(
    package: &Path,
    cluster: &Cluster,
    tests: &str,
    more: &[(&str, &str)],
) -> anyhow::Result<()> {
    let Some(node) = require_node_js() else { return Ok(()) };
    let api: Vec<_> = cluster.nodes.iter().map(|node| node.api_url()).collect();
    let devices: Vec<_> = cluster.device_urls().iter().map(|url| url.replacen("http", "ws", 1)).collect();
    let mut node = Command::new(node);
    node.args(["--test", "--test-reporter=tap"])
        .arg(format!("tests/{tests}"))
        .current_dir(package)
        .envs([("ROLLCALL_API", api.join(",")), ("ROLLCALL_DEVICES", devices.join(","))])
        .envs(more.iter().copied())
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let ended = timeout(10 * HEAL_TIMEOUT + Duration::from_secs(60), node.output()).await;
    let output = ended.context("JavaScript tests timed out")??;
    let report = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{report}\n{}", String::from_utf8_lossy(&output.stderr));
    ensure!(report.contains("\n# skipped 0\n") && !report.contains("\n# pass 0\n"), "{report}");
    Ok(())
}
