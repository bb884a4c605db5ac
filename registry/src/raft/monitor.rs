//! The task that probes the other members and checks the data directory, and that makes a leader
//! step down for a better one. See [`crate::health`] for the decisions.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use futures::{StreamExt, future, stream::FuturesUnordered};
use tokio::time::{Instant, Interval, MissedTickBehavior, sleep, timeout};

use super::{leader::client::LeaderClient, network::channels::Purpose};
use crate::{
    clock::{self, BootInstant},
    health::{
        Health,
        path::ProbeTime,
        peers::{
            Report,
            successor::{StepDownCause, Successor},
        },
    },
    limits::{
        DATA_DIR_CHECK, HAND_OVER_TIMEOUT, LEADER_TASKS_EVERY, PADDED_PROBE_INTERVAL, PEER_CONNECT_TIMEOUT,
        PROBE_BUSY_CHECK, PROBE_BUSY_LAG, PROBE_INTERVAL, PROBE_TIMEOUT, STEP_DOWN_AFTER,
        STEP_DOWN_OPTIONAL_AFTER,
    },
    metrics::{CLOCK_OFFSET, LEADER_STEP_DOWNS},
    model::ids::NodeId,
    runtime,
    storage::DataDir,
};

/// Runs until the task is aborted.
pub(super) async fn run(client: LeaderClient, dir: DataDir) {
    future::join4(
        probe_members(&client),
        probe_with_padding(&client),
        supervise(&client),
        check_data_dir(&client.health, dir),
    )
    .await;
}

