//! Timeouts of calls whose holder is in another region.

use std::{future::poll_fn, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use rollcall_registry::model::ids::NodeId;
use rollcall_router::{Call, Failure, Outcome, Stage, limits};
use rollcall_testkit::link::{Link, LinkProfile};
use tokio::time::{Instant, sleep};

use crate::testbed::{
    Cluster,
    agent::Agent,
    call_within,
    pending_call::{failure, invoke, late_at, reply},
    wait_until,
};

/// The longest supported round trip, which is longer than the interval between link heartbeats.
const ROUND_TRIP: Duration = Duration::from_millis(300);

/// Returns two distant nodes that have measured their round trip, and a device on the second one.
async fn start() -> (Link, Cluster, Agent) {
    let link = Link::new(LinkProfile { round_trip: ROUND_TRIP, ..LinkProfile::LAN });
    let route = |address| link.route(address).expect("failed to start the link");
    let cluster = Cluster::routed(2, |_| {}, route).await;
    let agent = Agent::attached(cluster.router(2), "d", 1).await;
    let measured = || cluster.router(1).link(NodeId(2))?.round_trip;
    wait_until("the round trip is measured", || measured() >= Some(ROUND_TRIP)).await;
    sleep(limits::LINK_HEARTBEAT * 2 * limits::CANCEL_LEAD_SAMPLES as u32).await;
    (link, cluster, agent)
}

/// Returns the failure of a call that times out in the queue, and checks that none ends a round trip early.
async fn queue_timeout(mut make: impl AsyncFnMut(Call) -> Failure) -> Failure {
    let late = late_at(Stage::Queue, "d", async |call: Call| {
        let deadline = call.deadline + ROUND_TRIP * 2;
        let failure = make(Call { deadline, ..call }).await;
        assert!(Instant::now() > deadline - ROUND_TRIP / 2, "the call ended early: {failure:?}");
        failure
    });
    late.await.1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_that_times_out_in_a_distant_queue_is_not_executed() {
    let (_link, cluster, mut agent) = start().await;
    let _running = invoke(cluster.router(1), call_within("d", Duration::from_secs(120)));
    let _received = agent.next_call().await;
    let _cancelled = agent.hang();
    let late = queue_timeout(|call| failure(invoke(cluster.router(1), call))).await;
    assert_eq!(late.outcome, Outcome::NotExecuted);

    let mut pipeline = cluster.router(1).pipeline();
    let late = queue_timeout(async |call| {
        pipeline.start(1, call);
        poll_fn(|cx| pipeline.poll_ended(cx)).await.result.expect_err("call should time out")
    });
    assert_eq!(late.await.outcome, Outcome::NotExecuted);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_with_less_time_than_a_round_trip_keeps_its_deadline() {
    let (_link, cluster, _agent) = start().await;
    let call = call_within("d", ROUND_TRIP / 2);
    let deadline = call.deadline;
    let late = failure(invoke(cluster.router(1), call)).await;
    assert!(Instant::now() >= deadline, "the call ended early: {late:?}");
}

#[tokio::test]
async fn stage_of_a_delivered_call_survives_a_late_report() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 2).await;
    let call = call_within("d", Duration::from_secs(3));
    let to_group = invoke(cluster.router(1), Call { device_id: None, ..call.clone() });
    let idempotent = invoke(cluster.router(1), Call { idempotent: true, ..call.clone() });
    let _received = [agent.next_call().await, agent.next_call().await];
    let _cancelled = agent.hang();
    let queued = invoke(cluster.router(1), call.clone());
    tokio::time::sleep_until(call.deadline - Duration::from_millis(50)).await;
    cluster.stall(2, true);
    for delivered in [to_group, idempotent] {
        let late = failure(delivered).await;
        assert_eq!((late.stage, late.device_id.as_deref()), (Some(Stage::Device), Some("d")));
    }
    assert_ne!(failure(queued).await.stage, Some(Stage::Device));
}

/// Returns two nodes with one link in each direction, over a slow path.
async fn start_slow(bits_per_second: u32) -> (Link, Cluster) {
    let link = Link::new(LinkProfile { round_trip: ROUND_TRIP, bits_per_second, loss: 0.0 });
    let route = |address| link.route(address).expect("failed to start the link");
    let cluster = Cluster::routed(2, |config| config.links_per_peer = 1, route).await;
    (link, cluster)
}

/// Echoes concurrent payloads whose transfer outlasts the link's timeout in each direction.
async fn echo_slowly(bits_per_second: u32, calls: u32, payload_bytes: usize) {
    let (_link, cluster) = start_slow(bits_per_second).await;
    let _echo = Agent::attached(cluster.router(2), "d", calls).await.echo();
    let payload = Bytes::from(vec![7; payload_bytes]);
    let call = Call { payload: payload.clone(), ..call_within("d", Duration::from_secs(60)) };
    for echoed in join_all((0..calls).map(|_| cluster.router(1).invoke(call.clone()))).await {
        assert!(echoed.expect("the link should stay open").payload == payload, "the payload has changed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn link_survives_while_its_heartbeats_queue_behind_a_request() {
    echo_slowly(1_000_000, 1, 750_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn link_survives_payloads_that_take_longer_than_its_timeout() {
    tokio::join!(
        echo_slowly(32_000, 1, 20_000),
        echo_slowly(96_000, 1, 70_000),
        echo_slowly(96_000, 20, 3_000)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_reply_overtakes_a_large_one_on_the_same_link() {
    let (_link, cluster) = start_slow(512_000).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 2).await;
    let mut calls = Vec::new();
    for payload_bytes in [384 * 1024, 10] {
        calls.push(invoke(cluster.router(1), call_within("d", Duration::from_secs(60))));
        let call = agent.next_call().await;
        agent.answer(1, &call, vec![7; payload_bytes].into()).await;
    }
    let (small, large) = (calls.remove(1), calls.remove(0));
    reply(small).await;
    assert!(!large.is_finished(), "the small reply waited for the large one");
    reply(large).await;
}
