//! Runs each fault scenario of the failure matrix once per environment.
//!
//! A scenario starts a cluster and injects a fault, such as a killed node, a partition or a failing
//! disk. It passes if the fault had an effect and no invariant was violated. A run is repeated, up
//! to `MAX_ATTEMPTS` attempts, if the fault had no effect or a measured stall of the machine
//! explains the failure. Recovery times are checked by `torture`, not here.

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
            not_run(format!("scenario {number} needs {environment:?}, and it is not permitted here"));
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
            "scenario {number} on {environment:?} with seed {seed}:\n{}",
            found.join("\n")
        );
        for Count { name, counted, of } in outcome.counts {
            // Bypass libtest's output capture, so that the counts also appear for a passing run.
            writeln!(std::io::stderr(), "scenario {number}: {name}: {counted} of {of}")?;
        }
        match outcome.validity {
            Validity::Valid => return testbeds.finish().await,
            Validity::Inconclusive(why) => {
                report_retry(format_args!("no invariant broke, but the fault had no effect: {why}"));
                last = why;
            }
        }
    }
    bail!("none of {MAX_ATTEMPTS} runs of scenario {number} was valid and undisturbed; the last one: {last}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_follower_costs_no_call_and_no_session() -> anyhow::Result<()> {
    once(1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_costs_no_call() -> anyhow::Result<()> {
    once(2).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_holder_is_told_typed_and_its_devices_come_back() -> anyhow::Result<()> {
    once(3).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_that_holds_devices_is_both_at_once() -> anyhow::Result<()> {
    once(4).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_in_a_minority_loses_its_devices_to_the_majority() -> anyhow::Result<()> {
    once(5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_nobody_hears_costs_at_most_one_extra_election() -> anyhow::Result<()> {
    once(6).await
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_connects_are_refused_and_own_devices_served() -> anyhow::Result<()> {
    once(7).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_slept_beyond_its_lease_changes_nothing_when_it_wakes() -> anyhow::Result<()> {
    once(8).await
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_connects_at_once_one_wins_and_gets_the_calls() -> anyhow::Result<()> {
    once(9).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_under_load_fails_no_idempotent_call() -> anyhow::Result<()> {
    once(10).await
}

#[tokio::test(flavor = "multi_thread")]
async fn all_killed_at_once_recover_by_themselves() -> anyhow::Result<()> {
    once(11).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_disk_is_refused_and_replaced_by_one_command() -> anyhow::Result<()> {
    once(12).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_was_set_back_is_found_out_and_nothing_is_lost() -> anyhow::Result<()> {
    once(13).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_slow_disk_costs_no_lease_and_no_call() -> anyhow::Result<()> {
    once(14).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reconnect_storm_costs_no_call_no_election_and_no_lease() -> anyhow::Result<()> {
    once(15).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_that_never_answers_fails_only_its_own_calls() -> anyhow::Result<()> {
    once(16).await
}

#[tokio::test(flavor = "multi_thread")]
async fn small_calls_go_on_beside_large_and_long_ones() -> anyhow::Result<()> {
    once(17).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_and_a_failing_one_stop_their_nodes_and_lose_nothing() -> anyhow::Result<()> {
    once(18).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_whose_node_was_killed_is_joined_through_another() -> anyhow::Result<()> {
    once(19).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_is_silent_is_noticed_and_its_devices_move() -> anyhow::Result<()> {
    once(20).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_that_is_down_fails_its_calls_typed_and_no_session() -> anyhow::Result<()> {
    once(21).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_returns_announces_live_streams_and_steals_none() -> anyhow::Result<()> {
    once(22).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_without_quorum_finishes_calls_and_exits() -> anyhow::Result<()> {
    once(23).await
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_of_two_versions_work_together_and_the_way_back_is_open() -> anyhow::Result<()> {
    once(24).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_and_the_old_one_hear_nothing_of_each_other() -> anyhow::Result<()> {
    once(25).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_is_stuck_costs_no_change_and_no_call_elsewhere() -> anyhow::Result<()> {
    once(26).await
}

#[tokio::test(flavor = "multi_thread")]
async fn members_come_go_and_change_places_and_nobody_else_notices() -> anyhow::Result<()> {
    once(27).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_loses_packets_keeps_its_lease() -> anyhow::Result<()> {
    once(28).await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_outlive_their_holder_and_run_once() -> anyhow::Result<()> {
    once(29).await
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribers_of_events_lose_nothing_by_the_loss_of_others() -> anyhow::Result<()> {
    once(30).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_zone_costs_no_quorum_and_its_devices_come_back_elsewhere() -> anyhow::Result<()> {
    once(31).await
}
