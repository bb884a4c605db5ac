//! Scenario 29: a holder is killed while device commands are queued and running. Every acknowledged
//! command must run exactly once in the surviving agents, and each device must start its commands
//! in the order in which they were stored.

use std::{collections::HashMap, time::Duration};

use anyhow::ensure;
use bytes::Bytes;
use futures::{FutureExt, future::try_join_all};
use rollcall_proto::api::{Command, CommandState, SendCommandRequest};

use super::{Limit, RunReport, Scenario, Target, Validity, bystanders::disturbed};
use crate::{
    CommandClient, HEAL_TIMEOUT, SPREAD_TIMEOUT, command_to,
    history::Execution,
    invariants::{Violation, commands_run_in_order},
    testbed::{Environment, GROUP, LoadPlan, TestBed},
    wait_until,
};

/// The duration of the commands that are running when the holder is killed. It exceeds the time
/// that the devices need to reattach.
const LONG: Duration = Duration::from_millis(3_000);
/// The number of commands queued per device before the kill, and again after it.
const WAITING: usize = 5;

pub(super) const SCENARIO: Scenario = Scenario {
    number: 29,
    event: "the holder killed while device commands wait and run",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 20,
    // Allows for lease expiry, after which running commands are redelivered, plus the longest
    // command.
    targets: &[Target { sample: "all commands done", most: Limit::Of(Duration::from_secs(12)) }],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let killed = testbed.follower().await?;
    let (lost, others) = (testbed.devices_on(&killed.name), testbed.others(&killed));
    ensure!(!lost.is_empty(), "{} holds no device", killed.name);
    let elsewhere = testbed.devices_not_on(&killed.name);
    let load = testbed.load(LoadPlan::new(others.clone(), elsewhere.clone())).await?;

    // Clients for the node that will be killed and for a surviving node.
    let (there, here) = (CommandClient::of(&killed)?, CommandClient::of(&others[0])?);
    // Serve the devices concurrently, so that the first long command does not end during the setup.
    let stored = try_join_all(lost.iter().map(async |device| {
        let long = there.store(sleep(device, LONG)).await?;
        let mut queued = Vec::new();
        for _ in 0..WAITING {
            queued.push(there.store(sleep(device, Duration::from_millis(1))).await?);
        }
        anyhow::Ok((long, queued))
    }));
    let (running, queued): (Vec<_>, Vec<_>) = stored.await?.into_iter().unzip();
    let mut waiting = queued.concat();
    // On a slow machine, some may have ended already. The run is valid only if the kill interrupts one.
    wait_until("the long commands have started", SPREAD_TIMEOUT, async || {
        for id in &running {
            let command = here.get(id).await?;
            ensure!(
                matches!(command.state(), CommandState::Running | CommandState::Succeeded),
                "{command:?}"
            );
        }
        Ok(())
    })
    .await?;
    let killed_at = testbed.journal.now();
    killed.kill9()?;
    for device in &lost {
        for _ in 0..WAITING {
            waiting.push(here.store(sleep(device, Duration::from_millis(1))).await?);
        }
    }
    let all = [running.clone(), waiting].concat();
    let done = wait_until("all commands are done", HEAL_TIMEOUT, async || {
        let mut done = Vec::new();
        for id in &all {
            let command = here.get(id).await?;
            ensure!(command.end_time.is_some(), "{command:?}");
            done.push(command);
        }
        Ok(done)
    })
    .await?;
    let took = testbed.journal.now().saturating_sub(killed_at);
    killed.start()?;

    let mut violations = testbed.check(load).await;
    violations.extend(not_once(&done, &testbed.journal.executions()));
    violations.extend(commands_run_in_order(&done, &testbed.journal.executions()));
    violations.extend(disturbed(testbed, &elsewhere, &others, killed_at));
    let again = done.iter().filter(|command| command.attempts > 1).count();
    let validity = Validity::when(again > 0, || "no command was redelivered".to_owned());
    Ok(RunReport::new(validity, violations).measured("all commands done", [took]).counted(
        "sent again",
        again,
        done.len(),
    ))
}

fn sleep(device: &str, length: Duration) -> SendCommandRequest {
    SendCommandRequest {
        payload: Bytes::from(length.as_millis().to_string()),
        ..command_to(device, GROUP, "sleep")
    }
}

/// Returns a violation for each command that failed or whose handler did not run exactly once.
fn not_once(commands: &[Command], executions: &[Execution]) -> Vec<Violation> {
    let mut runs: HashMap<&str, usize> = HashMap::new();
    executions.iter().for_each(|execution| *runs.entry(&execution.request_id).or_default() += 1);
    let runs_of = |command: &Command| {
        runs.get(format!("command-{}", command.command_id).as_str()).copied().unwrap_or_default()
    };
    let wrong =
        commands.iter().filter(|command| command.state() != CommandState::Succeeded || runs_of(command) != 1);
    wrong
        .map(|command| {
            let what = format!("the command ran {} times: {command:?}", runs_of(command));
            Violation::of("commands_run_once_in_an_agent", what)
        })
        .collect()
}
