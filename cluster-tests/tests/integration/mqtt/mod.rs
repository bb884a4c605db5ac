//! Tests of the MQTT listener (`mqtt_addr`).

mod admission;
mod calls;
mod connections;
mod mixed_groups;
mod stock_clients;
mod unsubscribed;

use anyhow::ensure;
use rollcall_cluster_tests::{ClusterPlan, Node, SPREAD_TIMEOUT, SharedCluster, call, wait_until};
use rollcall_proto::api::InvokeRequest;

static CLUSTER: SharedCluster = SharedCluster::new(|| plan(2));

fn plan(nodes: u16) -> ClusterPlan {
    ClusterPlan::of(nodes).flag("mqtt-addr", "127.0.0.1:0")
}

/// Builds a call that waits for a device of `group` to connect.
fn request(group: &str, action: &str, payload: impl Into<bytes::Bytes>) -> InvokeRequest {
    InvokeRequest {
        payload: payload.into(),
        connect_wait: SPREAD_TIMEOUT.try_into().ok(),
        ..call(group, action)
    }
}

/// Waits until the output of `rollcall devices status` contains `text`.
async fn status_shows(node: &Node, device_id: &str, text: &str) -> anyhow::Result<()> {
    wait_until(&format!("the status of {device_id} shows {text:?}"), SPREAD_TIMEOUT, async || {
        let status = node.cli(&["devices", "status", device_id]).await?;
        ensure!(status.stdout.contains(text), "{status:?}");
        Ok(())
    })
    .await
}
