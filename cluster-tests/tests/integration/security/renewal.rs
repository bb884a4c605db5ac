//! Tests that certificates and CAs can be rotated under load, and that invalid files are ignored.

use std::{ffi::OsString, fs, time::Duration};

use anyhow::{Context, ensure};
use futures::future::try_join;
use rollcall_agent::Access;
use rollcall_cluster_tests::{
    AgentProcess, Api, Certificates, Cli, Cluster, ClusterPlan, ForgedCertificate, HEAL_TIMEOUT,
    SPREAD_TIMEOUT, SharedCluster, call, metric, retry_if_stalled, wait_until,
};
use rollcall_proto::{api::InvokeRequest, client::Client};
use rollcall_testkit::load::ClosedLoop;

/// Two tests corrupt certificates in this cluster, each on a different node.
static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(3).secured());

const CA_FILES: [&str; 2] = ["ca.pem", "client-ca.pem"];

/// Starts two callers for each node, one of which makes idempotent calls.
fn keep_calling(cluster: &Cluster, access: &Access) -> anyhow::Result<ClosedLoop> {
    let mut callers = ClosedLoop::default();
    for node in &cluster.nodes {
        let client = Client::builder([node.api_url()]).access(access.clone()).build()?;
        for idempotent in [false, true] {
            let client = client.clone();
            let context = format!("through {}, idempotent: {idempotent}", node.name);
            callers.spawn_fn(Duration::ZERO, move |_| {
                let (client, context) = (client.clone(), context.clone());
                let request = InvokeRequest { idempotent, ..call("phones", "echo") };
                async move { client.invoke(request).await.map(drop).context(context) }
            });
        }
    }
    Ok(callers)
}

