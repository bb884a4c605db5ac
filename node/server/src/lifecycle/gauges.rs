//! Background tasks that periodically sample the node's state into gauges.

use std::path::PathBuf;

use rollcall_registry::{Registrar, Registry};
use tokio::time::{MissedTickBehavior, interval};

use crate::{
    health::tolerance::failure_tolerance,
    limits::{PROCESS_SHOWN, READINESS_INTERVAL},
    telemetry::{ClusterGauges, RegistryFigures, show_process, show_process_start},
};

/// Updates the cluster gauges until the task is aborted.
pub(super) async fn keep_gauges_of_cluster(cluster: Registry) {
    let mut gauges = ClusterGauges::default();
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
