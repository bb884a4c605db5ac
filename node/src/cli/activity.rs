//! `rollcall nodes activity`: shows each node's call rate and latency over the last minute.

use std::time::Duration;

use rollcall_proto::api::{
    GetActivityRequest, GetActivityResponse, NodeActivity, cluster_service_client::ClusterServiceClient,
};
use serde_json::{Value, json};

use super::{
    CliError, client,
    output::{self, Format, Output},
};

/// The period that the table summarises.
const WINDOW: Duration = Duration::from_secs(60);

/// Fetches and prints the activity of all nodes.
pub(super) async fn show(nodes: &client::Nodes, output: Output) -> Result<(), CliError> {
    let mut client = ClusterServiceClient::new(nodes.connect().await?);
    let activity = client.get_activity(GetActivityRequest { intervals: 0 }).await?.into_inner();
    match output.output {
        Format::Json => output::print_json(&as_json(&activity))?,
        Format::Text => {
            let header = ["node", "calls/s", "failures/s", "p99 ms", "devices", ""];
            let interval = seconds(&activity);
            output::print(&output::table(header, activity.nodes.iter().map(|node| row(node, interval))))?;
        }
    }
    Ok(())
}

fn seconds(activity: &GetActivityResponse) -> f64 {
    let interval = activity.interval.and_then(|interval| Duration::try_from(interval).ok());
    interval.unwrap_or(WINDOW).as_secs_f64().max(1.0)
}

fn as_json(activity: &GetActivityResponse) -> Value {
    let node = |node: &NodeActivity| {
        json!({
            "node": node.node,
            "problem": node.problem,
            "calls": node.calls,
            "failures": node.failures,
            "p99_us": node.p99_us,
            "devices": node.devices,
        })
    };
    json!({
        "interval_s": seconds(activity),
        "clock": activity.clock.map(|at| at.to_string()),
        "nodes": activity.nodes.iter().map(node).collect::<Vec<_>>(),
        "cluster_id": activity.cluster_id,
    })
}

/// Summarises a node's most recent intervals. The highest p99 among the intervals approximates the
/// p99 of the whole period.
fn row(node: &NodeActivity, interval: f64) -> [String; 6] {
    let count = ((WINDOW.as_secs_f64() / interval) as usize).max(1);
    let newest = |values: &[u32]| values[values.len().saturating_sub(count)..].to_vec();
    let calls = newest(&node.calls);
    let rate = |values: &[u32]| {
        let sum: u64 = newest(values).into_iter().map(u64::from).sum();
        let lasted = interval * calls.len() as f64;
        if calls.is_empty() { String::new() } else { format!("{:.1}", sum as f64 / lasted) }
    };
    let p99 = newest(&node.p99_us).into_iter().max().filter(|p99| *p99 > 0);
    [
        node.node.clone(),
        rate(&node.calls),
        rate(&node.failures),
        p99.map(|p99| format!("{:.1}", f64::from(p99) / 1_000.0)).unwrap_or_default(),
        node.devices.last().map(ToString::to_string).unwrap_or_default(),
        node.problem.clone(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_summarizes_last_minute() {
        let mut node = NodeActivity {
            node: "n1".into(),
            calls: vec![1_000; 20],
            failures: vec![0; 20],
            p99_us: vec![900_000; 20],
            devices: (1..=20).collect(),
            ..NodeActivity::default()
        };
        for at in 8..20 {
            (node.calls[at], node.failures[at], node.p99_us[at]) = (10, 5, 1_500);
        }
        assert_eq!(row(&node, 5.0), ["n1", "2.0", "1.0", "1.5", "20", ""]);
        let silent = NodeActivity { problem: "n2 does not answer".into(), ..NodeActivity::default() };
        assert_eq!(row(&silent, 5.0), ["", "", "", "", "", "n2 does not answer"]);
    }
}
