//! `GetActivity`: recent call and device statistics of each node.

use rollcall_proto::{
    api::{GetActivityResponse, NodeActivity},
    peer::{DescribeActivityRequest, DescribeActivityResponse},
};
use rollcall_registry::{Registry, clock::wall_clock};
use rollcall_router::{Router, limits::ACTIVITY_INTERVAL};

use crate::api::grpc::{consistency::cluster_id, peer::other_nodes::OtherNodes};

/// Collects the last `intervals` intervals of activity from all nodes (0 means all that are
/// retained).
pub(crate) async fn gather(
    cluster: &Registry,
    router: &Router<Registry>,
    others: &OtherNodes,
    intervals: u32,
) -> GetActivityResponse {
    let question = DescribeActivityRequest { intervals };
    let answers =
        others.ask(&question, |mut node, asked| async move { node.describe_activity(asked).await }).await;
    let own = describe(cluster, router, intervals);
    let series = answers.iter().flat_map(|it| &it.answer).chain([&own]).map(|it| &it.cluster_devices);
    let devices = series.max_by_key(|series| series.len()).cloned().unwrap_or_default();
    let mut nodes = Vec::from_iter(own.activity);
    nodes.extend(answers.into_iter().map(|answer| {
        let node = answer.node.to_string();
        match answer.answer {
            Ok(known) => NodeActivity { node, ..known.activity.unwrap_or_default() },
            Err(problem) => NodeActivity { node, problem, ..NodeActivity::default() },
        }
    }));
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    GetActivityResponse {
        interval: ACTIVITY_INTERVAL.try_into().ok(),
        clock: Some(wall_clock().into()),
        nodes,
        devices,
        cluster_id: cluster_id(cluster),
    }
}

/// Returns this node's activity.
pub(crate) fn describe(
    cluster: &Registry,
    router: &Router<Registry>,
    intervals: u32,
) -> DescribeActivityResponse {
    let wanted = if intervals == 0 { usize::MAX } else { intervals as usize };
    let known = router.activity(wanted);
    let activity = NodeActivity {
        node: cluster.status().name,
        problem: String::new(),
        calls: known.iter().map(|interval| interval.calls).collect(),
        failures: known.iter().map(|interval| interval.failures).collect(),
        p99_us: known.iter().map(|interval| interval.p99_us).collect(),
        devices: known.iter().map(|interval| interval.devices).collect(),
    };
    let cluster_devices = known.iter().map(|interval| interval.cluster_devices).collect();
    DescribeActivityResponse { activity: Some(activity), cluster_devices }
}
