//! Runs a fixed set of seeds, and checks that runs are deterministic and that mutations are
//! detected.

use std::{thread, time::Duration};

use anyhow::{Context, anyhow};
use rollcall_simulation::{
    Coverage, FaultMode, Mutation, PartialFailure, Scenario, TraceMode, durability, elections, leases,
    membership, run,
};

/// The first few seeds, and regression seeds with a description of the bug that each found.
const CORPUS: &[(u64, &str)] = &[
    (0, "a connection whose session had moved to another connection was never freed"),
    (1, "the result of an earlier call freed the capacity of one that was still running"),
    (2, ""),
    (3, ""),
    (4, ""),
    (5, ""),
    (6, ""),
    (7, ""),
    (
        172,
        "an abandoned attach committed late and marked calls as not started that the device later received",
    ),
    (2044, "after a pause, a leader mistook stale responses for fresh ones and renewed its own lease"),
    (1_035_815_781, "a follower acknowledged a snapshot of entries that it had applied but not stored"),
    (2_145_237_774, "a snapshot without batches was reported as an entry without events"),
    (2_145_239_231, "the checker counted calls whose results a node had declined against the capacity"),
    (2_145_239_912, "a reply had the epoch that its session received after the call was sent"),
];

#[test]
fn invariants_hold_under_faults_and_the_cluster_recovers() -> anyhow::Result<()> {
    let mut covered = Coverage::default();
    for (seed, found) in CORPUS {
        let outcome = run(&Scenario::of(*seed))?;
        assert_eq!(
            outcome.violations,
            [],
            "seed {seed} failed: cargo run -p rollcall-simulation -- --replay {seed} (previously \
                 detected: {found:?})"
        );
        covered = covered.and(outcome.coverage);
    }
    assert_eq!(covered.missing(), [""; 0], "some events were not covered: {covered}");
    Ok(())
}

#[test]
fn same_seed_produces_identical_run() -> anyhow::Result<()> {
    let read = |seed| run(&Scenario { trace: TraceMode::Lines, ..Scenario::of(seed) });
    let (one, other) = (read(7)?, read(7)?);
    let divergence = one.divergence(&other).unwrap_or_default();
    assert!(divergence.is_empty(), "{divergence}");
    assert_eq!((one.trace_hash, one.coverage), (other.trace_hash, other.coverage));
    assert_ne!(read(8)?.trace_hash, one.trace_hash);
    Ok(())
}

/// Each mutation, the invariant that detects it, and the first seed to try. If a change alters the
/// runs and makes this test slow, choose a seed that detects the mutation sooner.
const MUTATIONS: &[(Mutation, &str, u64)] = &[
    (Mutation::ServesAll, "fenced_delivers_nothing", 0),
    (Mutation::LeaseUnwatched, "fenced_delivers_nothing", 0),
    (Mutation::Repeats, "at_most_once", 0),
    (Mutation::UnknownRetried, "at_most_once", 1),
    (Mutation::EpochUnchecked, "frames_match_routes", 8),
    (Mutation::PendingLeaked, "whole_again_after_healing", 0),
    (Mutation::ClosesUnconditional, "closes_end_what_they_name", 0),
    (Mutation::MarginOff, "no_lease_outlives_its_life", 11),
    (Mutation::ClockCrawls, "no_lease_outlives_its_life", 11),
];

#[test]
fn clock_drift_within_lease_margin_violates_no_invariant() -> anyhow::Result<()> {
    for seed in 0..2 {
        let outcome = run(&Scenario { mutation: Mutation::ClockDawdles, ..Scenario::of(seed) })?;
        assert_eq!(outcome.violations, [], "seed {seed}");
    }
    Ok(())
}

/// Fails if the mutation is not detected.
fn is_found((mutation, by, from): &(Mutation, &str, u64)) -> anyhow::Result<()> {
    let mut others = Vec::new();
    for seed in *from..from + 16 {
        let violations = run(&Scenario { mutation: *mutation, ..Scenario::of(seed) })?.violations;
        if violations.iter().any(|violation| violation.invariant == *by) {
            return Ok(());
        }
        others.extend(violations);
    }
    anyhow::bail!("{by} did not detect {mutation:?}; other violations: {others:#?}")
}

#[test]
fn each_mutation_is_detected_by_its_invariant() -> anyhow::Result<()> {
    thread::scope(|scope| {
        // Each run is confined to its thread, so the mutations can run in parallel.
        let workers: Vec<_> = MUTATIONS.iter().map(|mutation| scope.spawn(|| is_found(mutation))).collect();
        workers.into_iter().try_for_each(|one| one.join().map_err(|_| anyhow!("a run panicked"))?)
    })
}

