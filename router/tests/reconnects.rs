//! Devices that lose their connection with calls in flight and then open a new session, often on
//! another node.
//!
//! `own_session` covers resuming the same session, and `detours` covers repeated losses and unusual
//! orderings. `slow_results` covers results that outlast the previous holder or the resume window.

mod detours;
mod own_session;
mod slow_results;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rollcall_proto::device::{self, Attached, attach_request::Frame as Up, attach_response::Frame as Down};
use rollcall_registry::{Registrar, model::ids::NodeId, view::Route};
use rollcall_router::{Call, Failure, Outcome, Reason, Reply, Router, RouterConfig};
use tokio::task::JoinHandle;

use crate::testbed::{
    Cluster, TestNode,
    agent::{Agent, attach, profile},
    call, call_to, call_within,
    registrar::FakeRegistrar,
    wait_until,
};

fn invoke(router: &Router<FakeRegistrar>, call: Call) -> JoinHandle<Result<Reply, Failure>> {
    let router = router.clone();
    tokio::spawn(async move { router.invoke(call).await })
}

async fn failure(call: JoinHandle<Result<Reply, Failure>>) -> Failure {
    call.await.expect("call task should not panic").expect_err("call should fail")
}

async fn reply(call: JoinHandle<Result<Reply, Failure>>) -> Reply {
    call.await.expect("call task should not panic").expect("call should succeed")
}

fn holder(cluster: &Cluster, seen_from: u64) -> Option<NodeId> {
    match cluster.registrar(seen_from).view().route("default", "d") {
        Route::Held { session, .. } => Some(session.node),
        Route::NotConnected | Route::Disabled { .. } => None,
    }
}

/// Attaches a device with instance ID 5 to `node`.
async fn device(cluster: &Cluster, node: u64, capacity: u32) -> (Agent, Attached) {
    let mut agent = Agent::connect(cluster.router(node)).await;
    let attached = agent.attach(1, attach("d", 5, 1, profile(capacity))).await;
    assert!(!attached.resumed);
    (agent, attached)
}

/// Builds the same agent's next attach after a connection loss, with a complete resume report.
fn again(previous: &Attached, number: u64, capacity: u32) -> device::Attach {
    device::Attach {
        cluster_id: previous.cluster_id.clone(),
        newest_epoch: previous.epoch,
        resume_token: previous.resume_token.clone(),
        lists_all: true,
        ..attach("d", 5, number, profile(capacity))
    }
}

/// Replies to a call by token, as a device does for a call from an earlier connection.
async fn replay(agent: &mut Agent, call: &device::Call, payload: &'static [u8]) {
    let call = device::Call { tag: 0, ..call.clone() };
    agent.answer(1, &call, Bytes::from_static(payload)).await;
}

async fn in_flight(cluster: &Cluster, node: u64, calls: usize) {
    wait_until("the calls are in flight", || cluster.router(node).calls_in_flight() == calls).await;
}

#[tokio::test]
async fn call_survives_device_move_to_another_node() {
    let cluster = Cluster::start(3).await;
    let (mut agent, first) = device(&cluster, 2, 4).await;
    let mut calls = Vec::new();
    for origin in 1..=3 {
        let waiting = invoke(cluster.router(origin), call_to("d"));
        calls.push((agent.next_call().await, waiting));
    }
    let never = invoke(cluster.router(1), call_to("d"));
    agent.next_call().await;
    drop(agent);
    let mut agent = Agent::connect(cluster.router(3)).await;
    let mut attach = again(&first, 2, 4);
    attach.running = calls.iter().map(|(call, _)| call.token.clone()).collect();
    let second = agent.attach(1, attach).await;
    assert!(!second.resumed && second.replay && second.epoch > first.epoch);
    let never = failure(never).await;
    assert_eq!((never.reason, never.outcome), (Reason::DeviceLost, Outcome::NotExecuted));
    for (received, waiting) in calls {
        replay(&mut agent, &received, b"x").await;
        let reply = reply(waiting).await;
        assert_eq!((&reply.payload[..], reply.node.as_str()), (&b"x"[..], "n3"));
        assert_eq!(
            reply.epoch.0, first.epoch,
            "reply should have the epoch of the session that executed the call"
        );
    }
    for node in 1..=3 {
        assert_eq!(cluster.router(node).calls_in_flight(), 0);
    }
}

#[tokio::test]
async fn long_result_reaches_caller_through_another_node() {
    let cluster = Cluster::start(3).await;
    let (mut agent, first) = device(&cluster, 2, 1).await;
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    drop(agent);
    let mut agent = Agent::connect(cluster.router(3)).await;
    let mut attach = again(&first, 2, 1);
    attach.finished = vec![received.token.clone()];
    agent.attach(1, attach).await;
    let payload = Bytes::from(vec![7; 500_000]);
    agent.answer(1, &device::Call { tag: 0, ..received }, payload.clone()).await;
    assert_eq!(reply(waiting).await.payload, payload);
}

