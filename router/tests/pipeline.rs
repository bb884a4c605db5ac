//! Calls in a pipeline have the same results as individual calls.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Wake, Waker},
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt;
use rollcall_proto::device::{self, attach_request::Frame as Up, attach_response::Frame as Down};
use rollcall_router::{Call, FinishedCall, Outcome, Pipeline, Reason, Stage};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call, call_to, call_within,
    pending_call::{invoke, late_at},
    registrar::FakeRegistrar,
    wait_until,
};

async fn ended(pipeline: &mut Pipeline<FakeRegistrar>) -> FinishedCall {
    let next = poll_fn(|cx| pipeline.poll_ended(cx));
    tokio::time::timeout(Duration::from_secs(10), next).await.expect("timed out waiting for a call to end")
}

#[tokio::test]
async fn local_and_forwarded_replies_match_their_tags() {
    let cluster = Cluster::start(2).await;
    let _here = Agent::attached(cluster.router(1), "here", 8).await.echo();
    let _there = Agent::attached(cluster.router(2), "there", 8).await.echo();
    let mut pipeline = cluster.router(1).pipeline();
    for tag in 0..8 {
        let device = if tag % 2 == 0 { "here" } else { "there" };
        pipeline.start(tag, Call { payload: Bytes::from(vec![tag as u8; 100_000]), ..call_to(device) });
    }
    assert!(pipeline.contains(7) && !pipeline.contains(8));
    let mut replies = BTreeMap::new();
    while !pipeline.is_empty() {
        let ended = ended(&mut pipeline).await;
        assert_eq!(ended.call.request_id, "r-1");
        replies.insert(ended.tag, ended.result.expect("call should succeed"));
    }
    for (tag, reply) in &replies {
        assert_eq!(reply.payload, vec![*tag as u8; 100_000]);
        assert_eq!(reply.node, if tag % 2 == 0 { "n1" } else { "n2" });
        assert_eq!((reply.attempts, reply.timings.forward.is_some()), (1, tag % 2 == 1));
    }
    assert_eq!((replies.len(), cluster.router(1).calls_in_flight()), (8, 0));
}

#[tokio::test]
async fn call_without_device_fails_immediately() {
    let cluster = Cluster::start(1).await;
    let mut pipeline = cluster.router(1).pipeline();
    pipeline.start(1, call());
    pipeline.start(2, call_to("d"));
    for (tag, reason) in [(1, Reason::NoDevice), (2, Reason::NotConnected)] {
        let ended = ended(&mut pipeline).await;
        let failure = ended.result.expect_err("call should fail");
        assert_eq!((ended.tag, failure.reason, failure.outcome), (tag, reason, Outcome::NotExecuted));
        assert_eq!(failure.node.as_deref(), Some("n1"));
    }
    assert_eq!(cluster.router(1).calls_in_flight(), 0);
}

#[tokio::test]
async fn cancellation_and_deadline_propagate_to_device() {
    for node in [1, 2] {
        let cluster = Cluster::start(2).await;
        let mut agent = Agent::attached(cluster.router(node), "d", 2).await;
        let mut pipeline = cluster.router(1).pipeline();
        pipeline.start(1, call_to("d"));
        let first = agent.next_call().await;
        pipeline.cancel(1);
        let cancelled = ended(&mut pipeline).await;
        let failure = cancelled.result.expect_err("cancelled call should fail");
        assert_eq!(
            (cancelled.tag, failure.reason, failure.outcome),
            (1, Reason::Cancelled, Outcome::Unknown)
        );
        assert!(matches!(agent.next().await, Down::Cancel(cancel) if cancel.tag == first.tag));
        let cancelled_there = agent.hang();
        let late = late_at(Stage::Device, "d", async |call| {
            pipeline.start(2, call);
            let late = ended(&mut pipeline).await;
            assert_eq!(late.tag, 2);
            late.result.expect_err("call should time out")
        });
        let (payload, late) = late.await;
        assert_eq!(late.outcome, Outcome::Unknown);
        wait_until("the device receives the cancellation", || cancelled_there.lock().contains(&payload))
            .await;
        assert_eq!((pipeline.len(), cluster.router(1).calls_in_flight()), (0, 0));
    }
}

#[tokio::test]
async fn call_times_out_when_holder_is_silent() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 2).await;
    let mut pipeline = cluster.router(1).pipeline();
    pipeline.start(1, call_within("d", Duration::from_millis(200)));
    let _received = agent.next_call().await;
    cluster.stall(2, true);
    let failure = ended(&mut pipeline).await.result.expect_err("call should time out");
    assert_eq!((failure.reason, failure.stage), (Reason::Deadline, Some(Stage::Forward)));
    assert_eq!(cluster.router(1).calls_in_flight(), 0);
}

/// A waker that counts its wakeups.
#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Relaxed);
    }
}

#[tokio::test]
async fn received_result_is_used_even_if_polled_late() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 1).await;
    // Occupy the device, because only the holder's result can have the stage `queue`.
    let _running = invoke(cluster.router(2), call_to("d"));
    let _received = agent.next_call().await;
    let mut pipeline = cluster.router(1).pipeline();
    let timeout = Duration::from_millis(500);
    pipeline.start(1, call_within("d", timeout));
    tokio::time::sleep(timeout).await;
    // The next poll cancels the overdue call. The holder then reports the stage in which the
    // deadline expired.
    let wakes = Arc::<Wakes>::default();
    let waker = Waker::from(Arc::clone(&wakes));
    assert!(pipeline.poll_ended(&mut Context::from_waker(&waker)).is_pending());
    wait_until("the holder's result has arrived and the wait for it has expired", || {
        wakes.0.load(Relaxed) == 2
    })
    .await;
    let failure = ended(&mut pipeline).await.result.expect_err("call should time out");
    assert_eq!((failure.reason, failure.stage), (Reason::Deadline, Some(Stage::Queue)));
}

