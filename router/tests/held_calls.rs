//! Calls that wait for a new device to subscribe have not been written, so they end as not executed.

use std::time::Duration;

use rollcall_proto::device::attach_response::Frame as Down;
use rollcall_router::{Call, CallFilter, CallSize, Mismatch, MismatchCause, Outcome, Reason};
use tokio::time::Instant;

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call, call_to, call_within,
    pending_call::{failure, invoke, reply},
    wait_until,
};

/// A device that has subscribed to one action, and may subscribe to others until `deadline`.
#[derive(Debug)]
struct Subscribed {
    action: &'static str,
    deadline: Instant,
}

impl CallFilter for Subscribed {
    fn mismatch(&self, action: &str, _: CallSize) -> Option<Mismatch> {
        let mismatch = Mismatch { cause: MismatchCause::Action, subscribe_deadline: Some(self.deadline) };
        (action != self.action).then_some(mismatch)
    }
}

fn subscribed(action: &'static str) -> Subscribed {
    Subscribed { action, deadline: Instant::now() + Duration::from_secs(5) }
}

async fn new_device(cluster: &Cluster, node: u64) -> Agent {
    let mut agent = Agent::connect(cluster.router(node)).await;
    agent.set_filter(subscribed("other"));
    agent.attach(1, attach("d", 5, 1, profile(4))).await;
    agent
}

#[tokio::test]
async fn held_call_follows_a_takeover() {
    for (origin, next_holder) in [(1, 1), (2, 1), (1, 2)] {
        let cluster = Cluster::start(2).await;
        let mut first = new_device(&cluster, 1).await;
        let waiting = invoke(cluster.router(origin), call_to("d"));
        wait_until("the call reaches the session", || cluster.router(1).device_calls() == 1).await;
        assert!(first.receives_nothing().await);

        let mut second = Agent::connect(cluster.router(next_holder)).await;
        let epoch = second.attach(1, attach("d", 6, 1, profile(1))).await.epoch;
        second.echo();
        assert_eq!(reply(waiting).await.epoch.0, epoch);
        assert!(matches!(first.next().await, Down::Superseded(_)));
    }
}

#[tokio::test(start_paused = true)]
async fn group_call_waits_for_the_subscription_after_a_slow_move() {
    let cluster = Cluster::start(1).await;
    let mut moving = Agent::attached(cluster.router(1), "d", 1).await;
    assert!(moving.hold_calls());
    let _pongs = moving.echo();
    let waiting =
        invoke(cluster.router(1), Call { deadline: Instant::now() + Duration::from_secs(60), ..call() });
    tokio::time::sleep(Duration::from_secs(10)).await;
    let mut returned = new_device(&cluster, 1).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    returned.set_filter(subscribed("echo"));
    returned.echo();
    assert_eq!(reply(waiting).await.device_id, "d");
}

#[tokio::test(start_paused = true)]
async fn held_call_is_not_executed_if_its_device_is_lost_or_disabled() {
    for is_disabled in [false, true] {
        let cluster = Cluster::start(1).await;
        let mut agent = new_device(&cluster, 1).await;
        let waiting = invoke(cluster.router(1), call_to("d"));
        assert!(agent.receives_nothing().await);
        if is_disabled {
            cluster.disable("d");
        } else {
            drop(agent);
        }
        assert_eq!(failure(waiting).await.outcome, Outcome::NotExecuted);
    }
}

#[tokio::test(start_paused = true)]
async fn held_calls_keep_their_order() {
    let cluster = Cluster::start(1).await;
    let mut agent = new_device(&cluster, 1).await;
    let mut calls = cluster.router(1).pipeline();
    let mut start = |tag: u64| calls.start(tag, Call { payload: tag.to_string().into(), ..call_to("d") });
    (1..=3).for_each(&mut start);
    assert!(agent.receives_nothing().await);
    start(4);
    calls.cancel(2);
    agent.set_filter(subscribed("echo"));
    for expected in ["1", "3", "4"] {
        assert_eq!(agent.next_call().await.payload, expected);
    }
    let cancelled = std::future::poll_fn(|cx| calls.poll_ended(cx)).await;
    assert_eq!(cancelled.result.map_err(|failure| failure.reason), Err(Reason::Cancelled));
    assert!(agent.receives_nothing().await);
}

#[tokio::test(start_paused = true)]
async fn call_is_held_for_half_of_its_timeout_or_while_the_device_is_new() {
    let cluster = Cluster::start(1).await;
    let started = Instant::now();
    let mut agent = new_device(&cluster, 1).await;
    let _calls =
        [30, 2, 4].map(|seconds| invoke(cluster.router(1), call_within("d", Duration::from_secs(seconds))));
    for seconds in [1, 2, 5] {
        while !matches!(agent.next().await, Down::Call(call) if call.action == "echo") {}
        assert_eq!(started.elapsed().as_secs(), seconds);
    }
}