#[tokio::test]
async fn call_survives_holder_failure() {
    let cluster = Cluster::start(3).await;
    let (mut agent, first) = device(&cluster, 2, 4).await;
    let named = invoke(cluster.router(1), call_to("d"));
    let received_named = agent.next_call().await;
    let grouped = invoke(cluster.router(1), call());
    let received_grouped = agent.next_call().await;
    let never = invoke(cluster.router(1), call_to("d"));
    agent.next_call().await;
    // The holder reports which device it picked for a group call only if the call is long-running.
    let is_reported = || cluster.router(1).link(NodeId(2)).is_some_and(|link| link.picked == 1);
    wait_until("the holder reports the device picked for the group call", is_reported).await;
    cluster.cut(2);
    drop(agent);
    cluster.down(2);
    let mut agent = Agent::connect(cluster.router(3)).await;
    let mut attach = again(&first, 2, 4);
    attach.running = vec![received_named.token.clone(), received_grouped.token.clone()];
    agent.attach(1, attach).await;
    let never = tokio::select! {
        never = failure(never) => never,
        // Keep reading, because the node pings the device before it trusts the resume report.
        frame = agent.next() => panic!("expected nothing, got {frame:?}"),
    };
    assert_eq!((never.reason, never.outcome), (Reason::DeviceLost, Outcome::NotExecuted));
    replay(&mut agent, &received_named, b"x").await;
    replay(&mut agent, &received_grouped, b"y").await;
    assert_eq!(&reply(named).await.payload[..], b"x");
    assert_eq!(&reply(grouped).await.payload[..], b"y");
}

#[tokio::test]
async fn abandoned_attach_does_not_settle_later_calls() {
    let cluster = Cluster::start(3).await;
    let (mut agent, first) = device(&cluster, 2, 1).await;
    agent.answers_pings = false;
    // The device tries the third node, gets no response, and returns to its previous node.
    let gate = cluster.registrar(3).gate.lock().await;
    let mut given_up = Agent::connect(cluster.router(3)).await;
    let _ = given_up.send(1, Up::Attach(again(&first, 2, 1))).await;
    drop(agent);
    let mut agent = Agent::connect(cluster.router(2)).await;
    assert!(agent.attach(1, again(&first, 3, 1)).await.resumed);
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    cluster.cut(2);
    drop(agent);
    wait_until("the link is down", || cluster.router(1).link(NodeId(2)).is_some_and(|link| !link.up)).await;
    // The abandoned attach now commits, before the third node has detected that the device is gone.
    drop(gate);
    wait_until("node 3 holds the device", || holder(&cluster, 1) == Some(NodeId(3))).await;
    let mut agent = Agent::connect(cluster.router(3)).await;
    let mut attach = again(&first, 4, 1);
    attach.running = vec![received.token.clone()];
    agent.attach(1, attach).await;
    assert!(agent.receives_nothing().await && !waiting.is_finished());
    replay(&mut agent, &received, b"x").await;
    assert_eq!(&reply(waiting).await.payload[..], b"x");
}

#[tokio::test]
async fn resume_report_does_not_settle_calls_sent_after_attach() {
    let cluster = Cluster::start(2).await;
    let (agent, first) = device(&cluster, 2, 1).await;
    drop(agent);
    let mut agent = Agent::connect(cluster.router(2)).await;
    assert!(agent.attach(1, again(&first, 2, 1)).await.resumed);
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    cluster.cut(2);
    wait_until("the link is down", || cluster.router(1).link(NodeId(2)).is_some_and(|link| !link.up)).await;
    cluster.restore_links(2);
    wait_until("the link is up again", || cluster.router(1).link(NodeId(2)).is_some_and(|link| link.up))
        .await;
    // The session continues on the same connection with a new epoch.
    cluster.down(2);
    cluster.up(2, 2);
    assert!(matches!(agent.next().await, Down::Attached(renewed) if renewed.epoch > first.epoch));
    for _ in 0..5 {
        assert!(agent.receives_nothing().await && !waiting.is_finished());
    }
    agent.answer(1, &received, Bytes::from_static(b"x")).await;
    assert_eq!(&reply(waiting).await.payload[..], b"x");
}