#[tokio::test]
async fn refused_call_is_rerouted_to_another_node() {
    let cluster = Cluster::start(2).await;
    let mut here = Agent::attached(cluster.router(1), "here", 1).await;
    let mut there = Agent::attached(cluster.router(2), "there", 1).await;
    let mut pipeline = cluster.router(1).pipeline();
    pipeline.start(1, call());
    let first = here.next_call().await;
    pipeline.start(2, call());
    let second = there.next_call().await;
    here.answer(1, &first, Bytes::from_static(b"a")).await;
    assert_eq!(ended(&mut pipeline).await.tag, 1);
    // The agent refuses the call as busy although its node saw spare capacity. The call was not
    // executed, so it is rerouted to the other device.
    let reason = device::RefusedReason::Busy.into();
    let refused = device::Refused { tag: second.tag, reason, message: String::new() };
    let _ = there.send(1, Up::Refused(refused)).await;
    let taken = async {
        let again = here.next_call().await;
        here.answer(1, &again, Bytes::from_static(b"b")).await;
    };
    let ((), ended) = tokio::join!(taken, ended(&mut pipeline));
    let reply = ended.result.expect("call should succeed");
    assert_eq!((&reply.payload[..], reply.node.as_str()), (&b"b"[..], "n1"));
    assert!(reply.attempts >= 2, "expected at least 2 attempts, got {}", reply.attempts);
}

#[tokio::test]
async fn pipelined_calls_honor_connect_wait() {
    let cluster = Cluster::start(2).await;
    let mut pipeline = cluster.router(1).pipeline();
    pipeline.start(1, Call { connect_wait: Duration::from_secs(5), ..call_to("d") });
    pipeline.start(2, Call { connect_wait: Duration::from_secs(5), ..call_to("never") });
    let (agent, first) = tokio::join!(
        async {
            let mut agent = Agent::attached(cluster.router(2), "d", 1).await;
            let call = agent.next_call().await;
            agent.answer(1, &call, Bytes::new()).await;
            agent
        },
        ended(&mut pipeline)
    );
    assert_eq!(first.tag, 1);
    first.result.expect("call should succeed");
    pipeline.cancel(2);
    let second = ended(&mut pipeline).await;
    assert_eq!(second.result.expect_err("cancelled call should fail").reason, Reason::Cancelled);
    let nothing = poll_fn(|cx| pipeline.poll_ended(cx)).now_or_never();
    assert!(nothing.is_none());
    drop(agent);
    assert_eq!(cluster.router(1).calls_in_flight(), 0);
}

#[tokio::test]
async fn dropping_pipeline_cancels_all_calls() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 2).await;
    let mut pipeline = cluster.router(1).pipeline();
    (0..2).for_each(|tag| pipeline.start(tag, call_to("d")));
    let mut running = vec![agent.next_call().await.tag, agent.next_call().await.tag];
    drop(pipeline);
    for _ in 0..2 {
        match agent.next().await {
            Down::Cancel(cancel) => running.retain(|tag| *tag != cancel.tag),
            other => panic!("unexpected {other:?}"),
        }
    }
    assert!(running.is_empty());
    assert_eq!(cluster.router(1).calls_in_flight(), 0);
}

#[tokio::test]
async fn calls_survive_device_reconnect_to_any_node() {
    for (before, after) in [(1, 1), (2, 2), (2, 1), (1, 2)] {
        let cluster = Cluster::start(2).await;
        let mut agent = Agent::connect(cluster.router(before)).await;
        let first = agent.attach(1, attach("d", 5, 1, profile(2))).await;
        let mut pipeline = cluster.router(1).pipeline();
        pipeline.start(1, call_to("d"));
        let received = agent.next_call().await;
        drop(agent);
        let mut agent = Agent::connect(cluster.router(after)).await;
        let again = device::Attach {
            cluster_id: first.cluster_id,
            newest_epoch: first.epoch,
            resume_token: first.resume_token,
            running: vec![received.token.clone()],
            lists_all: true,
            ..attach("d", 5, 2, profile(2))
        };
        let attached = agent.attach(1, again).await;
        assert_eq!((attached.resumed, attached.replay), (before == after, true));
        agent.answer(1, &device::Call { tag: 0, ..received }, Bytes::from_static(b"kept")).await;
        let ended = ended(&mut pipeline).await;
        assert_eq!((ended.tag, &ended.result.expect("call should succeed").payload[..]), (1, &b"kept"[..]));
        assert_eq!(cluster.router(1).calls_in_flight(), 0);
    }
}

#[tokio::test]
async fn waiting_call_is_not_counted_after_cancel_or_drop() {
    let cluster = Cluster::start(1).await;
    let waits = || Call { connect_wait: Duration::from_secs(5), ..call_to("never") };
    let mut pipeline = cluster.router(1).pipeline();
    pipeline.start(1, waits());
    pipeline.cancel(1);
    pipeline.start(2, waits());
    assert_eq!((ended(&mut pipeline).await.tag, cluster.router(1).calls_in_flight()), (1, 2));
    drop(pipeline);
    assert_eq!(cluster.router(1).calls_in_flight(), 0);
}
