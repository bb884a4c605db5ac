//! Calls pinned to one local session are attempted at most once.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rollcall_registry::model::ids::Epoch;
use rollcall_router::{Call, Failure, HandlerStart, Outcome, Reason, Reply};
use tokio::task::JoinHandle;

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call_to,
    pending_call::{failure, reply},
};

fn invoke(cluster: &Cluster, epoch: u64) -> JoinHandle<Result<Reply, Failure>> {
    let (router, call) = (cluster.router(1).clone(), Call { idempotent: true, ..call_to("d") });
    tokio::spawn(async move { router.invoke_session(Epoch(epoch), Box::new(call)).await })
}

#[tokio::test]
async fn pinned_call_is_not_retried_in_next_session() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::connect(cluster.router(1)).await;
    let first = agent.attach(1, attach("d", 5, 1, profile(2))).await.epoch;
    assert!(cluster.router(1).takes_calls(Epoch(first)));
    let waiting = invoke(&cluster, first);
    agent.next_call().await;
    drop(agent);

    // A different agent process cannot report whether the previous one executed the call.
    let mut agent = Agent::connect(cluster.router(1)).await;
    let second = agent.attach(1, attach("d", 6, 1, profile(2))).await.epoch;
    let failed = failure(waiting).await;
    assert_eq!((failed.reason, failed.outcome), (Reason::DeviceLost, Outcome::Unknown));
    assert!(agent.receives_nothing().await);
    assert!(!cluster.router(1).takes_calls(Epoch(first)));

    let failed = failure(invoke(&cluster, first)).await;
    assert_eq!((failed.reason, failed.outcome), (Reason::StaleRoute, Outcome::NotExecuted));
    let waiting = invoke(&cluster, second);
    let received = agent.next_call().await;
    agent.answer(1, &received, Bytes::from_static(b"y")).await;
    assert_eq!(&reply(waiting).await.payload[..], b"y");
}

#[tokio::test]
async fn pinned_call_waits_behind_full_queue_and_uses_caller_timeout() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::connect(cluster.router(1)).await;
    let epoch = Epoch(agent.attach(1, attach("d", 5, 1, profile(1))).await.epoch);
    let mut others = cluster.router(1).pipeline();
    (0..40).for_each(|tag| others.start(tag, call_to("d")));
    let running = agent.next_call().await;

    let start = Arc::new(HandlerStart::with_time_limit(Duration::from_secs(3)));
    let call = Call { handler_start: Some(Arc::clone(&start)), ..call_to("d") };
    let mut waiting = Box::pin(cluster.router(1).invoke_session(epoch, Box::new(call)));
    assert!(futures::poll!(&mut waiting).is_pending(), "pinned call should queue instead of being refused");
    (1..40).for_each(|tag| others.cancel(tag));
    agent.answer(1, &running, Bytes::new()).await;
    let received = agent.next_call().await;
    assert_eq!(received.remaining, Some(prost_types::Duration { seconds: 3, nanos: 0 }));
    start.sent().await;

    start.time_out();
    let failed = waiting.await.expect_err("call should time out");
    assert_eq!((failed.reason, failed.outcome), (Reason::Deadline, Outcome::Unknown));
}
