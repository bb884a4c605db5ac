//! The background work for group policies: reports this node's usage of `limit` rules to the other
//! nodes, and cancels calls that a new `deny` rule matches.

use std::{collections::HashMap, sync::Arc};

use rollcall_proto::peer::{ReportUsageRequest, usage_service_client::UsageServiceClient};
use rollcall_registry::{Registrar, Registry, model::ids::NodeId, view::NodeView};
use rollcall_transport::Connector;
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval, timeout},
};
use tonic::transport::Endpoint;

use crate::{
    calls::policy::Policies,
    limits::{USAGE_EXPIRES, USAGE_INTERVAL},
    security::request_to_peer,
};

/// The maximum number of reports queued per node. This is enough to tolerate one slow response, and
/// older reports would be useless.
const REPORTS_QUEUED: usize = 8;

/// Runs the upkeep every `USAGE_INTERVAL` until the task is aborted.
pub(super) async fn keep_up(policies: Policies, cluster: Registry, connector: Connector) {
    let mut ticks = interval(USAGE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut peers = Peers { cluster: cluster.clone(), connector, reports: HashMap::new() };
    let mut last = ReportUsageRequest::default();
    loop {
        ticks.tick().await;
        policies.end_denied();
        policies.forget_silent();
        let mut nodes = cluster.view().nodes();
        nodes.retain(|node| node.up);
        policies.set_nodes(u32::try_from(nodes.len()).unwrap_or(u32::MAX).max(1));
        let report = ReportUsageRequest {
            node_id: cluster.node().0,
            usages: policies.report(),
            incarnation: cluster.incarnation().0,
            number: last.number + 1,
        };
        // Send one empty report after the last call ends and after a restart, so that the other
        // nodes release this node's calls in flight.
        let is_still_empty = report.usages.is_empty() && last.usages.is_empty();
        if !is_still_empty || report.incarnation != last.incarnation {
            nodes.retain(|node| node.id != cluster.node());
            peers.send_report(&nodes, &report);
        }
        last = report;
    }
}

/// The channels to the tasks that send reports, by node ID and peer address.
struct Peers {
    cluster: Registry,
    connector: Connector,
    reports: HashMap<(NodeId, String), mpsc::Sender<ReportUsageRequest>>,
}

impl Peers {
    fn send_report(&mut self, nodes: &[Arc<NodeView>], report: &ReportUsageRequest) {
        let name = |node: &NodeView| (node.id, node.addresses.peer.clone());
        self.reports.retain(|known, _| nodes.iter().any(|node| name(node) == *known));
        for node in nodes {
            let (cluster, connector) = (&self.cluster, &self.connector);
            let reports = self.reports.entry(name(node)).or_insert_with(|| {
                let (reports, receiver) = mpsc::channel(REPORTS_QUEUED);
                tokio::spawn(send(cluster.clone(), connector.clone(), Arc::clone(node), receiver));
                reports
            });
            // If the queue is full, drop the report. The receiving node then does not count the
            // calls in that report against its limits.
            let _ = reports.try_send(report.clone());
        }
    }
}

/// Sends reports to one node until the channel closes. Failed reports are not retried.
async fn send(
    cluster: Registry,
    connector: Connector,
    node: Arc<NodeView>,
    mut reports: mpsc::Receiver<ReportUsageRequest>,
) {
    let Ok(endpoint) = Endpoint::from_shared(connector.url(&node.addresses.peer)) else { return };
    let mut client = UsageServiceClient::new(endpoint.connect_with_connector_lazy(connector));
    while let Some(report) = reports.recv().await {
        let _ = timeout(USAGE_EXPIRES, client.report_usage(request_to_peer(&cluster, node.id, report))).await;
    }
}