/// Waits until every node has reloaded its certificates `time` times. Sends SIGHUP to the first
/// node, while the other nodes reload at their periodic check. If `signal_all` is set, sends
/// SIGHUP to all nodes to avoid that delay.
async fn wait_for_reloads(cluster: &Cluster, time: f64, signal_all: bool) -> anyhow::Result<()> {
    for (number, node) in cluster.nodes.iter().enumerate() {
        if number == 0 || signal_all {
            node.hang_up()?;
        }
    }
    for node in &cluster.nodes {
        for listener in ["services", "peers"] {
            let series =
                format!(r#"rollcall_certificate_reloads_total{{listener="{listener}",result="done"}}"#);
            wait_until("the node has reloaded its certificates", HEAL_TIMEOUT, async || {
                let times = metric(node, &series).await?;
                ensure!(times >= time, "{} has reloaded only {times} times", node.name);
                Ok(())
            })
            .await?;
        }
    }
    Ok(())
}

/// Waits until the callers' connections have been replaced `wanted` times.
async fn wait_for_reconnects(cluster: &Cluster, wanted: f64) -> anyhow::Result<()> {
    const RETIRED: &str = r#"rollcall_connections_retired_total{listener="services",end="closed"}"#;
    let mut before = Vec::new();
    for node in &cluster.nodes {
        before.push(metric(node, RETIRED).await?);
    }
    for (node, before) in cluster.nodes.iter().zip(before) {
        wait_until("the callers have reconnected", HEAL_TIMEOUT, async || {
            let times = metric(node, RETIRED).await? - before;
            ensure!(times >= wanted, "only {times} connections were replaced on {}", node.name);
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Rotates the CA in three steps: all nodes and clients trust both CAs, then switch to certificates
/// from the new CA, then trust only the new CA.
async fn rotate_cas(cluster: &Cluster, new: &Certificates, names: &[&str]) -> anyhow::Result<()> {
    let ours = cluster.certificates()?;
    for name in CA_FILES {
        let both = [fs::read(ours.file(name))?, fs::read(new.file(name))?].concat();
        let beside = cluster.scratch().path().join(name);
        fs::write(&beside, both)?;
        fs::rename(beside, ours.file(name))?;
    }
    wait_for_reloads(cluster, 1.0, true).await.context("failed to trust both CAs")?;
    // Callers trust both CAs once they have reloaded their own files.
    wait_for_reconnects(cluster, 2.0).await?;
    for name in names {
        for file in [format!("{name}-key.pem"), format!("{name}.pem")] {
            fs::rename(new.file(&file), ours.file(&file))?;
        }
    }
    // Wait for three caller connections to be replaced: the current one, one opened before the
    // caller reloads its certificate files, and one opened afterwards.
    try_join(wait_for_reloads(cluster, 2.0, false), wait_for_reconnects(cluster, 3.0))
        .await
        .context("failed to switch to the new certificates")?;
    for name in CA_FILES {
        fs::rename(new.file(name), ours.file(name))?;
    }
    wait_for_reloads(cluster, 3.0, true).await.context("failed to remove the old CAs")?;
    wait_for_reconnects(cluster, 1.0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_and_ca_rotation_under_load_fails_no_calls() -> anyhow::Result<()> {
    retry_if_stalled(renew_under_load).await
}

async fn renew_under_load() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).secured().flag("max-connection-age", "1s").start().await?;
    let ours = cluster.certificates()?;
    ours.forge("phone", &ForgedCertificate::client("phone"))?;
    ours.forge("former", &ForgedCertificate::client("harness"))?;
    let file = |name: &str| ours.file(name).display().to_string();
    let (ca, cert, key) = (file("ca.pem"), file("phone.pem"), file("phone-key.pem"));
    let files = ["--ca", &ca, "--cert", &cert, "--key", &key, "--capacity", "64"];
    let (servers, scratch) = (cluster.device_urls(), cluster.scratch());
    let agent =
        AgentProcess::start_with(scratch, &servers, "phone", "phones", &["echo=echo"], &files).await?;
    for node in &cluster.nodes {
        let api = node.api()?;
        wait_until("the device replies", SPREAD_TIMEOUT, async || api.echo("phones", "phone").await).await?;
    }
    let names = ["n1", "n2", "n3", "harness", "phone"];
    let new = Certificates::make(&scratch.directory("new")?, &names[..3], &names[3..]).await?;

    let load = keep_calling(&cluster, &ours.access(Some("harness"))?)?;
    let replaced = async {
        rotate_cas(&cluster, &new, &names).await?;
        // The CA of the device's certificate is no longer trusted, so the node asks the device to
        // reconnect.
        wait_until("the device has reconnected with its new certificate", HEAL_TIMEOUT, async || {
            let times = agent.process.output().matches(" attached namespace=").count();
            ensure!(times == 2, "device has attached {times} times");
            Ok(())
        })
        .await
    };
    let replaced = replaced.await;
    // Report a failed call first, because its error is more informative than a test timeout.
    let calls = load.stop().await?.into_iter().min().unwrap_or_default();
    replaced?;
    ensure!(calls > 10, "too little load: one caller made only {calls} calls");

    let previous = Api::at("n1", &cluster.nodes[0].api_url(), &ours.access(Some("former"))?)?;
    assert!(previous.cluster().await.is_err(), "certificate from the old CA is still accepted");
    let restarted = &cluster.nodes[2];
    ensure!(restarted.stop().await?.success());
    restarted.start()?;
    cluster.settled(HEAL_TIMEOUT).await.context("restarted node should rejoin with only the new CA")?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_certificate_file_keeps_previous_certificate() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (node, certificates) = (&cluster.nodes[0], cluster.certificates()?);
    let good = fs::read(certificates.file("n1.pem"))?;
    fs::write(certificates.file("n1.pem"), "no certificate")?;
    node.hang_up()?;
    let failed = r#"rollcall_certificate_reloads_total{listener="services",result="failed"}"#;
    wait_until("the failed reload is counted", HEAL_TIMEOUT, async || {
        let times = metric(node, failed).await?;
        ensure!(times >= 1.0, "no reload has failed yet");
        Ok(())
    })
    .await?;
    node.logged("n1.pem does not contain a certificate").await?;
    // Both checks open new connections, which shows that the node still uses its previous
    // certificate.
    node.api()?.cluster().await?;
    cluster.settled(HEAL_TIMEOUT).await?;
    fs::write(certificates.file("n1.pem"), good)?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn prestop_works_with_invalid_certificate_file() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (node, certificates) = (&cluster.nodes[1], cluster.certificates()?);
    let settings = cluster.scratch().path().join("n2.toml");
    let (shown, addresses) = (certificates.file("n2.pem"), node.addresses);
    fs::write(
        &settings,
        format!("http_addr = \"{}:{}\"\ntls_cert = {shown:?}\n", addresses.host, addresses.http),
    )?;
    let (cli, settings) = (Cli::new().await?, settings.display().to_string());
    let health = cli.run(&["health", "--config", &settings]).await?;
    ensure!(health.code == Some(0) && health.stdout.contains("ready"), "{health:?}");

    let good = fs::read(&shown)?;
    let prestop = ["prestop", "--config", &settings].map(OsString::from);
    fs::write(&shown, b"no certificate")?;
    let mut leaving = cli.start("broken", &prestop, cluster.scratch())?;
    let status = leaving.wait(HEAL_TIMEOUT).await?;
    ensure!(
        status.success() && !leaving.output().contains("cannot connect to the node"),
        "{status}: {}",
        leaving.output()
    );
    node.logged("this node can now be stopped safely").await?;
    fs::write(&shown, &good)?;
    ensure!(node.stop().await?.success());
    let gone = cli.run(&["prestop", "--config", &settings]).await?;
    ensure!(gone.code == Some(0) && gone.stdout.contains("cannot connect to the node"), "{gone:?}");
    node.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.finish().await
}
