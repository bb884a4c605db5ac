//! Tests `rollcall bench`, with which users generate load on their own cluster.

use std::net::TcpListener;

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Cli, ClusterPlan, DeviceBuilder, Node, SPREAD_TIMEOUT, STOP_TIMEOUT, Scratch, SharedCluster,
    cluster::secured_cluster::{SHOP, SecuredCluster},
    retry_if_stalled, wait_until,
};
use rustix::process::Signal;
use serde_json::Value;

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(2));

/// Returns the sum of the field `key` over all entries of `table`.
fn sum(table: &Value, key: &str) -> u64 {
    let entries = table.as_object().into_iter().flat_map(|entries| entries.values());
    entries.filter_map(|entry| entry[key].as_u64()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn bench_holds_rate_and_counts_every_call() -> anyhow::Result<()> {
    retry_if_stalled(keep_a_rate).await
}

async fn keep_a_rate() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("loaded-1", "loaded").capacity(1_000);
    let device = device.attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for transport in ["unary", "stream", "http"] {
        let before = device.started();
        let bench = ["bench", "loaded", "echo", "hello", "--rate", "100", "--duration", "2s"];
        let bench = [&bench[..], &["--transport", transport, "--output", "json"]].concat();
        let report = cluster.nodes[0].cli(&bench).await?.json()?;
        let summary = &report["summary"];
        ensure!(summary["calls"] == 200 && summary["answered"] == 200, "{transport}: {report}");
        ensure!(device.started() - before == 200, "device received {} calls", device.started() - before);
        let moments = &report["calls"]["moments"]["parts"];
        ensure!(sum(moments, "answered") == 200, "{transport}: {report}");
        for figure in ["p99_ms", "p99_in_cluster_ms", "p99_at_device_ms"] {
            ensure!(summary[figure].as_f64().is_some_and(|millis| millis > 0.0), "{transport}: {report}");
        }
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn unmet_expectation_has_distinct_exit_code() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let bench = ["bench", "nobody-is-here", "echo", "--rate", "50", "--duration", "1s"];
    let node = &cluster.nodes[1];
    let unmet = node.cli(&[&bench[..], &["--expect", "rate>1,failed<1%,failed>49"]].concat()).await?;
    ensure!(unmet.code == Some(5) && unmet.stdout.contains("NO_DEVICE"), "{unmet:?}");
    ensure!(unmet.stdout.matches("MISSED").count() == 2, "{unmet:?}");
    let met = node.cli(&[&bench[..], &["--expect", "rate<1,failed>49"]].concat()).await?;
    ensure!(met.code == Some(0), "{met:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn simulated_devices_reply_and_reconnect() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let scratch = Scratch::new("load")?;
    let page = scratch.path().join("report.html").display().to_string();
    let servers = ["--device-addr", &cluster.device_urls().join(",")];
    // This rate requires `--yes` on any cluster other than a local development cluster.
    let bench = ["bench", "simulated", "show", "--rate", "1100", "--duration", "2s", "--output", "json"];
    let devices =
        ["--devices", "40", "--capacity", "1000", "--service-time", "1ms..5ms", "--reply-size", "100B"];
    let report = cluster.nodes[0].cli(&[&bench[..], &devices, &servers, &["--html", &page]].concat()).await?;
    let json = report.json()?;
    let (summary, simulated) = (&json["summary"], &json["devices"]);
    // Require only half of the calls to succeed, because a loaded machine may send some too late.
    // No call may reach a node before the devices are in that node's registry.
    ensure!(summary["calls"] == 2_200 && summary["answered"].as_u64() > Some(1_100), "{summary}");
    ensure!(!json["calls"]["failures"].to_string().contains("NO_DEVICE"), "{json}");
    ensure!(
        simulated["devices"] == 40 && simulated["calls"].as_u64() >= summary["answered"].as_u64(),
        "{json}"
    );
    ensure!(report.stderr.contains(": a local development cluster"), "{}", report.stderr);
    ensure!(std::fs::read_to_string(&page)?.contains("<svg"), "HTML report should contain charts");

    let alone = ["bench", "sleepy", "show", "--rate", "0", "--duration", "2s", "--output", "json"];
    let phones = ["--devices", "4", "--device-connections", "4", "--online", "300ms", "--offline", "100ms"];
    let report = cluster.nodes[0].cli(&[&alone[..], &phones, &servers].concat()).await?.json()?;
    ensure!(
        report["devices"]["departures"].as_u64() >= Some(4),
        "too few simulated devices disconnected: {report}"
    );

    // Devices that briefly lose their network still reply to their in-flight calls.
    let bench = ["bench", "mobile", "show", "--rate", "50", "--duration", "3s", "--output", "json"];
    let phones = ["--devices", "4", "--device-connections", "4", "--service-time", "100ms"];
    let losses = ["--online", "500ms..1500ms", "--offline", "100ms", "--network-loss-percent", "100"];
    let report = cluster.nodes[0].cli(&[&bench[..], &phones, &losses, &servers].concat()).await?.json()?;
    let (simulated, summary) = (&report["devices"], &report["summary"]);
    ensure!(
        simulated["network_losses"].as_u64() >= Some(4),
        "too few network losses were simulated: {report}"
    );
    ensure!(simulated["network_losses"] == simulated["departures"], "{report}");
    ensure!(!report["calls"]["failures"].to_string().contains("\"UNKNOWN\""), "calls were lost: {report}");
    ensure!(summary["answered"].as_u64() > Some(50), "{report}");
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn joined_generators_start_together_and_share_one_report() -> anyhow::Result<()> {
    retry_if_stalled(measure_together).await
}

async fn measure_together() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("joined-1", "joined").capacity(1_000);
    let device = device.attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let servers = cluster.device_urls().join(",");
    let measure = async |node: &Node, rate: &str| {
        let bench = ["bench", "joined", "echo", "--rate", rate, "--duration", "2s", "--output", "json"];
        node.cli(&[&bench[..], &["--join", "2", "--device-addr", &servers]].concat()).await?.json()
    };
    let (one, other) = tokio::try_join!(measure(&cluster.nodes[0], "40"), measure(&cluster.nodes[1], "60"))?;
    ensure!(one["callers"] == 2 && one["load"].as_array().map(Vec::len) == Some(2), "{one}");
    ensure!(one["seconds"] == 2.0 && one["summary"]["answered"] == 200, "{one}");
    ensure!(device.started() == 200, "device received {} calls", device.started());
    ensure!(one["calls"] == other["calls"], "reports differ: {one}\n{other}");

    let silent = ["bench", "joined", "echo", "--join", "2", "--rate", "0", "--devices", "1"];
    let refused = cluster.nodes[0].cli(&silent).await?;
    ensure!(refused.code == Some(2) && refused.stderr.contains("omit it with --rate 0"), "{refused:?}");

    // A generator waits for the others to join until it is interrupted.
    let scratch = Scratch::new("alone")?;
    let alone = ["bench", "joined", "echo", "--join", "2", "--device-addr", &servers];
    let mut alone = cluster.nodes[0].start_cli("alone", &alone, &scratch).await?;
    wait_until("the generator is waiting for the other one to join", SPREAD_TIMEOUT, async || {
        ensure!(alone.output().contains("1 of 2 machines have joined"), "{}", alone.output());
        Ok(())
    })
    .await?;
    alone.signal(Signal::INT)?;
    ensure!(alone.wait(STOP_TIMEOUT).await?.code() == Some(130), "{}", alone.output());
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn bench_replays_recorded_calls() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("recorded-1", "recorded").capacity(100);
    let device = device.attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let (node, scratch) = (&cluster.nodes[1], Scratch::new("replay")?);
    let policy = scratch.path().join("sample.toml").display().to_string();
    let rule = "{ name = \"record\", sample = { answered = true, payloads = true } }";
    std::fs::write(&policy, format!("[[policies]]\ngroup = \"recorded\"\nrules = [{rule}]\n"))?;
    let applied = node.cli(&["groups", "policy", "apply", &policy]).await?;
    ensure!(applied.code == Some(0), "{applied:?}");
    let record = wait_until("a call is recorded", SPREAD_TIMEOUT, async || {
        let called = node.cli(&["invoke", "recorded", "echo", "hello"]).await?;
        ensure!(called.code == Some(0), "{called:?}");
        let kept = node.cli(&["calls", "tail", "recorded"]).await?;
        ensure!(kept.stdout.lines().count() >= 3, "{kept:?}");
        Ok(kept.stdout)
    })
    .await?;
    let (file, calls) = (scratch.path().join("calls.json").display().to_string(), record.lines().count());
    std::fs::write(&file, &record)?;
    let before = device.started();
    let replay = ["bench", "--replay", &file, "--speed", "2", "--output", "json"];
    let report = node.cli(&replay).await?.json()?;
    ensure!(report["summary"]["answered"] == calls, "{report}");
    ensure!(device.started() - before == calls, "device received {} calls", device.started() - before);
    ensure!(report["calls"]["sent_bytes"] == 5 * calls, "payloads are missing: {report}");
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_bench_prints_report() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("endless-1", "endless").capacity(100);
    let device = device.attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let scratch = Scratch::new("interrupted")?;
    let bench = ["bench", "endless", "echo", "--rate", "50", "--duration", "1h"];
    let mut bench = cluster.nodes[0].start_cli("bench", &bench, &scratch).await?;
    device.starts(20).await?;
    bench.signal(Signal::INT)?;
    let status = bench.wait(STOP_TIMEOUT).await?;
    let printed = bench.output();
    ensure!(status.code() == Some(130) && printed.contains(" answered, 0 failed"), "{status}:\n{printed}");
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn risky_load_on_non_development_cluster_requires_confirmation() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let node = secured.cluster.nodes.first().context("cluster should have a node")?;
    let refused = node.cli(&["bench", "sign", "echo", "--rate", "1001"]).await?;
    ensure!(refused.code == Some(2) && refused.stderr.contains("add --yes"), "{refused:?}");
    ensure!(
        refused.stderr.contains("not a local development cluster") && refused.stdout.is_empty(),
        "{refused:?}"
    );
    let together = node.cli(&["bench", "sign", "echo", "--rate", "600", "--join", "2"]).await?;
    ensure!(together.code == Some(2) && together.stderr.contains("more than 1000 calls"), "{together:?}");
    // A real device whose ID has the same prefix as those of the simulated devices.
    let phone = secured.device_builder("phone-2", "sign", "phone-2")?.attach(&secured.devices()).await?;
    let simulated = ["--rate", "1", "--devices", "1", "--device-prefix", "phone-"];
    let refused = node.cli(&[&["bench", "sign", "echo"][..], &simulated].concat()).await?;
    ensure!(refused.code == Some(2) && refused.stderr.contains("1 devices are connected"), "{refused:?}");
    phone.shutdown().await;
    // This token may call `sign2`, but may not list devices.
    let token = secured.cluster.scratch().path().join("shop.token").display().to_string();
    std::fs::write(&token, SHOP)?;
    let ca = secured.cluster.certificates()?.file("ca.pem").display().to_string();
    let (url, many) = (node.api_url(), ["--devices", "1001", "--rate", "1"]);
    let as_shop = ["bench", "sign2", "echo", "--addr", &url, "--ca", &ca, "--token-file", &token];
    let unknown = Cli::new().await?.run(&[&as_shop[..], &many].concat()).await?;
    ensure!(
        unknown.code == Some(2) && unknown.stderr.contains("cannot check for other connected devices"),
        "{unknown:?}"
    );
    // A missing file is reported without connecting to the cluster.
    let nobody = TcpListener::bind("127.0.0.1:0")?;
    nobody.set_nonblocking(true)?;
    let url = format!("http://{}", nobody.local_addr()?);
    let unread = Cli::new().await?.run(&["bench", "--file", "/absent.toml", "--addr", &url]).await?;
    ensure!(unread.code == Some(2) && unread.stderr.contains("/absent.toml"), "{unread:?}");
    ensure!(nobody.accept().is_err(), "bench connected before reporting the missing file");
    secured.cluster.finish().await
}