#[tokio::test]
async fn reply_from_wrong_device_is_ignored() {
    let cluster = Cluster::start(3).await;
    let (mut agent, first) = device(&cluster, 2, 1).await;
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    // A different device, with a valid previous session of its own, claims the call.
    let mut thief = Agent::connect(cluster.router(3)).await;
    let own = thief.attach(1, attach("e", 9, 1, profile(1))).await;
    thief.finish();
    let mut thief = Agent::connect(cluster.router(3)).await;
    let claim = device::Attach { device_id: "e".into(), instance: 9, ..again(&own, 2, 1) };
    assert!(thief.attach(1, claim).await.replay);
    replay(&mut thief, &received, b"forged").await;
    assert!(thief.receives_nothing().await);
    assert!(!waiting.is_finished());
    drop(agent);
    let mut agent = Agent::connect(cluster.router(2)).await;
    let mut attach = again(&first, 2, 1);
    attach.finished = vec![received.token.clone()];
    agent.attach(1, attach).await;
    replay(&mut agent, &received, b"true").await;
    assert_eq!(&reply(waiting).await.payload[..], b"true");
}

#[tokio::test]
async fn calls_from_previous_sessions_count_against_capacity() {
    let cluster = Cluster::start(2).await;
    let (mut agent, first) = device(&cluster, 2, 1).await;
    let previous = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    drop(agent);
    let mut agent = Agent::connect(cluster.router(1)).await;
    let mut attach = again(&first, 2, 1);
    attach.running = vec![received.token.clone()];
    agent.attach(1, attach).await;
    let next = invoke(cluster.router(2), call_to("d"));
    assert!(agent.receives_nothing().await, "device at capacity should receive no call");
    replay(&mut agent, &received, b"x").await;
    reply(previous).await;
    let received = agent.next_call().await;
    agent.answer(1, &received, Bytes::new()).await;
    reply(next).await;
}

#[tokio::test]
async fn capacity_held_by_previous_call_is_released_with_session() {
    let cluster = Cluster::start(2).await;
    let (mut agent, first) = device(&cluster, 1, 2).await;
    let previous = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    drop(agent);
    let mut agent = Agent::connect(cluster.router(2)).await;
    let mut attach = again(&first, 2, 2);
    attach.running = vec![received.token.clone()];
    agent.attach(1, attach.clone()).await;
    let again = Call { idempotent: true, request_id: "again".into(), ..call() };
    let again = invoke(cluster.router(2), again);
    agent.next_call().await;
    assert_eq!(
        cluster.router(2).device_calls(),
        2,
        "call from the previous session should count against capacity"
    );
    // Supersede the session, then drop its connection. Its idempotent call is retried on the new
    // session instead of waiting for a reconnect.
    let mut next = Agent::connect(cluster.router(1)).await;
    next.attach(1, device::Attach { attach_number: 3, ..attach }).await;
    drop(agent);
    wait_until("the session has no calls left", || cluster.router(2).device_calls() == 0).await;
    let repeated = next.next_call().await;
    next.answer(1, &repeated, Bytes::new()).await;
    reply(again).await;
    replay(&mut next, &received, b"x").await;
    reply(previous).await;
}

#[tokio::test]
async fn replayed_result_does_not_free_capacity_of_running_call() {
    let cluster = Cluster::start(2).await;
    let (mut agent, first) = device(&cluster, 2, 2).await;
    let (ends, ended) = (invoke(cluster.router(2), call_to("d")), agent.next_call().await);
    let (runs, running) = (invoke(cluster.router(2), call_to("d")), agent.next_call().await);
    drop(agent);
    let mut agent = Agent::connect(cluster.router(1)).await;
    let mut attach = again(&first, 2, 1);
    attach.running = vec![running.token.clone()];
    attach.finished = vec![ended.token.clone()];
    assert!(agent.attach(1, attach).await.replay);
    let waits = invoke(cluster.router(1), call_to("d"));
    replay(&mut agent, &ended, b"kept").await;
    reply(ends).await;
    assert!(agent.receives_nothing().await, "running call should still count against capacity");
    replay(&mut agent, &running, b"done").await;
    reply(runs).await;
    let received = agent.next_call().await;
    agent.answer(1, &received, Bytes::new()).await;
    reply(waits).await;
}

#[tokio::test]
async fn new_agent_instance_fails_pending_calls_immediately() {
    let cluster = Cluster::start(3).await;
    for node in [2, 3] {
        let (mut agent, _) = device(&cluster, 2, 2).await;
        let here = invoke(cluster.router(2), call_to("d"));
        agent.next_call().await;
        let there = invoke(cluster.router(1), call_to("d"));
        agent.next_call().await;
        drop(agent);
        let mut other = Agent::connect(cluster.router(node)).await;
        other.attach(1, attach("d", 6, 1, profile(1))).await;
        for call in [here, there] {
            let failed = failure(call).await;
            assert_eq!((failed.reason, failed.outcome), (Reason::DeviceLost, Outcome::Unknown));
        }
        other.finish();
        wait_until("the device has no holder", || holder(&cluster, 2).is_none()).await;
    }
}