#[test]
fn disk_losing_acknowledged_writes_is_detected() -> anyhow::Result<()> {
    // Start at seed 2, because seeds 0 and 1 do not detect this mutation.
    for seed in 2..18 {
        // Accept any violation, because the invariant that fails depends on which writes were lost.
        if !run(&Scenario { mutation: Mutation::DisksClaim, ..Scenario::of(seed) })?.violations.is_empty() {
            return Ok(());
        }
    }
    anyhow::bail!("no invariant detected a disk that loses acknowledged writes")
}

#[test]
fn follower_rejoins_after_losing_unstored_entries_of_a_snapshot() -> anyhow::Result<()> {
    (0..3)
        .try_for_each(|seed| durability::crash_after_redundant_snapshot(seed).context(format!("seed {seed}")))
}

#[test]
fn lease_survives_a_round_trip_that_exceeds_its_heartbeat_interval() -> anyhow::Result<()> {
    (0..3).try_for_each(|seed| {
        leases::follower_on_a_slow_path(seed, Duration::from_millis(1_900)).context(format!("seed {seed}"))
    })
}

#[test]
fn lossy_node_keeps_its_lease_while_its_devices_can_move() -> anyhow::Result<()> {
    (0..3).try_for_each(|seed| leases::lossy_follower(seed).context(format!("seed {seed}")))
}

#[test]
fn majority_elects_leader_while_old_leader_reaches_one_voter() -> anyhow::Result<()> {
    for seed in 0..3 {
        let took = elections::reelection_beside_a_minority_leader(seed)?;
        assert!(took < Duration::from_secs(5), "seed {seed}: the election took {took:?}");
    }
    Ok(())
}

#[test]
fn lost_leadership_transfer_is_retried_before_election() -> anyhow::Result<()> {
    for seed in 0..3 {
        let took = elections::lost_leadership_transfer(seed)?;
        assert!(took < Duration::from_millis(500), "seed {seed}: the transfer took {took:?}");
    }
    Ok(())
}

#[test]
fn membership_changes_succeed_between_distant_voters() -> anyhow::Result<()> {
    (0..5).try_for_each(|seed| membership::changes_of_healthy_voters(seed).context(format!("seed {seed}")))
}

#[test]
fn membership_changes_never_rely_on_a_node_that_has_just_crashed() {
    for seed in 0..3 {
        let error = membership::demotion_beside_a_crashed_voter(seed).unwrap_err();
        assert!(format!("{error:#}").contains("only 1 of 2 voters"), "seed {seed}: {error:#}");
        let error = membership::promotion_of_a_crashed_learner(seed).unwrap_err();
        assert!(format!("{error:#}").contains("the leader cannot reach"), "seed {seed}: {error:#}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn finished_run_leaves_no_data_directory_open() -> anyhow::Result<()> {
    run(&Scenario::of(0))?;
    // The directories of concurrent runs still exist.
    let leaked: Vec<_> = std::fs::read_dir("/proc/self/fd")?
        .filter_map(|entry| entry.ok()?.path().read_link().ok())
        .filter(|file| file.ends_with("lock (deleted)"))
        .collect();
    assert!(leaked.is_empty(), "{leaked:?}");
    Ok(())
}

fn partial(seed: u64) -> Scenario {
    Scenario { faults: FaultMode::Partial, ..Scenario::of(seed) }
}

#[test]
fn cluster_routes_around_each_kind_of_partial_failure() -> anyhow::Result<()> {
    for seed in 0..PartialFailure::ALL.len() as u64 {
        let replay = format!("cargo run -p rollcall-simulation -- --faults partial --replay {seed}");
        assert_eq!(run(&partial(seed))?.violations, [], "seed {seed} failed: {replay}");
    }
    Ok(())
}

#[test]
fn loss_that_delays_every_probe_is_not_mistaken_for_a_new_route() -> anyhow::Result<()> {
    for seed in [5_430, 6_970, 25_340, 4_039_061_352] {
        assert_eq!(PartialFailure::of(seed), PartialFailure::Lossy);
        assert_eq!(run(&partial(seed))?.violations, [], "seed {seed}");
    }
    Ok(())
}

#[test]
fn device_that_stays_on_a_failed_node_is_detected() -> anyhow::Result<()> {
    let violations = run(&Scenario { mutation: Mutation::DevicesStay, ..partial(0) })?.violations;
    let invariants: Vec<_> = violations.iter().map(|violation| violation.invariant).collect();
    assert_eq!(invariants, ["callable_despite_partial_failure"]);
    Ok(())
}
