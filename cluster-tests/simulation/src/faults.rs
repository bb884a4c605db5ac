//! Generates the fault schedule of a run, which depends only on the seed.

use std::time::Duration;

use crate::{
    isolation::LongIsolation,
    limits::{
        CONNECTED, DEVICE_FAULT_PAUSE, DISK_DELAY, FAULTS_LAST, HUNG_DISK_DELAY, LONG_LINK_LATENCY, MACHINES,
        SLOW_DISK_DELAY, THROTTLED_DISK_DELAY,
    },
    network::{CrashKind, Cut, LinkState},
    rng::SeededRng,
};

/// A fault, or the end of one.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Fault {
    /// Changes the link from one machine to another.
    Link(usize, usize, LinkState),
    /// Kills a machine's node and discards its unsynced writes.
    Crash(usize, CrashKind),
    /// Starts a machine's node if it is down.
    Start(usize),
    /// Pauses a machine.
    Pause(usize, Duration),
    /// Sets the maximum latency of a machine's disk.
    Disk(usize, Duration),
    /// Compacts a machine's log.
    Compact(usize),
    /// A fault of a device.
    Device(usize, DeviceFault),
}

/// A fault of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeviceFault {
    /// The connection breaks, and both ends detect it.
    Disconnect,
    /// The device reconnects, abandoning its old connection without notifying the node.
    Move,
    /// The device reconnects to this machine.
    MoveTo(usize),
    /// The device's process restarts.
    Restart,
    /// The device detaches and attaches again.
    Detach,
}

/// Returns the faults for `seed`, sorted by time.
pub(crate) fn plan(seed: u64) -> Vec<(Duration, Fault)> {
    let (mut rng, isolation) = (SeededRng::of(seed, 4), LongIsolation::of(seed));
    let mut plan = Vec::new();
    let mut at = rng.duration(Duration::ZERO, Duration::from_secs(1));
    while at < FAULTS_LAST {
        let max_duration = Duration::from_millis(MAX_DURATIONS_MS[rng.below(MAX_DURATIONS_MS.len())]);
        let lasts = rng.duration(Duration::from_millis(100), max_duration);
        random_fault(&mut rng, at, lasts, &mut plan);
        at += rng.duration(Duration::from_millis(100), Duration::from_millis(2_500));
    }
    partial_faults(&mut SeededRng::of(seed, 20), &mut plan);
    plan.retain(|(at, fault)| !isolation.forbids(*at, fault));
    plan.extend(isolation.faults());
    device_faults(&mut SeededRng::of(seed, 6), &mut plan);
    plan.sort_by_key(|(at, _)| *at);
    plan
}

/// Adds up to two partial failures, which overlap with the other faults.
fn partial_faults(rng: &mut SeededRng, plan: &mut Vec<(Duration, Fault)>) {
    for _ in 0..rng.below(3) {
        let at = rng.duration(Duration::ZERO, FAULTS_LAST);
        let until = at + rng.duration(Duration::from_secs(2), Duration::from_secs(12));
        let machine = rng.below(MACHINES);
        let others = (0..MACHINES).filter(|other| *other != machine);
        let port = LinkState { cut: Cut::Port, ..LinkState::default() };
        let long =
            LinkState { latency: rng.duration(DISK_DELAY, LONG_LINK_LATENCY * 2), ..LinkState::default() };
        let faults: Vec<Fault> = match rng.below(5) {
            0 => others.map(|other| Fault::Link(other, machine, port)).collect(),
            1 => others.map(|other| Fault::Link(machine, other, port)).collect(),
            2 => others
                .flat_map(|other| [Fault::Link(machine, other, long), Fault::Link(other, machine, long)])
                .collect(),
            3 => vec![Fault::Disk(machine, HUNG_DISK_DELAY)],
            _ => (0..MACHINES).map(|each| Fault::Disk(each, THROTTLED_DISK_DELAY)).collect(),
        };
        for fault in faults {
            plan.push((at, fault));
            match fault {
                Fault::Link(from, to, _) => plan.push((until, Fault::Link(from, to, LinkState::default()))),
                Fault::Disk(machine, _) => plan.push((until, Fault::Disk(machine, DISK_DELAY))),
                _ => {}
            }
        }
    }
}

