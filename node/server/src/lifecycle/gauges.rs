//! Background tasks that periodically sample the node's state into gauges.

use std::{collections::BTreeMap, path::PathBuf};

use compact_str::CompactString;
use rollcall_registry::{Registrar, Registry, RegistryView};
use tokio::{
    task::spawn_blocking,
    time::{MissedTickBehavior, interval, sleep},
};

use crate::{
    health::tolerance::failure_tolerance,
    limits::{MISSING_SCAN_DELAY, PROCESS_SHOWN, READINESS_INTERVAL},
    telemetry::{
        ClusterGauges, FleetGauges, RegistryFigures, metric_names, show_process, show_process_start,
    },
};

/// Updates the cluster gauges until the task is aborted.
pub(super) async fn keep_gauges_of_cluster(cluster: Registry) {
    let mut gauges = ClusterGauges::default();
    let mut peers = Vec::new();
    let mut ticks = interval(READINESS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let status = cluster.status();
        let counts = cluster.view().counts();
        let figures = RegistryFigures {
            failure_tolerance: failure_tolerance(&status, cluster.view()),
            lease_remaining: cluster.lease_remaining(),
            devices: counts.devices,
            sessions: counts.sessions,
            commands: cluster.view().device_command_counts(),
        };
        gauges.show(&status, figures);
        peers = show_round_trips(&cluster, peers);
    }
}

/// Sets the round-trip time to each peer, and to NaN for those of the `previous` peers that have been
/// removed. Returns the names of the current peers.
fn show_round_trips(cluster: &Registry, previous: Vec<CompactString>) -> Vec<CompactString> {
    let mut peers = cluster.view().nodes();
    peers.retain(|node| node.id != cluster.node() && cluster.node().0 != 0);
    let mut round_trips: BTreeMap<_, _> = previous.into_iter().map(|name| (name, None)).collect();
    round_trips.extend(peers.iter().map(|node| (node.name.clone(), cluster.round_trip(node.id))));
    for (name, round_trip) in round_trips {
        let seconds = round_trip.map_or(f64::NAN, |time| time.as_secs_f64());
        metrics::gauge!(metric_names::PEER_ROUND_TRIP, "peer" => name.to_string()).set(seconds);
    }
    peers.iter().map(|node| node.name.clone()).collect()
}

/// Updates the gauges of the fleet until the task is aborted.
pub(super) async fn keep_gauges_of_fleet(view: RegistryView) {
    let mut gauges = FleetGauges::default();
    loop {
        let records = u32::try_from(view.counts().devices).unwrap_or(u32::MAX);
        sleep(PROCESS_SHOWN.max(MISSING_SCAN_DELAY * records)).await;
        let view = view.clone();
        let updated = spawn_blocking(move || {
            gauges.update(&view);
            gauges
        });
        // The task fails only while the runtime shuts down.
        gauges = updated.await.unwrap_or_default();
    }
}

/// Updates the process and disk gauges until the task is aborted.
pub(super) async fn keep_gauges_of_process(data_dir: PathBuf) {
    show_process_start();
    let mut ticks = interval(PROCESS_SHOWN);
    loop {
        ticks.tick().await;
        show_process(&data_dir);
    }
}
