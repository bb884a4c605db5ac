//! Measures the time from storing new access rules until every node enforces them.

use std::{fs, time::Duration};

use anyhow::Context;
use futures::future::try_join_all;
use rollcall_agent::{Access, AccessFiles};
use rollcall_cluster_tests::{
    Api, Cluster, call,
    cluster::secured_cluster::{SHOP, rules},
};
use rollcall_proto::api::SetAccessRulesRequest;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use super::RULES_LATENCY;
use crate::{limits::END_TIMEOUT, report::Report};

/// Interval at which each node is polled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(2);

/// Runs one round, which revokes a permission and then restores it.
pub(super) async fn measure(cluster: &Cluster, report: &mut Report) -> anyhow::Result<()> {
    let token = cluster.scratch().path().join("shop.token");
    fs::write(&token, SHOP)?;
    let ca = Some(cluster.certificates()?.file("ca.pem"));
    let access = Access::load(AccessFiles { ca, identity: None, token: Some(token) })?;
    let apis = cluster.nodes.iter().map(|node| Api::at(&node.name, &node.api_url(), &access));
    let apis: Vec<_> = apis.collect::<anyhow::Result<_>>()?;
    // Open the connections before measuring.
    try_join_all(apis.iter().map(|api| wait_permission(api, true))).await?;
    for (owner, allowed) in [("kiosk", false), ("shop", true)] {
        let request = SetAccessRulesRequest { text: rules(owner), ..Default::default() };
        cluster.nodes[0].api()?.cluster.set_access_rules(request).await?;
        let stored = Instant::now();
        try_join_all(apis.iter().map(|api| wait_permission(api, allowed))).await?;
        report.add(RULES_LATENCY, stored.elapsed().as_secs_f64() * 1e3);
    }
    Ok(())
}

/// Waits until the node allows (`allowed` is `true`) or denies calls with the token.
async fn wait_permission(api: &Api, allowed: bool) -> anyhow::Result<()> {
    let polling = async {
        // The group has no devices, so an authorized call fails too, but with a different code.
        let is_denied = async || {
            api.call(call("sign", "echo")).await.is_err_and(|status| status.code() == Code::PermissionDenied)
        };
        while is_denied().await == allowed {
            sleep(SAMPLE_INTERVAL).await;
        }
    };
    timeout(END_TIMEOUT, polling).await.with_context(|| format!("{} still enforces the old rules", api.node))
}
