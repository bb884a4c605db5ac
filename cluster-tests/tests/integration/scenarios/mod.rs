//! Runs each fault scenario of the failure matrix once per environment.
//!
//! A scenario starts a cluster and injects a fault, such as a killed node, a partition or a failing
//! disk. It passes if the fault had an effect and no invariant was violated. A run is repeated, up
//! to `MAX_ATTEMPTS` attempts, if the fault had no effect or a measured stall of the machine
//! explains the failure. Recovery times are checked by the `torture` binary, not here.

mod without_agents;

use std::io::Write;

use anyhow::{bail, ensure};
use rollcall_cluster_tests::{
    cluster::runbook::TransientRefusal,
    not_run,
    retry::{MAX_ATTEMPTS, Verdict, measure, report_retry},
    scenarios::{Count, RunReport, Scenario, TestBeds, Validity, run_once, scenario},
    testbed::Environment,
};

/// Liveness invariants that a stalled machine can also violate. A run that violates only these is
/// repeated if a stall was measured.
const DISTURBANCES: [&str; 9] = [
    "at_most_one_election",
    "at_most_one_extra_election",
    "endpoints_stay",
    "forwards_go_on_until_the_lease_ends",
    "no_call_fails",
    "no_election",
    "no_idempotent_call_fails",
    "no_lease_is_lost",
    "no_session_is_lost",
];

/// Runs a scenario in each of its environments until a run is valid, and fails on any violation.
async fn once(number: u8) -> anyhow::Result<()> {
    let scenario = scenario(number)?;
    for environment in scenario.environments {
        once_on(scenario, *environment).await?;
    }
    Ok(())
}

fn is_disturbed(run: &RunReport) -> bool {
    !run.violations.is_empty() && run.violations.iter().all(|broken| DISTURBANCES.contains(&broken.invariant))
}

