//! Scenario 7: the cluster loses its quorum. New devices must be refused with a retry delay. Each
//! node must keep serving its connected devices to local callers, and to forwarded calls until its
//! lease expires.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{bail, ensure};
use futures::FutureExt;
use rand::seq::IndexedRandom;
use rollcall_agent::AgentState;
use rollcall_proto::device::{CloseCode, attach_response::Frame};
use rollcall_registry::{
    faults::Failpoint,
    limits::{LEASE_HEARTBEAT, LEASE_TTL},
};

use super::{
    RunReport, Scenario, Validity,
    scenario_01_follower_killed::{ended_after, failures},
};
use crate::{
    HEAL_TIMEOUT, Node, RawDevice, RawProfile, SPREAD_TIMEOUT,
    history::{CallOutcome, CallRecord, Ending},
    invariants::{FencedNode, Violation, fenced_delivers_nothing},
    testbed::{Environment, LoadPlan, TestBed},
    wait_until,
};

/// How long the cluster has no quorum; longer than a lease.
const OUTAGE: Duration = Duration::from_secs(6);
/// For this long after the loss, every lease is still valid regardless of when it was last renewed.
const MIN_LEASE_REMAINING: Duration = LEASE_HEARTBEAT;

pub(super) const SCENARIO: Scenario = Scenario {
    number: 7,
    event: "quorum lost",
    environments: &[Environment::Loopback, Environment::Faults],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    if testbed.environment().has_faults() { all_cut_off(testbed).await } else { one_left(testbed).await }
}

/// Runs the variant in which two of the three nodes are killed.
async fn one_left(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let running = testbed.cluster.running();
    let Some(last) = running.choose(&mut testbed.rng).cloned() else { bail!("no node is running") };
    let own = testbed.devices_on(&last.name);
    ensure!(!own.is_empty(), "{} holds no device", last.name);
    let load = testbed.load(LoadPlan::new(vec![last.clone()], own)).await?;

    let lost_at = testbed.journal.now();
    let lost = testbed.others(&last);
    lost.iter().try_for_each(|node| node.kill9())?;
    let without = Leaderless::watch(&[last], lost_at).await?;
    lost.iter().try_for_each(|node| node.start())?;

    let mut violations = testbed.check(load).await;
    let calls = testbed.journal.calls();
    let affected = ended_after(&calls, lost_at);
    violations.extend(failures(&affected));
    Ok(without.outcome("loss known", violations, &affected))
}

/// Runs the variant in which Raft is cut between all nodes while links stay up, so that forwarded
/// calls are served until the holder's lease expires.
async fn all_cut_off(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let nodes = testbed.cluster.running();
    let called = testbed.device_ids();
    let held_by = |device: &str| match testbed.devices.iter().find(|held| held.device_id == device)?.state() {
        AgentState::Attached { node, .. } => Some(node),
        _ => None,
    };
    let holders: Vec<_> = called.iter().map(|device| (device.clone(), held_by(device))).collect();
    let load = testbed.load(LoadPlan::new(nodes.clone(), called)).await?;

    let lost_at = testbed.journal.now();
    testbed.cluster.switch(&[Failpoint::RaftCut]).await?;
    let fenced_from = testbed.journal.now() + LEASE_TTL;
    let without = Leaderless::watch(&nodes, lost_at).await?;
    let until = testbed.journal.now();
    testbed.cluster.switch(&[]).await?;

    let mut violations = testbed.check(load).await;
    let calls = testbed.journal.calls();
    let fenced = nodes.iter().map(|node| FencedNode {
        node: node.name.clone(),
        from: fenced_from,
        to: until,
        serves_own: true,
    });
    let executions = testbed.journal.executions();
    violations.extend(fenced_delivers_nothing(&calls, &executions, &fenced.collect::<Vec<_>>()));
    let affected = ended_after(&calls, lost_at);
    let is_own = |call: &&CallRecord| holders.contains(&(call.device_id.clone(), Some(call.through.clone())));
    let (own, forwarded): (Vec<_>, Vec<_>) = affected.into_iter().partition(is_own);
    violations.extend(failures(&own));
    violations.extend(wrongly_refused(&forwarded, lost_at + MIN_LEASE_REMAINING));
    let late: Vec<_> = forwarded.iter().filter(|call| (fenced_from..until).contains(&call.sent_at)).collect();
    let refused = late.iter().filter(|call| is_fenced(call)).count();
    if refused == 0 {
        let why = format!("none of {} forwarded calls was refused after the lease expired", forwarded.len());
        return Ok(RunReport::new(Validity::Inconclusive(why), violations));
    }
    // Followers detect the loss of quorum only through their leases, because the previous leader
    // still responds on its links.
    let outcome = without.outcome("loss known by all who are cut off", violations, &own);
    Ok(outcome.counted("forwards refused after the lease", refused, late.len()))
}

