//! Checks that the cluster recovers after all faults have ended.

use std::time::Duration;

use rollcall_cluster_tests::invariants::Violation;

use crate::{
    cluster::Cluster,
    limits::{CONNECTED, HEALING_TIMEOUT, MACHINES, SETTLED, STEPS_PER_CHECK},
};

/// Interval between repeated probes.
const PROBE: Duration = Duration::from_secs(1);

/// The state of the probes that check for recovery by opening sessions and calling devices.
#[derive(Default)]
struct Probes {
    /// For each machine, the client number and start time of the last attempt to open a session.
    opens: [Option<(u64, Duration)>; MACHINES],
    called_at: Option<Duration>,
}

/// Runs the cluster until it has recovered. Returns a violation if it does not recover within
/// [`HEALING_TIMEOUT`].
pub(crate) fn check(cluster: &mut Cluster) -> Vec<Violation> {
    let until = cluster.now + HEALING_TIMEOUT;
    let mut healthy_since = None;
    let mut probes = Probes::default();
    loop {
        (0..STEPS_PER_CHECK).for_each(|_| cluster.step());
        let problem = registries(cluster, &mut probes).or_else(|| devices(cluster, &mut probes));
        let Some(why) = problem else {
            if *healthy_since.get_or_insert(cluster.now) + SETTLED <= cluster.now {
                return Vec::new();
            }
            continue;
        };
        healthy_since = None;
        if cluster.now >= until {
            return vec![Violation::of(
                "whole_again_after_healing",
                format!("after {HEALING_TIMEOUT:?}: {why}"),
            )];
        }
    }
}

/// Returns the first reason why the registries have not recovered, if any.
fn registries(cluster: &mut Cluster, probes: &mut Probes) -> Option<String> {
    let statuses: Vec<_> = (0..MACHINES).filter_map(|machine| cluster.status(machine)).collect();
    if statuses.len() < MACHINES {
        return Some("a machine is down or paused".to_owned());
    }
    let mut closed = None;
    for (machine, status) in statuses.iter().enumerate() {
        if !status.lease_held || status.leader.is_none() {
            return Some(format!("machine {machine} has no lease or no leader: {status:?}"));
        }
        let now = cluster.now;
        let probe = probes.opens[machine].unwrap_or((u64::MAX, Duration::ZERO));
        if !cluster.clients.answered(machine, probe.0) {
            if probe.1 + PROBE <= now {
                probes.opens[machine] = Some((cluster.clients.probe(machine, &cluster.machines), now));
            }
            closed = Some(format!("cannot open a session on machine {machine}"));
        }
    }
    let first = statuses.first().map(|status| (status.leader, status.applied));
    if let Some(other) = statuses.iter().find(|status| Some((status.leader, status.applied)) != first) {
        return Some(format!("leader or applied index differs: {first:?} on machine 0, but {other:?}"));
    }
    closed
}

/// Returns the first reason why the devices have not recovered, if any. Every device must be
/// reachable through every machine, and no call may remain pending.
fn devices(cluster: &mut Cluster, probes: &mut Probes) -> Option<String> {
    if let Some(device) = (0..CONNECTED).find(|device| cluster.devices.epoch(*device).is_none()) {
        return Some(format!("device {device} is not attached"));
    }
    let pairs = (0..MACHINES).flat_map(|machine| (0..CONNECTED).map(move |device| (machine, device)));
    let unreached: Vec<_> =
        pairs.filter(|(machine, device)| !cluster.callers.has_reached(*machine, *device)).collect();
    if let Some((machine, device)) = unreached.first() {
        if probes.called_at.is_none_or(|at| at + PROBE <= cluster.now) {
            probes.called_at = Some(cluster.now);
            for (machine, device) in &unreached {
                cluster.callers.probe(*machine, *device, &cluster.machines);
            }
        }
        return Some(format!("device {device} cannot be called through machine {machine}"));
    }
    (0..MACHINES).find_map(|machine| {
        let pending = |node: &crate::node::Node| (node.router.calls_in_flight(), node.router.device_calls());
        let (of_callers, of_devices) = cluster.machines[machine].inspect(pending)?;
        (of_callers > 0 || of_devices > 0).then(|| {
            format!(
                "machine {machine} has {of_callers} pending calls from callers and {of_devices} on devices"
            )
        })
    })
}
