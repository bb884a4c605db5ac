//! Tests of group calls that only some of the group's devices can receive.

use std::{collections::BTreeMap, time::Duration};

use rollcall_proto::device::{self, RefusedReason, attach_request::Frame as Up};
use rollcall_registry::model::ids::NodeId;
use rollcall_router::{Call, CallFilter, CallSize, Mismatch, MismatchCause, Outcome, Reason};
use tokio::time::Instant;

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call,
    pending_call::{failure, invoke, reply},
    wait_until,
};

#[derive(Debug)]
struct NoActions;

impl CallFilter for NoActions {
    fn mismatch(&self, _: &str, _: CallSize) -> Option<Mismatch> {
        Some(Mismatch { cause: MismatchCause::Action, subscribe_deadline: None })
    }
}

/// Stands for a device that reconnects in a loop, and is therefore always new.
#[derive(Debug)]
struct AlwaysNew;

impl CallFilter for AlwaysNew {
    fn mismatch(&self, _: &str, _: CallSize) -> Option<Mismatch> {
        let subscribe_deadline = Some(Instant::now() + Duration::from_secs(5));
        Some(Mismatch { cause: MismatchCause::Action, subscribe_deadline })
    }
}

#[tokio::test]
async fn matching_devices_share_the_calls_evenly() {
    let cluster = Cluster::start(1).await;
    for number in 1..=20 {
        let action = if number <= 16 { "other" } else { "echo" };
        let profile = device::Profile { actions: vec![action.into()], ..profile(1) };
        let mut agent = Agent::connect(cluster.router(1)).await;
        agent.attach(1, attach(&number.to_string(), number, 1, profile)).await;
        agent.echo();
    }
    let mut calls = BTreeMap::<_, u32>::new();
    for _ in 0..1_000 {
        *calls.entry(reply(invoke(cluster.router(1), call())).await.device_id).or_default() += 1;
    }
    assert!(calls.values().all(|count| (200..300).contains(count)), "{calls:?}");
}

#[tokio::test]
async fn filtered_device_gets_no_group_call() {
    let cluster = Cluster::start(2).await;
    let mut filtered = Agent::attached(cluster.router(2), "filtered", 1).await;
    filtered.set_filter(NoActions);
    assert_eq!(failure(invoke(cluster.router(1), call())).await.reason, Reason::ActionUnknown);
    Agent::attached(cluster.router(2), "working", 1).await.echo();
    for key in 0..8 {
        let call = Call { affinity_key: Some(key.to_string()), ..call() };
        assert_eq!(reply(invoke(cluster.router(1), call)).await.device_id, "working");
    }
    assert!(filtered.receives_nothing().await);
}

#[tokio::test]
async fn mismatch_is_retryable_while_another_holder_is_unreachable() {
    let cluster = Cluster::start(2).await;
    let mut filtered = Agent::attached(cluster.router(1), "filtered", 1).await;
    filtered.set_filter(NoActions);
    let _working = Agent::attached(cluster.router(2), "working", 1).await;
    cluster.cut(2);
    wait_until("the link is down", || cluster.router(1).link(NodeId(2)).is_some_and(|link| !link.up)).await;
    assert_eq!(failure(invoke(cluster.router(1), call())).await.reason, Reason::HolderUnreachable);
}

#[tokio::test]
async fn call_moves_within_a_node_when_its_device_unsubscribes() {
    for reason in [RefusedReason::ActionUnknown, RefusedReason::Stopping] {
        let cluster = Cluster::start(1).await;
        let mut first = Agent::attached(cluster.router(1), "first", 1).await;
        let waiting = invoke(cluster.router(1), call());
        let tag = first.next_call().await.tag;
        Agent::attached(cluster.router(1), "second", 1).await.echo();
        first.set_filter(NoActions);
        let refused = device::Refused { tag, reason: reason.into(), message: String::new() };
        let _ = first.send(1, Up::Refused(refused)).await;
        assert_eq!(reply(waiting).await.device_id, "second");
    }
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_subscription_is_bounded() {
    for affinity_key in [None, Some("key".to_owned())] {
        for (timeout_seconds, wait_millis) in [(2, 1_000..1_010), (30, 5_000..5_010)] {
            let cluster = Cluster::start(1).await;
            let mut device = Agent::attached(cluster.router(1), "new", 1).await;
            device.set_filter(AlwaysNew);

            let arrived = Instant::now();
            let deadline = arrived + Duration::from_secs(timeout_seconds);
            let call = Call { affinity_key: affinity_key.clone(), arrived, deadline, ..call() };
            let refused = failure(invoke(cluster.router(1), call)).await;
            assert_eq!((refused.reason, refused.outcome), (Reason::ActionUnknown, Outcome::NotExecuted));
            assert_eq!(refused.retry_after, None);
            assert!(wait_millis.contains(&arrived.elapsed().as_millis()), "{:?}", arrived.elapsed());
        }
    }
}
