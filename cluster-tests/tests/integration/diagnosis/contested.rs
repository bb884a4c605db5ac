//! Tests the report of devices that different agent processes keep taking over.

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{Cluster, DeviceBuilder, SPREAD_TIMEOUT, TestDevice};
use serde_json::json;

/// Attaches a device, and lets `takeovers` further agents take it over, on alternating nodes.
async fn taken_over(cluster: &Cluster, device_id: &str, takeovers: usize) -> anyhow::Result<TestDevice> {
    let builder = DeviceBuilder::new(device_id, "boards");
    let mut current = builder.clone().attach(&[cluster.nodes[0].device_url()]).await?;
    for node in cluster.nodes.iter().cycle().skip(1).take(takeovers) {
        cluster.caught_up(SPREAD_TIMEOUT).await?;
        let next = builder.clone().attach(&[node.device_url()]).await?;
        std::mem::replace(&mut current, next).shutdown().await;
    }
    Ok(current)
}

#[tokio::test(flavor = "multi_thread")]
async fn contested_device_is_reported_once_and_a_restarted_one_is_not() -> anyhow::Result<()> {
    let cluster = Cluster::start(2).await?;
    let _restarted = taken_over(&cluster, "restarted", 1).await?;
    // Clones can both be disconnected for a moment.
    taken_over(&cluster, "cloned", 3).await?.shutdown().await;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in &cluster.nodes {
        let (_, response) = node.post_json("DiagnosisService/ListProblems", &json!({})).await?;
        let problems = response["problems"].as_array().with_context(|| format!("no problems: {response}"))?;
        let found: Vec<_> =
            problems.iter().map(|it| json!([it["kind"], it["count"], it["devices"]])).collect();
        let expected = json!(["PROBLEM_KIND_DEVICES_CONTESTED", "1", [{"name": "cloned", "count": "1"}]]);
        assert_eq!(found, [expected], "{response}");

        let doctor = node.cli(&["doctor"]).await?;
        let lines: Vec<_> = doctor.stdout.lines().filter(|line| line.contains("taken over")).collect();
        ensure!(matches!(lines[..], [line] if line.contains("cloned")), "{doctor:?}");
        ensure!(!doctor.stdout.contains("restarted"), "{doctor:?}");
    }
    cluster.finish().await
}
