//! `ExamineNode`: checks this node's disk, open files, DNS resolution, clock, configuration and
//! connections to its peers.

use std::{collections::BTreeSet, time::Duration};

use rollcall_proto::api::{ExamineNodeResponse, NameFound, PeerConnection};
use rollcall_registry::{Impairment, Registrar, Registry, clock::wall_clock, view::NodeView};
use rollcall_router::Router;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tracing::subscriber::{NoSubscriber, with_default};

use crate::{
    access::AccessControl,
    api::error::{Refusal, status::kind},
    config::{self, AccessSource, Settings},
    health::{NextStart, Readiness, examine, stored_mistakes, without_effect},
    limits::{EXAMINE_DISK_TIMEOUT, EXAMINE_PEERS_WAIT},
    telemetry::CallStats,
};

/// Interval at which the connections to peers are polled while one is missing.
const PEERS_POLL: Duration = Duration::from_millis(50);

/// Runs the checks and returns their results.
///
/// # Errors
/// Fails with `DATA_DIR` if the data directory is not writable.
pub(super) async fn examine(
    cluster: &Registry,
    router: &Router<Registry>,
    calls: &CallStats,
    access: &AccessControl,
    settings: &Settings,
    readiness: Readiness,
) -> Result<ExamineNodeResponse, Refusal> {
    let disk = timeout(EXAMINE_DISK_TIMEOUT, examine::disk(settings.data_dir.clone()));
    let (disk, peers) = tokio::join!(disk, peers(cluster, router));
    let data_lost = cluster.status().impairment == Some(Impairment::DataLost);
    let (disk, disk_error) = match disk {
        Ok(Ok(disk)) => (Some(disk), String::new()),
        Ok(Err(error)) if data_lost => (None, error.to_string()),
        Ok(Err(error)) => {
            let message = format!("data directory {} is not writable: {error}", settings.data_dir.display());
            return Err(Refusal::new(kind::DATA_DIR, message));
        }
        Err(_) => (None, format!("an fsync did not complete within {} s", EXAMINE_DISK_TIMEOUT.as_secs())),
    };
    let files = examine::open_files();
    let names = examine::names(names(cluster, settings)).await;
    let mut next_start = next_start(settings.clone()).await;
    if let (AccessSource::File(path), Some(stored)) =
        (&settings.security.access, cluster.view().access_rules())
    {
        next_start.warnings.extend(without_effect(path, &stored.text));
    }
    next_start.warnings.extend(calls.access_log_warning());
    let status = cluster.status();
    // Every node has the same stored rules, so only one reports their mistakes.
    if status.leader == Some(cluster.node()) {
        let view = cluster.view().clone();
        next_start.warnings.extend(spawn_blocking(move || stored_mistakes(&view)).await.unwrap_or_default());
    }
    Ok(ExamineNodeResponse {
        node: status.name,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        clock: Some(wall_clock().into()),
        ready: readiness.is_ready(),
        readiness: readiness.to_string(),
        lease_remaining: cluster.lease_remaining().try_into().ok(),
        applied_index: status.applied.0,
        last_log_index: status.last_log.0,
        fsync: disk.and_then(|disk| disk.fsync.try_into().ok()),
        disk_free_bytes: disk.map_or(0, |disk| disk.free_bytes),
        disk_bytes: disk.map_or(0, |disk| disk.bytes),
        open_files: files.open,
        open_files_limit: files.limit.unwrap_or_default(),
        names: names.into_iter().map(name).collect(),
        sessions: router.device_count() as u64,
        calls_in_flight: router.calls_in_flight() as u64,
        common_settings: vec![
            format!("voters={}", settings.voters),
            format!("max_payload={}", settings.calls.max_payload_bytes),
        ],
        start_problems: next_start.problems,
        start_warnings: next_start.warnings,
        peers,
        write_pending: status.writing_for.try_into().ok(),
        disk_error,
        data_lost,
        session_repairs: router.session_audit().repairs,
        failing_issuers: access.failing_issuers(),
        nodes_with_other_rules: Vec::new(),
    })
}

/// Returns the state of the connections to the other members that have registered.
async fn peers(cluster: &Registry, router: &Router<Registry>) -> Vec<PeerConnection> {
    let mut nodes = cluster.view().nodes();
    nodes.retain(|node| node.id != cluster.node() && node.incarnation.0 != 0);
    let connection = |node: &NodeView| {
        let round_trip = cluster.round_trip(node.id);
        PeerConnection {
            node: node.name.to_string(),
            reachable: round_trip.is_some(),
            round_trip: round_trip.and_then(|time| time.try_into().ok()),
            link_up: router.link(node.id).is_some_and(|link| link.up),
            large_packets_lost: cluster.loses_large_packets(node.id),
        }
    };
    let is_missing = |connection: PeerConnection| !connection.reachable || !connection.link_up;
    let connected = async {
        while nodes.iter().any(|node| node.up && is_missing(connection(node))) {
            sleep(PEERS_POLL).await;
        }
    };
    // A connection that is still missing after the wait is reported as such.
    let _ = timeout(EXAMINE_PEERS_WAIT, connected).await;
    nodes.iter().map(|node| connection(node)).collect()
}

/// Returns the problems that this node would have if it restarted now.
async fn next_start(running: Settings) -> NextStart {
    let inspect = move || {
        let settings = match config::reload() {
            Some(Ok(settings)) => settings,
            Some(Err(problems)) => {
                let problems = problems.iter().map(ToString::to_string).collect();
                return NextStart { problems, ..NextStart::default() };
            }
            None => running,
        };
        // Suppress startup warnings, which would be misleading in the log of a running node.
        with_default(NoSubscriber::default(), || NextStart::inspect(&settings, wall_clock()))
    };
    // The check reads files, so it can block. If it panics, no problems are reported.
    spawn_blocking(inspect).await.unwrap_or_default()
}

/// Returns the addresses to resolve: the join list and the addresses that nodes advertise.
fn names(cluster: &Registry, settings: &Settings) -> BTreeSet<String> {
    let joined = settings.join.iter().map(ToString::to_string);
    let nodes = cluster.view().nodes();
    let advertised = nodes.iter().flat_map(|node| [&node.addresses.peer, &node.addresses.api]);
    joined.chain(advertised.filter(|name| !name.is_empty()).cloned()).collect()
}

fn name(found: examine::NameFound) -> NameFound {
    NameFound { name: found.name, error: found.error.unwrap_or_default(), took: found.took.try_into().ok() }
}
