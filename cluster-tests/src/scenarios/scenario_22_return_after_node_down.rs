//! Scenario 22: a paused node resumes after being marked down. It must reannounce the sessions of
//! its open streams, except for devices that have since left or attached to another node.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::FutureExt;
use rollcall_proto::api::NodeState;
use tokio::task::JoinHandle;

use super::{RunReport, Scenario, Validity};
use crate::{
    DeviceBuilder, HEAL_TIMEOUT, RawDevice, RawProfile, SPREAD_TIMEOUT,
    invariants::Violation,
    testbed::{Environment, GROUP, LoadPlan, TestBed},
    wait_until,
};

/// How long the node is observed after it is up again.
const WATCHED: Duration = Duration::from_secs(2);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 22,
    event: "a node returns after its NodeDown",
    environments: &[Environment::PatientDevices],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

/// Responds only to pings, until the node closes the stream.
fn stay(mut device: RawDevice) -> JoinHandle<()> {
    tokio::spawn(async move { while let Ok(Some(_)) = device.recv_within(HEAL_TIMEOUT).await {} })
}

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let paused = testbed.follower().await?;
    let others = testbed.others(&paused);
    let (stays, moves) =
        (format!("stays-{:?}", testbed.journal.now()), format!("moves-{:?}", testbed.journal.now()));
    // These two streams are still open when the node resumes.
    let (one, first) = RawDevice::attached(&paused.device_url(), &RawProfile::new(&stays, "streams")).await?;
    let (other, second) =
        RawDevice::attached(&paused.device_url(), &RawProfile::new(&moves, "streams")).await?;
    let streams = [stay(one), stay(other)];
    let all = testbed.device_ids();
    let load = testbed.load(LoadPlan::new(others.clone(), all)).await?;
    // A third device leaves while the node is paused.
    let leaves = format!("leaves-{:?}", testbed.journal.now());
    let (leaver, _) = RawDevice::attached(&paused.device_url(), &RawProfile::new(&leaves, "streams")).await?;

    paused.pause()?;
    let detaching = tokio::spawn(leaver.leave());
    wait_until("the paused node is marked down", HEAL_TIMEOUT, async || {
        let nodes = others[0].api()?.nodes().await?;
        let seen = nodes.iter().find(|node| node.name == paused.name).map(|node| node.state());
        ensure!(seen == Some(NodeState::Down), "{} is {seen:?}", paused.name);
        Ok(())
    })
    .await?;
    // Another instance of the second device attaches to a different node.
    let successor = DeviceBuilder::new(&moves, GROUP).attach(&[others[0].device_url()]).await?;
    let (successor_node, successor_epoch) = successor.attached(SPREAD_TIMEOUT).await?;
    ensure!(
        successor_epoch > second.epoch,
        "new epoch {successor_epoch} should be greater than {}",
        second.epoch
    );
    let since = Instant::now();
    paused.resume()?;
    testbed.cluster.settled(HEAL_TIMEOUT).await?;
    let announced =
        wait_until("the session of the surviving stream is reannounced", HEAL_TIMEOUT, async || {
            let session =
                others[0].api()?.device(&stays).await?.session.context("the device has no session")?;
            ensure!(session.node == paused.name && session.epoch > first.epoch, "{session:?}");
            Ok(since.elapsed())
        })
        .await;
    tokio::time::sleep(WATCHED).await;

    let (announced, mut violations) = match announced {
        Ok(after) => (Some(after), Vec::new()),
        Err(error) => (None, vec![Violation::of("live_streams_are_announced_again", format!("{error:#}"))]),
    };
    for node in testbed.cluster.running() {
        let session = node.api()?.device(&moves).await?.session;
        let at = session.map(|session| (session.node, session.epoch));
        if at != Some((successor_node.clone(), successor_epoch)) {
            let what = format!(
                "{} reports {moves} at {at:?}, expected {successor_node} with epoch {successor_epoch}",
                node.name
            );
            violations.push(Violation::of("no_session_is_stolen", what));
        }
        if let Some(session) = node.api()?.device(&leaves).await?.session {
            let what =
                format!("{} reports a session for the detached device {leaves}: {session:?}", node.name);
            violations.push(Violation::of("only_live_streams_are_announced_again", what));
        }
    }
    successor.shutdown().await;
    detaching.await?;
    streams.iter().for_each(JoinHandle::abort);
    violations.extend(testbed.check(load).await);
    Ok(RunReport::new(Validity::Valid, violations).measured("announced again", announced))
}
