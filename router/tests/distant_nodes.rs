//! Timeouts of calls whose holder is in another region.

use std::{future::poll_fn, time::Duration};

use rollcall_registry::model::ids::NodeId;
use rollcall_router::{Call, Failure, Outcome, Stage, limits};
use rollcall_testkit::link::{Link, LinkProfile};
use tokio::time::{Instant, sleep};

use crate::testbed::{
    Cluster,
    agent::Agent,
    call_within,
    pending_call::{failure, invoke, late_at},
    wait_until,
};

/// The longest supported round trip, which is longer than the interval between link heartbeats.
const ROUND_TRIP: Duration = Duration::from_millis(300);

/// Returns two distant nodes that have measured their round trip, and a device on the second one.
async fn start(capacity: u32) -> (Link, Cluster, Agent) {
    let link = Link::new(LinkProfile { round_trip: ROUND_TRIP, ..LinkProfile::LAN });
    let route = |address| link.route(address).expect("failed to start the link");
    let cluster = Cluster::routed(2, |_| {}, route).await;
    let agent = Agent::attached(cluster.router(2), "d", capacity).await;
    let measured = || cluster.router(1).link(NodeId(2))?.round_trip;
    wait_until("the round trip is measured", || measured() >= Some(ROUND_TRIP)).await;
    sleep(limits::LINK_HEARTBEAT * 2 * limits::CANCEL_LEAD_SAMPLES as u32).await;
    (link, cluster, agent)
}

/// Returns the failure of a call that times out at `stage`, and checks that no call ends a round trip early.
async fn timeout_at(stage: Stage, mut make: impl AsyncFnMut(Call) -> Failure) -> Failure {
    let late = late_at(stage, "d", async |call: Call| {
        let deadline = call.deadline + ROUND_TRIP * 2;
        let failure = make(Call { deadline, ..call }).await;
        assert!(Instant::now() > deadline - ROUND_TRIP / 2, "the call ended early: {failure:?}");
        failure
    });
    late.await.1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_that_times_out_in_a_distant_queue_is_not_executed() {
    let (_link, cluster, mut agent) = start(1).await;
    let _running = invoke(cluster.router(1), call_within("d", Duration::from_secs(120)));
    let _received = agent.next_call().await;
    let _cancelled = agent.hang();
    let late = timeout_at(Stage::Queue, |call| failure(invoke(cluster.router(1), call))).await;
    assert_eq!(late.outcome, Outcome::NotExecuted);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timeout_of_a_pipelined_group_call_names_the_distant_device() {
    let (_link, cluster, agent) = start(2).await;
    let _cancelled = agent.hang();
    let mut pipeline = cluster.router(1).pipeline();
    let late = timeout_at(Stage::Device, async |call| {
        pipeline.start(1, Call { device_id: None, ..call });
        poll_fn(|cx| pipeline.poll_ended(cx)).await.result.expect_err("call should time out")
    });
    assert_eq!(late.await.device_id.as_deref(), Some("d"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_with_less_time_than_a_round_trip_keeps_its_deadline() {
    let (_link, cluster, _agent) = start(1).await;
    let call = call_within("d", ROUND_TRIP / 2);
    let deadline = call.deadline;
    let late = failure(invoke(cluster.router(1), call)).await;
    assert!(Instant::now() >= deadline, "the call ended early: {late:?}");
}