fn ticks(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Probes each other member periodically, with at most one probe in flight per member.
async fn probe_members(client: &LeaderClient) {
    let me = client.consensus.member_id().node;
    let mut ticks = ticks(PROBE_INTERVAL);
    let mut probes = FuturesUnordered::new();
    let mut in_flight = BTreeSet::new();
    loop {
        tokio::select! {
            biased;
            Some((node, response)) = probes.next() => {
                in_flight.remove(&node);
                if let Some((report, time)) = response {
                    client.health.with_peers(|peers, now| peers.responded(node, report, time, now));
                    compare_clocks(&client.health);
                }
            }
            _ = ticks.tick() => {
                let membership = client.consensus.metrics().membership_config;
                let members: Vec<NodeId> = membership.nodes().map(|(id, _)| NodeId(*id)).collect();
                let voters = membership.voter_ids().map(NodeId).collect();
                client.health.with_peers(|peers, _| peers.set_members(me, &members, voters));
                compare_clocks(&client.health);
                for node in members {
                    if node != me && in_flight.insert(node) {
                        probes.push(async move { (node, probe(client, node).await) });
                    }
                }
            }
        }
    }
}

/// Returns the report of `node` and the round-trip time, or `None` if it did not respond.
async fn probe(client: &LeaderClient, node: NodeId) -> Option<(Report, ProbeTime)> {
    let sent = Instant::now();
    let mut busy = Duration::ZERO;
    let mut response = pin!(timeout(PROBE_TIMEOUT, client.probe_at(node)));
    loop {
        let began = Instant::now();
        let result = timeout(PROBE_BUSY_CHECK, &mut response).await;
        if began.elapsed() > PROBE_BUSY_CHECK + PROBE_BUSY_LAG {
            busy += began.elapsed();
        }
        if let Ok(result) = result {
            return Some((result.ok()?.ok()?, ProbeTime { round_trip: sent.elapsed(), busy }));
        }
    }
}

/// Sends rounds of padded probes, without a delay while any of them is lost.
async fn probe_with_padding(client: &LeaderClient) {
    loop {
        let targets = client.health.with_peers(|peers, now| peers.padded_probe_targets(now));
        let lost = future::join_all(targets.into_iter().map(|node| padded_probe(client, node))).await;
        if !lost.contains(&true) {
            sleep(PADDED_PROBE_INTERVAL).await;
        }
    }
}

/// Sends one padded probe and records the result. Returns whether it was lost.
async fn padded_probe(client: &LeaderClient, node: NodeId) -> bool {
    let sent = Instant::now();
    let result = timeout(PROBE_TIMEOUT, client.padded_probe_at(node)).await;
    // A refusal is not a loss. A connect timeout is, because a TLS handshake has large packets too.
    let is_lost = !matches!(result, Ok(Ok(()))) && sent.elapsed() >= PEER_CONNECT_TIMEOUT;
    if is_lost {
        // TCP's backoff would keep the connection blocked after the fault has ended.
        client.channels.close(node, Purpose::PaddedProbe);
    }
    if client.health.with_peers(|peers, now| peers.record_padded_probe(node, is_lost, now)) {
        tracing::warn!(%node, "large packets to or from a peer are lost: check the network's MTU");
    }
    is_lost
}

fn compare_clocks(health: &Health) {
    let offset = health.with_peers(|peers, now| clock::compare_with(peers.voter_clocks(now), now));
    metrics::gauge!(CLOCK_OFFSET).set(offset);
}

/// Checks this leader's quorum, logs changes of this node's impairment, and transfers leadership once a
/// better leader has been available for long enough.
async fn supervise(client: &LeaderClient) {
    let LeaderClient { consensus, health, .. } = client;
    let mut ticks = ticks(LEADER_TASKS_EVERY);
    let mut impairment = None;
    let mut successor_since = None;
    loop {
        ticks.tick().await;
        let has_quorum = consensus.leads_with_quorum();
        if has_quorum {
            health.record_leader_contact();
        }
        check_progress(client, has_quorum);
        let current = health.impairment();
        if current != impairment {
            match current {
                Some(cause) => tracing::warn!(%cause, "this node is impaired and gives up its lease"),
                None => tracing::info!("this node is no longer impaired"),
            }
            impairment = current;
        }
        let has_failed = health.is_unfit_to_lead();
        let draining: Vec<_> = client.view.nodes().iter().filter(|it| it.draining).map(|it| it.id).collect();
        let successor = health.with_peers(|peers, now| peers.successor(has_failed, &draining, now));
        let Some(Successor { node, cause }) = successor.filter(|_| has_quorum) else {
            successor_since = None;
            continue;
        };
        let (patience, reason) = match cause {
            StepDownCause::Impaired => (Duration::ZERO, "its storage or network has failed"),
            StepDownCause::Unreachable => (STEP_DOWN_AFTER, "the other voters cannot reach its peer port"),
            StepDownCause::FewerConnections => {
                (STEP_DOWN_OPTIONAL_AFTER, "another voter is connected to more voters")
            }
        };
        let now = BootInstant::now();
        if now.since(*successor_since.get_or_insert(now)) >= patience && consensus.is_caught_up(node) {
            tracing::warn!(successor = %node, reason, "this node steps down as the leader");
            metrics::counter!(LEADER_STEP_DOWNS).increment(1);
            consensus.hand_over_to(node, HAND_OVER_TIMEOUT).await;
            successor_since = None;
        }
    }
}

/// Makes a leader fall silent if it has no quorum or cannot commit. It cannot transfer leadership
/// instead, because a successor would need all of its entries.
fn check_progress(client: &LeaderClient, has_quorum: bool) {
    let LeaderClient { consensus, health, .. } = client;
    health.record_committed(consensus.committed());
    // The followers of a new leader respond only once they have written their votes.
    let is_leader = consensus.leader() == Some(consensus.member_id().node)
        && !health.writes().is_election_in_progress(BootInstant::now());
    let is_stalled = health.has_commit_stalled(consensus.uncommitted_after().filter(|_| is_leader));
    let was_quiet = health.is_quiet();
    health.record_quorum_check(is_stalled || (is_leader && !has_quorum));
    if is_stalled && has_quorum && health.is_quiet() && !was_quiet {
        let reason =
            "its heartbeats reach the other voters, but its log entries do not: check the network's MTU";
        tracing::warn!(reason, "this node steps down as the leader");
        metrics::counter!(LEADER_STEP_DOWNS).increment(1);
    }
}

/// Periodically checks that the files which this process opened are still in the data directory.
async fn check_data_dir(health: &Health, dir: DataDir) {
    let mut ticks = ticks(DATA_DIR_CHECK);
    let mut original = None;
    loop {
        ticks.tick().await;
        let checked = dir.clone();
        // An I/O error proves nothing. If the disk has failed, the next write stops the node.
        if let Ok(Ok(found)) = runtime::spawn_blocking(move || checked.fingerprint()).await {
            health.set_data_lost(*original.get_or_insert(found) != found);
        }
    }
}
