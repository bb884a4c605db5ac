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
    limits::{MISSING_GROUPS, MISSING_SCAN_DELAY, PROCESS_SHOWN, READINESS_INTERVAL},
    telemetry::{ClusterGauges, RegistryFigures, metric_names, show_process, show_process_start},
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

/// The number of missing devices by namespace and group.
type Missing = BTreeMap<(CompactString, CompactString), u32>;

/// Updates the gauges of missing devices until the task is aborted.
pub(super) async fn keep_gauges_of_missing_devices(view: RegistryView) {
    let mut missing = Missing::new();
    loop {
        let records = u32::try_from(view.counts().devices).unwrap_or(u32::MAX);
        sleep(PROCESS_SHOWN.max(MISSING_SCAN_DELAY * records)).await;
        let view = view.clone();
        // The task fails only while the runtime shuts down.
        missing = spawn_blocking(move || recount(&view, missing)).await.unwrap_or_default();
        for ((namespace, group), devices) in &missing {
            let labels = [("device_namespace", namespace.to_string()), ("group", group.to_string())];
            metrics::gauge!(metric_names::DEVICES_MISSING, &labels).set(*devices);
        }
    }
}

/// A group stays in `missing` when its devices return, so that its gauge drops to zero.
fn recount(view: &RegistryView, mut missing: Missing) -> Missing {
    missing.values_mut().for_each(|devices| *devices = 0);
    view.visit_missing(|device| {
        for group in &device.profile.groups {
            let mut key = (device.key.namespace.clone(), group.clone());
            if missing.len() >= MISSING_GROUPS && !missing.contains_key(&key) {
                key = ("_other".into(), "_other".into());
            }
            *missing.entry(key).or_default() += 1;
        }
    });
    missing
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
