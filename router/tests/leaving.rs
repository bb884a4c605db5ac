//! Tests planned departures: a device that stops, and one that has to disconnect in order to move.

use std::time::Duration;

use rollcall_proto::device::{
    AckRequest, Detach, Stopping, attach_request::Frame as Up, attach_response::Frame as Down,
};
use rollcall_router::{Outcome, Reason};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call, call_to,
    pending_call::{failure, invoke, reply},
    wait_until,
};

async fn acknowledged(agent: &mut Agent) {
    let _ = agent.send(0, Up::AckRequest(AckRequest {})).await;
    assert!(matches!(agent.next().await, Down::Ack(_)));
}

#[tokio::test]
async fn stopping_device_finishes_its_calls_and_receives_no_more() {
    let cluster = Cluster::start(1).await;
    let router = cluster.router(1);
    let mut agent = Agent::attached(router, "d", 1).await;
    assert!(agent.welcome.acks);
    let running = invoke(router, call_to("d"));
    let sent = agent.next_call().await;
    let queued = invoke(router, call_to("d"));
    wait_until("the second call is queued", || router.device_calls() == 2).await;

    let _ = agent.send(1, Up::Stopping(Stopping {})).await;
    for refused in [queued, invoke(router, call_to("d")), invoke(router, call())] {
        let failure = failure(refused).await;
        assert_eq!((failure.reason, failure.outcome), (Reason::NotConnected, Outcome::NotExecuted));
    }
    agent.answer(1, &sent, "done".into()).await;
    acknowledged(&mut agent).await;
    let _ = agent.send(1, Up::Detach(Detach::default())).await;
    assert_eq!(reply(running).await.device_id, "d");
}

#[tokio::test]
async fn group_call_that_waits_at_a_stopping_device_goes_to_another() {
    let cluster = Cluster::start(1).await;
    let router = cluster.router(1);
    let mut stopping = Agent::attached(router, "stopping", 1).await;
    let _running = invoke(router, call());
    stopping.next_call().await;
    let queued = invoke(router, call());
    wait_until("the second call is queued", || router.device_calls() == 2).await;
    let _other = Agent::attached(router, "other", 1).await.echo();

    let _ = stopping.send(1, Up::Stopping(Stopping {})).await;
    assert_eq!(reply(queued).await.device_id, "other");
}

#[tokio::test]
async fn held_calls_follow_the_device_to_its_next_session() {
    let cluster = Cluster::start(2).await;
    let (holder, other) = (cluster.router(1), cluster.router(2));
    let mut agent = Agent::attached(holder, "d", 1).await;
    let scheduled = invoke(holder, call_to("d"));
    wait_until("the first call is ready to be sent", || holder.device_calls() == 1).await;
    assert!(agent.hold_calls());
    let calls = [scheduled, invoke(holder, call_to("d")), invoke(holder, call())];
    wait_until("all calls are held", || holder.device_calls() == 3).await;
    assert!(agent.receives_nothing().await);

    let mut returned = Agent::connect(other).await;
    returned.attach(1, attach("d", 77, 1, profile(4))).await;
    let _echo = returned.echo();
    for call in calls {
        assert_eq!(reply(call).await.device_id, "d");
    }
}

#[tokio::test]
async fn held_call_waits_for_a_session_that_is_opening_on_its_origin() {
    let cluster = Cluster::start(2).await;
    let (holder, origin) = (cluster.router(1), cluster.router(2));
    let mut agent = Agent::attached(holder, "d", 1).await;
    assert!(agent.hold_calls());
    let held = invoke(origin, call_to("d"));
    wait_until("the call is held", || holder.device_calls() == 1).await;

    let gate = cluster.registrar(2).committed_gate.lock().await;
    let mut returned = Agent::connect(origin).await;
    let _ = returned.send(1, Up::Attach(attach("d", 77, 1, profile(1)))).await;
    wait_until("the holder has refused the call", || holder.device_calls() == 0).await;
    assert!(returned.receives_nothing().await);
    drop(gate);
    let _echo = returned.echo();
    assert_eq!(reply(held).await.device_id, "d");
}

#[tokio::test]
async fn drain_waits_for_a_device_that_is_slow_to_move() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 1).await;
    let router = cluster.router(1).clone();
    let drained = tokio::spawn(async move { router.drain(Duration::from_secs(60)).await });
    assert!(matches!(agent.next().await, Down::GoAway(_)));
    tokio::time::sleep(rollcall_router::limits::DRAIN_SETTLE * 2).await;

    let pending = invoke(cluster.router(2), call_to("d"));
    let call = agent.next_call().await;
    agent.answer(1, &call, "still here".into()).await;
    assert_eq!(reply(pending).await.device_id, "d");
    agent.finish();
    drained.await.expect("drain task should not panic");
}