fn device_faults(rng: &mut SeededRng, plan: &mut Vec<(Duration, Fault)>) {
    let mut at = Duration::ZERO;
    while at < FAULTS_LAST {
        at += rng.duration(Duration::from_millis(50), DEVICE_FAULT_PAUSE);
        let device = rng.below(CONNECTED);
        let fault = match rng.below(8) {
            0..3 => DeviceFault::Disconnect,
            3..6 => DeviceFault::Move,
            6 => DeviceFault::Restart,
            _ => DeviceFault::Detach,
        };
        plan.push((at, Fault::Device(device, fault)));
    }
}

/// Upper bounds for the duration of a fault. Some exceed the election timeout and the lease TTL.
const MAX_DURATIONS_MS: [u64; 4] = [800, 2_500, 6_000, 10_000];

fn random_fault(rng: &mut SeededRng, at: Duration, lasts: Duration, plan: &mut Vec<(Duration, Fault)>) {
    let machine = rng.below(MACHINES);
    let other = (machine + 1 + rng.below(MACHINES - 1)) % MACHINES;
    let others = (0..MACHINES).filter(|other| *other != machine);
    let cut = LinkState { cut: Cut::All, ..LinkState::default() };
    let mut for_a_while = |from, to, link| {
        plan.push((at, Fault::Link(from, to, link)));
        plan.push((at + lasts, Fault::Link(from, to, LinkState::default())));
    };
    match rng.below(13) {
        // One machine is isolated.
        0 | 1 => others.for_each(|other| {
            for_a_while(machine, other, cut);
            for_a_while(other, machine, cut);
        }),
        // One machine cannot send, or cannot receive.
        2 => others.for_each(|other| for_a_while(machine, other, cut)),
        3 => others.for_each(|other| for_a_while(other, machine, cut)),
        // Two machines are partitioned from each other, in both directions or in one.
        4 => {
            for_a_while(machine, other, cut);
            for_a_while(other, machine, cut);
        }
        5 => for_a_while(machine, other, cut),
        6 => {
            let link = LinkState {
                delay: rng.duration(DISK_DELAY, Duration::from_millis(900)),
                ..LinkState::default()
            };
            others.for_each(|other| {
                for_a_while(machine, other, link);
                for_a_while(other, machine, link);
            });
        }
        7 => {
            let link = LinkState { loss: rng.between(0.05, 0.5), ..LinkState::default() };
            others.for_each(|other| for_a_while(other, machine, link));
        }
        8 | 9 => {
            let kind = if rng.random_bool(0.5) { CrashKind::Machine } else { CrashKind::Process };
            plan.push((at, Fault::Crash(machine, kind)));
            plan.push((at + lasts, Fault::Start(machine)));
        }
        10 => {
            // All machines crash within a second while their disks are slow, as in a power failure.
            let (takes, run_in) = (
                rng.duration(DISK_DELAY, SLOW_DISK_DELAY),
                rng.duration(Duration::ZERO, Duration::from_secs(1)),
            );
            for each in 0..MACHINES {
                let fails = at + run_in + rng.duration(Duration::ZERO, Duration::from_millis(20));
                let back = fails + rng.duration(Duration::ZERO, lasts.min(Duration::from_secs(2)));
                plan.push((at, Fault::Disk(each, takes)));
                plan.push((fails, Fault::Crash(each, CrashKind::Process)));
                plan.push((back, Fault::Disk(each, DISK_DELAY)));
                plan.push((back, Fault::Start(each)));
            }
        }
        11 => plan.push((at, Fault::Pause(machine, lasts))),
        _ => {
            plan.push((at, Fault::Disk(machine, rng.duration(DISK_DELAY, SLOW_DISK_DELAY))));
            plan.push((at + lasts, Fault::Disk(machine, DISK_DELAY)));
            plan.push((at, Fault::Compact(other)));
        }
    }
}
