//! Idempotent calls are retried automatically, share one execution, and are served from stored
//! results.

use std::time::Duration;

use bytes::Bytes;
use rollcall_proto::device::attach_response::Frame as Down;
use rollcall_registry::model::ids::NodeId;
use rollcall_router::{Call, Outcome, Reason};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call, call_to, call_within,
    pending_call::{failure, invoke, reply},
    wait_until,
};

fn named(request_id: &str, payload: &'static str) -> Call {
    Call {
        idempotent: true,
        request_id: request_id.into(),
        payload: Bytes::from_static(payload.as_bytes()),
        ..call_to("d")
    }
}

async fn in_flight(cluster: &Cluster, node: u64, calls: usize) {
    wait_until("the calls are in flight", || cluster.router(node).calls_in_flight() == calls).await;
}

#[tokio::test]
async fn duplicate_calls_execute_once_from_any_origin() {
    let cluster = Cluster::start(3).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 4).await;
    let first = invoke(cluster.router(1), named("r", "x"));
    let received = agent.next_call().await;
    let more: Vec<_> = (1..=3).map(|node| invoke(cluster.router(node), named("r", "x"))).collect();
    assert!(agent.receives_nothing().await, "duplicate of a running call should not reach the device");
    agent.answer(1, &received, Bytes::from_static(b"y")).await;
    assert_eq!(&reply(first).await.payload[..], b"y");
    for waiting in more {
        assert_eq!(&reply(waiting).await.payload[..], b"y");
    }
    let replayed = reply(invoke(cluster.router(3), named("r", "x"))).await;
    assert_eq!((&replayed.payload[..], replayed.epoch.0), (&b"y"[..], received.epoch));
    assert!(agent.receives_nothing().await, "duplicate of a finished call should not reach the device");
}

#[tokio::test]
async fn reused_request_id_with_different_payload_conflicts() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 4).await;
    let first = invoke(cluster.router(1), named("r", "x"));
    let received = agent.next_call().await;
    for node in 1..=2 {
        let failed = failure(invoke(cluster.router(node), named("r", "other"))).await;
        assert_eq!((failed.reason, failed.outcome), (Reason::RequestIdConflict, Outcome::NotExecuted));
    }
    agent.answer(1, &received, Bytes::new()).await;
    reply(first).await;
    let failed = failure(invoke(cluster.router(1), named("r", "other"))).await;
    assert_eq!(failed.reason, Reason::RequestIdConflict);
    assert!(agent.receives_nothing().await);
}

#[tokio::test]
async fn non_idempotent_calls_are_not_deduplicated() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 4).await;
    let calls: Vec<_> = (0..2).map(|_| invoke(cluster.router(1), call_to("d"))).collect();
    for _ in 0..2 {
        let received = agent.next_call().await;
        agent.answer(1, &received, Bytes::new()).await;
    }
    for call in calls {
        reply(call).await;
    }
}

#[tokio::test]
async fn handler_is_cancelled_only_after_last_caller_leaves() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 4).await;
    let first = invoke(cluster.router(1), named("r", "x"));
    let received = agent.next_call().await;
    let second = invoke(cluster.router(1), named("r", "x"));
    in_flight(&cluster, 1, 2).await;
    assert!(agent.receives_nothing().await);
    first.abort();
    assert!(agent.receives_nothing().await, "handler should not be cancelled while a caller waits");
    second.abort();
    match agent.next().await {
        Down::Cancel(cancel) => assert_eq!(cancel.tag, received.tag),
        other => panic!("expected Cancel, got {other:?}"),
    }
}

#[tokio::test]
async fn retry_after_link_failure_joins_running_execution() {
    let cluster = Cluster::start(3).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 4).await;
    let waiting = invoke(cluster.router(1), named("r", "x"));
    let received = agent.next_call().await;
    cluster.cut(2);
    wait_until("the link is down", || cluster.router(1).link(NodeId(2)).is_some_and(|link| !link.up)).await;
    cluster.restore_links(2);
    wait_until("the link is up", || cluster.router(1).link(NodeId(2)).is_some_and(|link| link.up)).await;
    assert!(agent.receives_nothing().await, "device should receive neither a Cancel nor a duplicate call");
    agent.answer(1, &received, Bytes::from_static(b"y")).await;
    let reply = reply(waiting).await;
    assert_eq!((&reply.payload[..], reply.attempts), (&b"y"[..], 2));
}

#[tokio::test]
async fn retry_through_another_origin_joins_running_execution() {
    let cluster = Cluster::start(3).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 4).await;
    let lost = invoke(cluster.router(1), named("r", "x"));
    let received = agent.next_call().await;
    // Cutting the proxy in front of node 2 breaks node 1's link to it.
    cluster.cut(2);
    wait_until("the link is down", || cluster.router(1).link(NodeId(2)).is_some_and(|link| !link.up)).await;
    lost.abort();
    cluster.restore_links(2);
    wait_until("the link is up", || cluster.router(3).link(NodeId(2)).is_some_and(|link| link.up)).await;
    let again = invoke(cluster.router(3), named("r", "x"));
    assert!(agent.receives_nothing().await, "duplicate of a running call should not reach the device");
    agent.answer(1, &received, Bytes::from_static(b"y")).await;
    assert_eq!(&reply(again).await.payload[..], b"y");
}

#[tokio::test]
async fn call_from_lost_session_is_retried_in_next_session() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::connect(cluster.router(2)).await;
    agent.attach(1, attach("d", 5, 1, profile(1))).await;
    let waiting = invoke(cluster.router(1), named("r", "x"));
    agent.next_call().await;
    drop(agent);
    // A different agent process cannot report whether the previous one executed the call.
    let mut agent = Agent::connect(cluster.router(2)).await;
    let attached = agent.attach(1, attach("d", 6, 1, profile(1))).await;
    let received = agent.next_call().await;
    assert_eq!(received.epoch, attached.epoch);
    agent.answer(1, &received, Bytes::from_static(b"y")).await;
    let reply = reply(waiting).await;
    assert_eq!((&reply.payload[..], reply.epoch.0), (&b"y"[..], attached.epoch));
}

#[tokio::test]
async fn group_call_is_retried_on_another_device() {
    let cluster = Cluster::start(2).await;
    let mut first = Agent::attached(cluster.router(1), "d1", 1).await;
    let waiting = invoke(cluster.router(1), Call { idempotent: true, ..call() });
    first.next_call().await;
    let mut second = Agent::attached(cluster.router(2), "d2", 1).await;
    drop(first);
    let received = second.next_call().await;
    second.answer(1, &received, Bytes::new()).await;
    assert_eq!(reply(waiting).await.device_id, "d2");
}

#[tokio::test(start_paused = true)]
async fn outcome_is_unknown_if_device_never_reconnects() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 1).await;
    let waiting =
        invoke(cluster.router(1), Call { idempotent: true, ..call_within("d", Duration::from_secs(60)) });
    agent.next_call().await;
    drop(agent);
    let failed = failure(waiting).await;
    assert_eq!((failed.reason, failed.outcome), (Reason::DeviceLost, Outcome::Unknown));
}