async fn once_on(scenario: &Scenario, environment: Environment) -> anyhow::Result<()> {
    let (number, mut testbeds) = (scenario.number, TestBeds::default());
    let first: u64 = rand::random::<u32>().into();
    let mut last = String::new();
    for seed in first..first + MAX_ATTEMPTS {
        eprintln!("scenario {number} ({}) on {environment:?} with seed {seed}", scenario.event);
        let run = Box::pin(run_once(scenario, environment, seed, &mut testbeds));
        let may_be_stall = |run: &anyhow::Result<Option<RunReport>>| match run {
            Ok(run) => run.as_ref().is_some_and(is_disturbed),
            Err(error) => error.is::<TransientRefusal>(),
        };
        let (outcome, verdict) = measure(run, may_be_stall).await;
        if let (Err(error), Some(Verdict::Stalled(stall))) = (&outcome, &verdict) {
            last = format!("{error:#}");
            report_retry(format_args!("after a stall of {stall}: {last}"));
            continue;
        }
        let Some(outcome) = outcome? else {
            not_run(format!(
                "scenario {number} needs {environment:?}, which is not permitted on this machine"
            ));
            return Ok(());
        };
        let mut found: Vec<_> = outcome.violations.iter().map(ToString::to_string).collect();
        match verdict {
            Some(Verdict::Stalled(stall)) => {
                last = found.join("; ");
                report_retry(format_args!("after a stall of {stall}: {last}"));
                continue;
            }
            Some(Verdict::Genuine(reason)) => found.push(format!("not retried: {reason}")),
            None => {}
        }
        ensure!(
            found.is_empty(),
            "scenario {number} failed on {environment:?} with seed {seed}:\n{}",
            found.join("\n")
        );
        for Count { name, counted, of } in outcome.counts {
            // Bypass libtest's output capture, so that the counts also appear for a passing run.
            writeln!(std::io::stderr(), "scenario {number}: {name}: {counted} of {of}")?;
        }
        match outcome.validity {
            Validity::Valid => return testbeds.finish().await,
            Validity::Inconclusive(why) => {
                report_retry(format_args!("no invariant was violated, but the fault had no effect: {why}"));
                last = why;
            }
        }
    }
    bail!("none of {MAX_ATTEMPTS} runs of scenario {number} was conclusive; last result: {last}")
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_crash_loses_no_calls_or_sessions() -> anyhow::Result<()> {
    once(1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_crash_fails_no_calls() -> anyhow::Result<()> {
    once(2).await
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_crash_returns_typed_errors_and_devices_reconnect() -> anyhow::Result<()> {
    once(3).await
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_recovers_from_crash_of_leader_holding_devices() -> anyhow::Result<()> {
    once(4).await
}

#[tokio::test(flavor = "multi_thread")]
async fn devices_move_from_minority_partition_to_majority() -> anyhow::Result<()> {
    once(5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_way_partition_causes_at_most_one_extra_election() -> anyhow::Result<()> {
    once(6).await
}

#[tokio::test(flavor = "multi_thread")]
async fn quorum_loss_rejects_connects_but_serves_local_devices() -> anyhow::Result<()> {
    once(7).await
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_paused_past_its_lease_changes_nothing_on_resume() -> anyhow::Result<()> {
    once(8).await
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_connects_have_one_winner_that_receives_calls() -> anyhow::Result<()> {
    once(9).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_under_load_fails_no_idempotent_calls() -> anyhow::Result<()> {
    once(10).await
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_recovers_automatically_after_all_nodes_crash() -> anyhow::Result<()> {
    once(11).await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_lost_disk_is_rejected_until_replaced() -> anyhow::Result<()> {
    once(12).await
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_rollback_is_detected_without_data_loss() -> anyhow::Result<()> {
    once(13).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_leader_disk_loses_no_leases_or_calls() -> anyhow::Result<()> {
    once(14).await
}

#[tokio::test(flavor = "multi_thread")]
async fn reconnect_storm_causes_no_failed_calls_elections_or_lease_expiry() -> anyhow::Result<()> {
    once(15).await
}

#[tokio::test(flavor = "multi_thread")]
async fn unresponsive_device_fails_only_its_own_calls() -> anyhow::Result<()> {
    once(16).await
}

#[tokio::test(flavor = "multi_thread")]
async fn large_and_long_calls_do_not_block_small_calls() -> anyhow::Result<()> {
    once(17).await
}

#[tokio::test(flavor = "multi_thread")]
async fn full_or_failing_disk_stops_node_without_data_loss() -> anyhow::Result<()> {
    once(18).await
}

#[tokio::test(flavor = "multi_thread")]
async fn call_is_rejoined_through_another_node_after_origin_crash() -> anyhow::Result<()> {
    once(19).await
}

#[tokio::test(flavor = "multi_thread")]
async fn unresponsive_host_is_detected_and_its_devices_move() -> anyhow::Result<()> {
    once(20).await
}

#[tokio::test(flavor = "multi_thread")]
async fn link_failure_returns_typed_errors_and_keeps_sessions() -> anyhow::Result<()> {
    once(21).await
}

#[tokio::test(flavor = "multi_thread")]
async fn returning_node_announces_live_streams_without_stealing_sessions() -> anyhow::Result<()> {
    once(22).await
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_without_quorum_finishes_calls_and_exits() -> anyhow::Result<()> {
    once(23).await
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_cluster_is_isolated_from_original() -> anyhow::Result<()> {
    once(25).await
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_disk_blocks_no_writes_or_calls_on_other_nodes() -> anyhow::Result<()> {
    once(26).await
}

#[tokio::test(flavor = "multi_thread")]
async fn membership_changes_do_not_disrupt_clients() -> anyhow::Result<()> {
    once(27).await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_packet_loss_keeps_its_lease() -> anyhow::Result<()> {
    once(28).await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_survive_holder_loss_and_run_once() -> anyhow::Result<()> {
    once(29).await
}

#[tokio::test(flavor = "multi_thread")]
async fn event_subscribers_miss_no_events_when_other_nodes_fail() -> anyhow::Result<()> {
    once(30).await
}

#[tokio::test(flavor = "multi_thread")]
async fn zone_loss_keeps_quorum_and_devices_reconnect_elsewhere() -> anyhow::Result<()> {
    once(31).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mqtt_devices_reconnect_after_holder_crash_and_stale_replies_reach_nobody() -> anyhow::Result<()> {
    once(32).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; the simulation covers this fault in every run"]
async fn node_cut_off_from_its_peers_sends_its_devices_away() -> anyhow::Result<()> {
    once(33).await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_blocked_peer_port_gives_up_leadership_and_devices() -> anyhow::Result<()> {
    once(34).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; the simulation covers this fault in every run"]
async fn node_with_hung_disk_gives_up_leadership_and_devices() -> anyhow::Result<()> {
    once(35).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; the simulation covers this fault in every run"]
async fn throttled_disks_on_all_nodes_fail_no_calls() -> anyhow::Result<()> {
    once(36).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; the simulation covers this fault in every run"]
async fn distant_nodes_fail_no_calls_and_keep_their_leader() -> anyhow::Result<()> {
    once(37).await
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_leader_clock_neither_expires_nor_strands_commands() -> anyhow::Result<()> {
    once(38).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn node_with_emptied_data_directory_stops_voting() -> anyhow::Result<()> {
    once(39).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn last_node_keeps_its_devices_without_a_quorum() -> anyhow::Result<()> {
    once(40).await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_and_rollouts_keep_their_promises_when_nodes_and_devices_are_killed() -> anyhow::Result<()> {
    once(41).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn commands_and_rollouts_keep_their_promises_under_other_faults() -> anyhow::Result<()> {
    once(42).await
}
