//! Tests that secrets never appear in logs, metrics, printed settings or files that other users can
//! read.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use anyhow::{Context, ensure};
use bytes::Bytes;
use rollcall_agent::{Access, AccessFiles, Enrolment, enrol};
use rollcall_cluster_tests::{
    Api, Cli, ClusterPlan, DeviceBuilder, SPREAD_TIMEOUT, SharedCluster, call,
    cluster::secured_cluster::SHOP, metric, tokens::sha256, wait_until,
};
use rollcall_proto::api::InvokeRequest;

static CLUSTER: SharedCluster = SharedCluster::new(|| {
    let rules = format!(
        r#"
        [[tokens]]
        name = "shop"
        sha256 = "{}"

        [[roles]]
        name = "anything"
        members = ["certificate:harness", "token:shop"]
        allow = [{{ may = ["invoke", "read", "watch", "administer", "attach"], namespaces = ["*"], groups = ["*"], actions = ["*"], devices = ["*"] }}]
        "#,
        sha256(SHOP)
    );
    ClusterPlan::of(1).secured().access(&rules, &[]).flag("log-level", "trace")
});

/// The payload of a call.
const PAYLOAD: &str = "for-the-device-alone";
/// The prefix of every JWT.
const SIGNED: &str = "eyJ";

/// Returns the first line of key material in the file at `path`.
fn key(path: &Path) -> anyhow::Result<String> {
    let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    text.lines().nth(1).map(str::to_owned).context("file should contain key material")
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_stay_out_of_logs_metrics_and_printed_settings() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (node, certificates, scratch) =
        (&cluster.nodes[0], cluster.certificates()?, cluster.scratch().path());
    let token = scratch.join("shop.token");
    fs::write(&token, SHOP)?;

    // Enrol a device, attach it with tokens signed by its key, and call it.
    let invitation = scratch.join("phone.token");
    let file = invitation.display().to_string();
    let made = node.cli(&["enrol", "token", "phone", "--group", "sign", "--out", &file]).await?;
    ensure!(made.code == Some(0), "{made:?}");
    let enrolment = Enrolment {
        folder: scratch.join("phone"),
        token: Some(invitation.clone()),
        namespace: "default".to_owned(),
        device_id: "phone".to_owned(),
    };
    let own = enrol(&cluster.device_urls(), certificates.access(None)?, &enrolment).await?;
    let device = DeviceBuilder::new("phone", "sign").access(own).attach(&cluster.device_urls()).await?;
    let files = AccessFiles { ca: Some(certificates.file("ca.pem")), identity: None, token: Some(token) };
    let caller = Api::at("n1", &node.api_url(), &Access::load(files)?)?;
    let answer = caller.call(InvokeRequest { payload: Bytes::from(PAYLOAD), ..call("sign", "echo") }).await?;
    ensure!(answer.payload == PAYLOAD, "{answer:?}");

    let secrets = [
        SHOP.to_owned(),
        SIGNED.to_owned(),
        PAYLOAD.to_owned(),
        fs::read_to_string(invitation)?.trim().to_owned(),
        key(&certificates.file("n1-key.pem"))?,
        key(&certificates.file("harness-key.pem"))?,
        key(&enrolment.folder.join("device-key.pem"))?,
    ];
    let print = [&["config".to_owned(), "print".to_owned()], &node.arguments()[1..]].concat();
    let printed = Cli::new().await?.run(&print).await?;
    ensure!(printed.code == Some(0) && printed.stdout.contains("n1-key.pem"), "{printed:?}");
    let log = wait_until("the log contains all expected lines", SPREAD_TIMEOUT, async || {
        let log = node.output()?;
        for expected in ["TRACE", "recv DATA", "session started"] {
            ensure!(log.contains(expected), "log does not contain {expected}");
        }
        Ok(log)
    })
    .await?;
    let dropped = metric(node, "rollcall_log_lines_dropped_total").await?;
    ensure!(dropped == 0.0, "{dropped} log lines were dropped and could not be checked for secrets");
    let metrics = node.metrics().await?;
    for (what, text) in [("the log", log), ("a metric", metrics), ("the settings", printed.stdout)] {
        for (number, secret) in secrets.iter().enumerate() {
            let line = text.lines().find(|line| line.contains(secret));
            ensure!(line.is_none(), "secret {number} leaked into {what}: {line:?}");
        }
    }
    device.shutdown().await;
    cluster.finish().await
}

fn mode(path: &Path) -> anyhow::Result<u32> {
    let found = fs::metadata(path).with_context(|| path.display().to_string())?;
    Ok(found.permissions().mode() & 0o777)
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_data_are_private_and_never_dumped() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (node, certificates) = (&cluster.nodes[0], cluster.certificates()?);
    ensure!(mode(&node.data_dir)? == 0o700, "data directory should have mode 0700");
    for path in [
        node.data_dir.join("identity"),
        certificates.file("ca-key.pem"),
        certificates.file("client-ca-key.pem"),
        certificates.file("n1-key.pem"),
        certificates.file("harness-key.pem"),
    ] {
        ensure!(mode(&path)? == 0o600, "{} should have mode 0600", path.display());
    }
    let limits = fs::read_to_string(format!("/proc/{}/limits", node.pid()?))?;
    let core = limits.lines().find_map(|line| line.strip_prefix("Max core file size"));
    let core = core.context("process limits should include the core file size")?.split_whitespace().next();
    ensure!(core == Some("0"), "core file size limit should be 0, got {core:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn data_directory_is_locked_to_one_process() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let ports = ["--api-addr", "--device-addr", "--peer-addr", "--http-addr"];
    let second = node.arguments_with(&ports.map(|port| (port, "127.0.0.1:0")))?;
    let ran = Cli::new().await?.run(&second).await?;
    ensure!(ran.code == Some(1) && ran.stderr.contains("in use by another process"), "{ran:?}");
    node.api()?.cluster().await.context("first process should keep serving")?;
    cluster.finish().await
}
