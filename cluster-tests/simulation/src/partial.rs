//! A run with one lasting partial failure, which checks that the cluster routes around it.
//!
//! Every device is called through every healthy node twice a second. The liveness invariant
//! `callable_despite_partial_failure` requires all of these calls to succeed from [`CALLABLE_WITHIN`]
//! after the fault until it ends. Slow disks and long links must not fail any call.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rollcall_cluster_tests::invariants::Violation;

use crate::{
    cluster::Cluster,
    convergence,
    elections::leader_of,
    faults::{DeviceFault, Fault},
    limits::{
        CALLABLE_WITHIN, CONNECTED, HUNG_DISK_DELAY, LONG_LINK_LATENCY, MACHINES, PARTIAL_FAULT_LASTS,
        THROTTLED_DISK_DELAY,
    },
    network::{CrashKind, Cut, LinkState},
    rng::SeededRng,
};

/// Interval between the calls to each device through each node.
const CALL_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum fsync latency at which an election and a reconnect fit into [`CALLABLE_WITHIN`].
const ELECTION_DISK_DELAY: Duration = Duration::from_millis(900);

/// The range of pauses that must cause no election and no lost lease on slow disks.
const SHORTEST_STALL: Duration = Duration::from_millis(650);
const LONGEST_STALL: Duration = Duration::from_millis(1_500);
/// The maximum fsync latency before and during such a pause.
const STALL_DISK_DELAY: Duration = Duration::from_secs(3);
/// How long a flapping node is connected, and the least time for which it is then cut off.
const FLAP_PHASE: Duration = Duration::from_secs(2);
/// Enough interruptions to make a node withdraw.
const FLAPS_BEFORE_BREAK: usize = 3;
/// The time for a leader to notice a broken link and to yield to the node that reaches both of its ends.
const BRIDGE_LEADS_WITHIN: Duration = Duration::from_secs(10);

/// The kind of a partial failure. Consecutive seeds cycle through all kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartialFailure {
    /// One node exchanges no packets with its peers.
    CutOff,
    /// One node's packets to its peers are lost.
    CannotSend,
    /// Packets to one node are lost.
    CannotReceive,
    /// The peers cannot connect to one node, whose own connections work.
    PeerPortBlocked,
    /// One node cannot connect to its peers, whose connections to it work.
    CannotConnect,
    /// Two nodes exchange no packets, and the third reaches both.
    LinkBroken,
    /// One node's fsyncs never complete.
    DiskHung,
    /// All fsyncs take up to several seconds.
    DisksThrottled,
    /// All nodes are far apart.
    LongLinks,
    /// One node is cut off while all nodes are far apart.
    CutOffOnLongLinks,
    /// One node crashes while all fsyncs take longer than an election timeout.
    CrashOnSlowDisks,
    /// One node cannot connect to one other node.
    PortBlockedForOne,
    /// All nodes are up to twice as far apart as the manual allows.
    OverlongLinks,
    /// One node pauses for longer than an election timeout while all fsyncs take seconds.
    StallOnSlowDisks,
    /// One node's fsyncs never complete while all nodes are far apart.
    DiskHungOnLongLinks,
    /// The peers cannot connect to one node while all nodes are far apart.
    PortBlockedOnLongLinks,
    /// One node exchanges heartbeats with its peers, but no log entries.
    EntriesLost,
    /// One node is cut off repeatedly, each time for less than its lease.
    Flapping,
    /// Many packets to and from one node need retransmissions.
    Lossy,
    /// Large packets to and from one node are lost.
    LargePacketsLost,
    /// Many packets between two nodes need retransmissions.
    LinkLossy,
    /// One node stops flapping just as the link between the other two breaks.
    LinkBrokenAfterFlapping,
}

impl PartialFailure {
    pub const ALL: [Self; 22] = [
        Self::CutOff,
        Self::CannotSend,
        Self::CannotReceive,
        Self::PeerPortBlocked,
        Self::CannotConnect,
        Self::LinkBroken,
        Self::DiskHung,
        Self::DisksThrottled,
        Self::LongLinks,
        Self::CutOffOnLongLinks,
        Self::CrashOnSlowDisks,
        Self::PortBlockedForOne,
        Self::OverlongLinks,
        Self::StallOnSlowDisks,
        Self::DiskHungOnLongLinks,
        Self::PortBlockedOnLongLinks,
        Self::EntriesLost,
        Self::Flapping,
        Self::Lossy,
        Self::LargePacketsLost,
        Self::LinkLossy,
        Self::LinkBrokenAfterFlapping,
    ];

    /// Returns the failure that `seed` injects.
    pub fn of(seed: u64) -> Self {
        Self::ALL[(seed % Self::ALL.len() as u64) as usize]
    }