fn is_fenced(call: &CallRecord) -> bool {
    let not_executed = call.ending().filter(|ending| ending.known() == CallOutcome::NotExecuted);
    not_executed.and_then(Ending::reason) == Some("HOLDER_FENCED")
}

/// Returns a violation for each forwarded call that failed, unless it failed with `HOLDER_FENCED`
/// after `held_until`.
fn wrongly_refused(forwarded: &[&CallRecord], held_until: Duration) -> Vec<Violation> {
    let is_right = |call: &CallRecord| {
        let ended_at = call.ended.as_ref().map(|(at, _)| *at);
        call.ending().is_some_and(Ending::is_reply) || is_fenced(call) && ended_at > Some(held_until)
    };
    let wrong = forwarded.iter().filter(|call| !is_right(call));
    wrong.map(|call| Violation::of("forwards_go_on_until_the_lease_ends", format!("{call:?}"))).collect()
}

/// Observations of nodes without a quorum.
struct Leaderless {
    known: Duration,
    connects: usize,
    violations: Vec<Violation>,
}

impl Leaderless {
    /// Waits until `nodes` report that there is no quorum. Then tries to attach a device to each
    /// node in turn and probes the node's readiness, until well after the leases have expired.
    async fn watch(nodes: &[Arc<Node>], lost_at: Duration) -> anyhow::Result<Self> {
        let since = Instant::now();
        wait_until("all nodes report that there is no quorum", HEAL_TIMEOUT, async || {
            for node in nodes {
                let cluster = node.api()?.cluster().await?;
                ensure!(!cluster.has_quorum, "{}: {cluster:?}", node.name);
            }
            Ok(())
        })
        .await?;
        let mut seen = Self { known: since.elapsed(), connects: 0, violations: Vec::new() };
        // The first node to detect the loss of quorum is briefly not ready, because the peers that
        // it queried have not detected the loss yet. Wait until all nodes are ready.
        wait_until("all nodes report that they are ready", SPREAD_TIMEOUT, async || {
            for node in nodes {
                check_ready(node).await?;
            }
            Ok(())
        })
        .await?;
        for node in nodes.iter().cycle() {
            if since.elapsed() >= OUTAGE {
                break;
            }
            seen.connects += 1;
            let name = format!("nobody-{lost_at:?}-{}", seen.connects);
            seen.violations.extend(not_refused(node, &name).await?);
            if let Err(error) = check_ready(node).await {
                seen.violations.push(Violation::of("endpoints_stay", format!("{error:#}")));
            }
        }
        Ok(seen)
    }

    /// Builds the report. `known` names the detection time sample, and `own` are the calls whose
    /// origin was also the holder.
    fn outcome(self, known: &'static str, mut violations: Vec<Violation>, own: &[&CallRecord]) -> RunReport {
        violations.extend(self.violations);
        let validity = Validity::when(own.len() >= 50 && self.connects > 0, || {
            format!("{} calls, {} connects", own.len(), self.connects)
        });
        let took = own.iter().filter(|call| call.is_quick()).filter_map(|call| call.took());
        RunReport::new(validity, violations)
            .measured(known, [self.known])
            .measured("call on own devices", took)
    }
}

async fn check_ready(node: &Node) -> anyhow::Result<()> {
    let (status, body) = node.get("/readyz").await?;
    ensure!(status == 200, "{}: {status} {body}", node.name);
    Ok(())
}

/// Attempts to attach, and returns a violation unless the node refuses with `Unavailable` and a
/// retry delay.
async fn not_refused(node: &Node, name: &str) -> anyhow::Result<Option<Violation>> {
    let mut device = RawDevice::handshake(&node.device_url()).await?;
    let profile = RawProfile::new(name, "nobody");
    let wrong = match device.refused(1, &profile).await {
        Ok(Frame::AttachRefused(refused))
            if refused.code() == CloseCode::Unavailable && refused.retry_after.is_some() =>
        {
            return Ok(None);
        }
        Ok(frame) => format!("the device received {frame:?}"),
        Err(error) => format!("{error:#}"),
    };
    Ok(Some(Violation::of("connects_are_refused_with_retry_after", wrong)))
}
