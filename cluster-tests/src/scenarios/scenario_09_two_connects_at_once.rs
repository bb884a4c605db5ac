//! Scenario 9: one device connects to two nodes concurrently. Exactly one connection must win. The
//! other must be closed as superseded and receive no further calls.

use std::time::Duration;

use anyhow::ensure;
use futures::FutureExt;
use rand::Rng;
use rollcall_agent::{AgentState, CloseCode};
use tokio::time::Instant;

use super::{Limit, RunReport, Scenario, Target, Validity};
use crate::{
    DeviceBuilder, HEAL_TIMEOUT, TestDevice,
    history::Observation,
    invariants::Violation,
    testbed::{Environment, GROUP, LoadPlan, TestBed},
    wait_until,
};

/// The maximum delay of the second connect, as a multiple of a measured connect time. With this
/// value, the losing connection gets a session in some runs and not in others, on both fast and
/// busy machines.
const MAX_APART: f64 = 2.0;

pub(super) const SCENARIO: Scenario = Scenario {
    number: 9,
    event: "the same device connects on two nodes at once",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 20,
    targets: &[Target { sample: "loser told", most: Limit::Of(Duration::from_secs(1)) }],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let name = format!("twin-{}", testbed.rng.random::<u32>());
    let nodes = testbed.cluster.running();
    // Start calling and reading the device before it exists.
    let called = testbed.device_ids().into_iter().take(1).chain([name.clone()]);
    let load = testbed.load(LoadPlan::new(nodes.clone(), called.collect())).await?;
    let connect_started = Instant::now();
    let probe = DeviceBuilder::new(&format!("{name}-before"), GROUP).attach(&[nodes[1].device_url()]).await?;
    let apart = connect_started.elapsed().mul_f64(testbed.rng.random_range(0.0..MAX_APART));
    probe.shutdown().await;
    let begun_at = testbed.journal.now();
    let twin = |node: usize| {
        DeviceBuilder::new(&name, GROUP)
            .capacity(8)
            .journal(&testbed.journal)
            .start(&[nodes[node].device_url()])
    };
    let one = twin(0);
    tokio::time::sleep(apart).await;
    let other = twin(1);

    let (winner, loser) =
        wait_until("one connection is attached and the other is superseded", HEAL_TIMEOUT, async || {
            let lost = |device: &TestDevice| {
                matches!(device.state(), AgentState::Refused { code: CloseCode::Superseded, .. })
            };
            ensure!(lost(&one) != lost(&other), "agent states are {:?} and {:?}", one.state(), other.state());
            let (winner, loser) = if lost(&one) { (&other, &one) } else { (&one, &other) };
            ensure!(winner.state().is_attached(), "the winner is {:?}", winner.state());
            Ok((winner, loser))
        })
        .await?;
    let superseded_at = testbed.journal.now();
    let (node, epoch) = winner.attached(HEAL_TIMEOUT).await?;
    let counted = loser.started();
    // Once calls in flight to the loser have ended, every call must reach the winner.
    wait_until("calls through every node reach the winning connection", HEAL_TIMEOUT, async || {
        for through in &nodes {
            let answer = through.api()?.echo(GROUP, &name).await?;
            ensure!(answer.epoch == epoch && answer.node == node, "{answer:?}");
        }
        Ok(())
    })
    .await?;
    let mut violations = Vec::new();
    if loser.started() > counted {
        let what =
            format!("the losing connection ran {} calls after it was superseded", loser.started() - counted);
        violations.push(Violation::of("only_the_winner_is_called", what));
    }

    let opened: Vec<_> = testbed
        .journal
        .owners()
        .into_iter()
        .filter(|record| record.device_id == name && matches!(record.observation, Observation::Opened(_)))
        .collect();
    let validity = Validity::when(opened.len() >= 2, || {
        format!("only {} of the two connections got a session", opened.len())
    });
    // Measure from the time at which the later session was opened. If the losing connection never
    // gets a session, it is refused immediately.
    let both = opened.iter().map(|record| record.to).max().unwrap_or(begun_at);
    let (twins, notice_delay) = ([one, other], superseded_at.saturating_sub(both));
    let [first, second] = twins;
    tokio::join!(first.shutdown(), second.shutdown());
    violations.extend(testbed.check(load).await);
    let answered = testbed.journal.calls().iter().any(|call| call.device_id == name);
    ensure!(answered, "no call was sent to the duplicated device");
    Ok(RunReport::new(validity, violations).measured("loser told", [notice_delay]))
}