    /// Returns the time after the fault from which no call may fail.
    fn allowed_outage(self) -> Duration {
        match self {
            Self::DisksThrottled | Self::LongLinks | Self::OverlongLinks => Duration::ZERO,
            Self::StallOnSlowDisks => LONGEST_STALL + CALL_INTERVAL,
            _ => CALLABLE_WITHIN,
        }
    }

    /// Returns the faults that make `victim` fail, and the machines that stay fully usable.
    fn plan(self, victim: usize, rng: &mut SeededRng) -> (Vec<Fault>, Vec<usize>) {
        let all: Vec<usize> = (0..MACHINES).collect();
        let others: Vec<usize> = (1..MACHINES).map(|offset| (victim + offset) % MACHINES).collect();
        let links = |from: &[usize], to: &[usize], link: LinkState| -> Vec<Fault> {
            from.iter().flat_map(|from| to.iter().map(move |to| Fault::Link(*from, *to, link))).collect()
        };
        let cut = |cut| LinkState { cut, ..LinkState::default() };
        let outbound = |kind| links(&[victim], &others, cut(kind));
        let inbound = |kind| links(&others, &[victim], cut(kind));
        let disks = |takes| all.iter().map(|machine| Fault::Disk(*machine, takes)).collect::<Vec<_>>();
        let latency = rng.duration(LONG_LINK_LATENCY / 2, LONG_LINK_LATENCY);
        let long_links = links(&all, &all, LinkState { latency, ..LinkState::default() });
        let faults = match self {
            Self::CutOff | Self::Flapping => [outbound(Cut::All), inbound(Cut::All)].concat(),
            Self::EntriesLost => [outbound(Cut::Entries), inbound(Cut::Entries)].concat(),
            Self::LargePacketsLost => [outbound(Cut::LargePackets), inbound(Cut::LargePackets)].concat(),
            Self::Lossy => {
                // A probe and its response consist of several messages, each with several chances of loss.
                let lossy = LinkState { loss: rng.between(0.05, 0.3), ..LinkState::default() };
                [links(&[victim], &others, lossy), links(&others, &[victim], lossy)].concat()
            }
            Self::CannotSend => outbound(Cut::All),
            Self::CannotReceive => inbound(Cut::All),
            Self::PeerPortBlocked => inbound(Cut::Port),
            Self::CannotConnect => outbound(Cut::Port),
            Self::LinkBroken => {
                let ends = [victim, others[0]];
                return (links(&ends, &ends, cut(Cut::All)), all);
            }
            Self::LinkBrokenAfterFlapping => return (links(&others, &others, cut(Cut::All)), all),
            Self::LinkLossy => {
                let lossy = LinkState { loss: rng.between(0.05, 0.3), ..LinkState::default() };
                return (
                    vec![Fault::Link(victim, others[0], lossy), Fault::Link(others[0], victim, lossy)],
                    all,
                );
            }
            Self::PortBlockedForOne => {
                let other = others[rng.below(others.len())];
                return (links(&[victim], &[other], cut(Cut::Port)), all);
            }
            Self::OverlongLinks => {
                links(&all, &all, LinkState { latency: latency * 2, ..LinkState::default() })
            }
            Self::StallOnSlowDisks => vec![Fault::Pause(victim, rng.duration(SHORTEST_STALL, LONGEST_STALL))],
            Self::DiskHungOnLongLinks => [long_links, vec![Fault::Disk(victim, HUNG_DISK_DELAY)]].concat(),
            Self::PortBlockedOnLongLinks => {
                [long_links, links(&others, &[victim], LinkState { latency, ..cut(Cut::Port) })].concat()
            }
            Self::DiskHung => vec![Fault::Disk(victim, HUNG_DISK_DELAY)],
            Self::DisksThrottled => disks(rng.duration(ELECTION_DISK_DELAY, THROTTLED_DISK_DELAY)),
            Self::LongLinks => long_links,
            Self::CutOffOnLongLinks => [long_links, outbound(Cut::All), inbound(Cut::All)].concat(),
            Self::CrashOnSlowDisks => {
                [disks(ELECTION_DISK_DELAY), vec![Fault::Crash(victim, CrashKind::Process)]].concat()
            }
        };
        (faults, if self.allowed_outage().is_zero() { all } else { others })
    }
}

/// Injects the failure of `seed` and leaves it in place. Returns the violations, and the time from
/// the fault to the last failed call.
///
/// # Errors
/// Fails if the devices are not callable before the fault.
pub(crate) fn run(cluster: &mut Cluster, seed: u64) -> Result<(Vec<Violation>, Duration)> {
    // Give every node a device, so that the failure of any node affects one.
    for device in 0..CONNECTED {
        cluster.apply(Fault::Device(device, DeviceFault::MoveTo(device % MACHINES)));
    }
    let problems = convergence::check(cluster);
    ensure!(problems.is_empty(), "the cluster is not healthy before the fault: {problems:?}");
    let failure = PartialFailure::of(seed);
    let mut rng = SeededRng::of(seed, 21);
    let leader = leader_of(cluster)?;
    let victim =
        if rng.random_bool(0.5) { leader } else { (leader + 1 + rng.below(MACHINES - 1)) % MACHINES };
    let (faults, healthy) = failure.plan(victim, &mut rng);
    let term =
        |cluster: &Cluster| cluster.status(healthy[0]).map(|status| status.term).context("node is down");
    let term_before = term(cluster)?;

    if failure == PartialFailure::StallOnSlowDisks {
        (0..MACHINES).for_each(|machine| cluster.apply(Fault::Disk(machine, STALL_DISK_DELAY)));
        run_workload(cluster, &[], cluster.now + STALL_DISK_DELAY);
    }
    if failure == PartialFailure::LinkBrokenAfterFlapping {
        for _ in 0..FLAPS_BEFORE_BREAK {
            run_workload(cluster, &[], cluster.now + FLAP_PHASE);
            set_links(cluster, victim, LinkState { cut: Cut::All, ..LinkState::default() });
            run_workload(cluster, &[], cluster.now + FLAP_PHASE);
            set_links(cluster, victim, LinkState::default());
        }
    }
    // Vary the phase of the fault relative to heartbeats and probes.
    let since = cluster.now + rng.duration(Duration::ZERO, Duration::from_secs(1));
    run_workload(cluster, &[], since);
    cluster.callers.reset_probes();
    cluster
        .trace
        .record(cluster.now, format_args!("{failure:?} of machine {victim}; {leader} is the leader"));
    faults.iter().for_each(|fault| cluster.apply(*fault));
    while failure == PartialFailure::Flapping && cluster.now < since + CALLABLE_WITHIN {
        run_workload(cluster, &healthy, cluster.now + rng.duration(FLAP_PHASE, FLAP_PHASE * 3 / 2));
        set_links(cluster, victim, LinkState::default());
        run_workload(cluster, &healthy, cluster.now + FLAP_PHASE);
        faults.iter().for_each(|fault| cluster.apply(*fault));
    }
    let mut violations = Vec::new();
    // The calls do not show a late transfer, because the devices can move to other nodes.
    if failure == PartialFailure::LinkBrokenAfterFlapping {
        run_workload(cluster, &healthy, since + BRIDGE_LEADS_WITHIN);
        if leader_of(cluster).ok() != Some(victim) {
            let what = format!("only machine {victim} reaches both others, but it does not lead");
            violations.push(Violation::of("best_connected_node_leads", what));
        }
    }
    run_workload(cluster, &healthy, since + PARTIAL_FAULT_LASTS);

    let failed = cluster.callers.reset_probes();
    let recovery = failed.iter().map(|(sent, _)| sent.saturating_sub(since)).max().unwrap_or_default();
    // The calls alone may not show these faults, because they are small and need no new session.
    if matches!(
        failure,
        PartialFailure::EntriesLost | PartialFailure::Lossy | PartialFailure::LargePacketsLost
    ) && (cluster.status(victim).is_some_and(|status| status.lease_held)
        || leader_of(cluster).ok() == Some(victim))
    {
        let what = format!("machine {victim} still has its lease or leads");
        violations.push(Violation::of("failed_node_gives_up", what));
    }
    if let Some((sent, call)) = failed.last().filter(|_| recovery >= failure.allowed_outage()) {
        let after = sent.saturating_sub(since);
        let what = format!("{after:?} after {failure:?} of machine {victim}: {call}");
        violations.push(Violation::of("callable_despite_partial_failure", what));
    }
    // A throttled disk may be fast by chance, and then takes over from a stalled one.
    if matches!(failure, PartialFailure::LongLinks | PartialFailure::OverlongLinks)
        && term(cluster)? != term_before
    {
        violations.push(Violation::of("no_election", format!("the term changed during {failure:?}")));
    }
    Ok((violations, recovery))
}

/// Sets all links to and from `machine`.
pub(crate) fn set_links(cluster: &mut Cluster, machine: usize, link: LinkState) {
    for other in (1..MACHINES).map(|offset| (machine + offset) % MACHINES) {
        cluster.apply(Fault::Link(machine, other, link));
        cluster.apply(Fault::Link(other, machine, link));
    }
}

/// Runs the registry clients, and calls every device through each of `machines`.
fn run_workload(cluster: &mut Cluster, machines: &[usize], until: Duration) {
    let mut calls_at = cluster.now;
    let mut machine = 0;
    while cluster.now < until {
        if calls_at <= cluster.now {
            // Spread the calls, so that they do not queue at a device.
            calls_at += CALL_INTERVAL / MACHINES as u32;
            machine = (machine + 1) % MACHINES;
            for device in (0..CONNECTED).filter(|_| machines.contains(&machine)) {
                cluster.callers.probe(machine, device, &cluster.machines);
            }
        }
        cluster.step();
        cluster.clients.step(cluster.now, &cluster.machines);
    }
}
