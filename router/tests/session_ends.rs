//! The ways in which a session on a single node ends: connection loss, supersession, closure,
//! timeout and draining.

use std::time::Duration;

use bytes::Bytes;
use rollcall_proto::device::{self, CloseCode, attach_request::Frame as Up, attach_response::Frame as Down};
use rollcall_registry::{
    Registrar,
    model::ids::{DeviceKey, Epoch},
    view::Route,
};
use rollcall_router::{Outcome, Reason, RouterConfig, limits::HEARTBEAT_INTERVAL};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call_to, call_within,
    pending_call::{failure, invoke, reply},
    wait_until,
};

fn connected(cluster: &Cluster, device: &str) -> bool {
    matches!(cluster.registrar(1).view().route("default", device), Route::Held { .. })
}

#[tokio::test]
async fn graceful_close_ends_calls_and_session() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 1).await;
    let executing = invoke(cluster.router(1), call_to("d"));
    agent.next_call().await;
    let queued = invoke(cluster.router(1), call_to("d"));
    wait_until("both calls are in flight", || cluster.router(1).calls_in_flight() == 2).await;
    tokio::task::yield_now().await;
    agent.finish();
    let executing = failure(executing).await;
    assert_eq!((executing.reason, executing.outcome), (Reason::DeviceLost, Outcome::Unknown));
    let queued = failure(queued).await;
    assert_eq!((queued.reason, queued.outcome), (Reason::DeviceLost, Outcome::NotExecuted));
    assert!(!connected(&cluster, "d"));
    assert_eq!(cluster.router(1).device_count(), 0);
}

#[tokio::test]
async fn session_superseded_by_another_instance_ends_immediately() {
    let cluster = Cluster::start(1).await;
    let mut old = Agent::connect(cluster.router(1)).await;
    old.attach(1, attach("d", 5, 1, profile(1))).await;
    let executing = invoke(cluster.router(1), call_to("d"));
    old.next_call().await;
    let mut new = Agent::connect(cluster.router(1)).await;
    let attached = new.attach(1, attach("d", 6, 1, profile(1))).await;
    match old.next().await {
        Down::Superseded(notice) => {
            assert_eq!((notice.winner_epoch, notice.same_instance), (attached.epoch, false));
        }
        other => panic!("expected Superseded, got {other:?}"),
    }
    let failed = failure(executing).await;
    assert_eq!((failed.reason, failed.outcome), (Reason::DeviceLost, Outcome::Unknown));
    let _ = old.send(1, Up::Detach(device::Detach::default())).await;
    drop(old);
    assert!(connected(&cluster, "d"), "late close of the old session should not affect the new one");
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = new.next_call().await;
    assert_eq!(received.epoch, attached.epoch);
    new.answer(1, &received, Bytes::new()).await;
    reply(waiting).await;
}

#[tokio::test]
async fn session_superseded_by_same_instance_still_delivers_results() {
    let cluster = Cluster::start(1).await;
    let mut old = Agent::connect(cluster.router(1)).await;
    old.attach(1, attach("d", 5, 1, profile(1))).await;
    let executing = invoke(cluster.router(1), call_to("d"));
    let received = old.next_call().await;
    let queued = invoke(cluster.router(1), call_to("d"));
    wait_until("both calls are in flight", || cluster.router(1).calls_in_flight() == 2).await;
    let mut new = Agent::connect(cluster.router(1)).await;
    new.attach(1, attach("d", 5, 2, profile(1))).await;
    assert!(matches!(old.next().await, Down::Superseded(notice) if notice.same_instance));
    let moved = new.next_call().await;
    new.answer(1, &moved, Bytes::from_static(b"new")).await;
    let queued = reply(queued).await;
    assert_eq!((&queued.payload[..], queued.attempts), (&b"new"[..], 2));
    old.answer(1, &received, Bytes::from_static(b"old")).await;
    assert_eq!(&reply(executing).await.payload[..], b"old");
    assert!(old.receives_nothing().await);
}

#[tokio::test]
async fn older_attach_from_same_instance_is_refused() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::connect(cluster.router(1)).await;
    agent.attach(1, attach("d", 5, 2, profile(1))).await;
    let _ = agent.send(2, Up::Attach(attach("d", 5, 1, profile(1)))).await;
    match agent.next().await {
        Down::AttachRefused(refused) => assert_eq!(refused.code(), CloseCode::Superseded),
        other => panic!("expected AttachRefused, got {other:?}"),
    }
}

#[tokio::test]
async fn session_closed_in_registry_gets_close_frame() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::connect(cluster.router(1)).await;
    let attached = agent.attach(1, attach("d", 5, 1, profile(1))).await;
    cluster.registrar(1).close(DeviceKey::new("", "d"), Epoch(attached.epoch), Default::default());
    match agent.next().await {
        Down::Closed(closed) => assert_eq!(closed.code(), CloseCode::Disconnected),
        other => panic!("expected Closed, got {other:?}"),
    }
    agent.attach(1, attach("d", 5, 2, profile(1))).await;
}

#[tokio::test(start_paused = true)]
async fn silent_connection_is_dropped_after_two_heartbeats() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 1).await;
    agent.answers_pings = false;
    let start = tokio::time::Instant::now();
    let mut pings = 0;
    let code = loop {
        match agent.next().await {
            Down::Ping(_) => pings += 1,
            Down::GoAway(go_away) => break go_away.code(),
            other => panic!("unexpected {other:?}"),
        }
    };
    assert_eq!(code, CloseCode::Heartbeat);
    assert!((1..=2).contains(&pings), "expected 1 or 2 pings, got {pings}");
    let silence = start.elapsed();
    assert!((HEARTBEAT_INTERVAL * 2..=HEARTBEAT_INTERVAL * 5 / 2).contains(&silence), "{silence:?}");
    assert!(agent.next_frame().await.is_none());
    assert!(connected(&cluster, "d"), "session should be retained during the resume window");
    tokio::time::sleep(RouterConfig::default().resume_window + Duration::from_secs(2)).await;
    assert!(!connected(&cluster, "d"));
}

#[tokio::test(start_paused = true)]
async fn non_reading_connection_is_closed_and_its_call_fails() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 1).await;
    let stuck = invoke(cluster.router(1), call_within("d", HEARTBEAT_INTERVAL * 6));
    // The agent keeps writing but never reads.
    for _ in 0..12 {
        tokio::time::sleep(HEARTBEAT_INTERVAL / 5).await;
        let _ = agent.send(0, Up::Pong(device::Pong { number: 0 })).await;
    }
    let failed = failure(stuck).await;
    assert_eq!((failed.reason, failed.outcome), (Reason::DeviceLost, Outcome::NotExecuted));
    assert!(matches!(agent.next().await, Down::GoAway(go_away) if go_away.code() == CloseCode::TooSlow));
}

#[tokio::test]
async fn protocol_violation_closes_connection() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::silent(cluster.router(1));
    assert!(agent.send(1, Up::Attach(attach("d", 5, 1, profile(1)))).await.is_break());
    assert!(
        matches!(agent.next().await, Down::GoAway(go_away) if go_away.code() == CloseCode::ProtocolError)
    );
    assert!(agent.next_frame().await.is_none());
    let mut agent = Agent::silent(cluster.router(1));
    let future = device::Hello { protocol_min: 2, protocol_max: 9, ..Default::default() };
    assert!(agent.send(0, Up::Hello(future)).await.is_break());
    assert!(matches!(agent.next().await, Down::GoAway(go_away) if go_away.code() == CloseCode::Version));
}

#[tokio::test]
async fn connection_lost_during_attach_leaves_no_session() {
    let cluster = Cluster::start(1).await;
    let gate = cluster.registrar(1).gate.lock().await;
    let mut agent = Agent::connect(cluster.router(1)).await;
    let _ = agent.send(1, Up::Attach(attach("d", 5, 1, profile(1)))).await;
    drop(agent);
    let before = cluster.log.index();
    drop(gate);
    wait_until("the session is opened and closed", || cluster.log.index().0 >= before.0 + 2).await;
    assert!(!connected(&cluster, "d"));
    assert_eq!(cluster.router(1).device_count(), 0);
}

#[tokio::test]
async fn drain_lets_calls_finish_before_closing() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 1).await;
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    let router = cluster.router(1).clone();
    let drained = tokio::spawn(async move { router.drain(Duration::from_secs(30)).await });
    assert!(matches!(agent.next().await, Down::GoAway(go_away) if go_away.code() == CloseCode::GoingAway));
    let _ = agent.send(2, Up::Attach(attach("e", 5, 1, profile(1)))).await;
    assert!(
        matches!(agent.next().await, Down::AttachRefused(refused) if refused.code() == CloseCode::GoingAway)
    );
    agent.answer(1, &received, Bytes::new()).await;
    reply(waiting).await;
    drained.await.expect("drain task should not panic");
    assert_eq!(failure(invoke(cluster.router(1), call_to("d"))).await.reason, Reason::ShuttingDown);
    assert!(!connected(&cluster, "d"));
}

#[tokio::test]
async fn outdated_resume_is_refused() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::connect(cluster.router(1)).await;
    let first = agent.attach(1, attach("d", 5, 1, profile(1))).await;
    drop(agent);
    let again = |number| device::Attach {
        cluster_id: first.cluster_id.clone(),
        newest_epoch: first.epoch,
        resume_token: first.resume_token.clone(),
        lists_all: true,
        ..attach("d", 5, number, profile(1))
    };
    let mut agent = Agent::connect(cluster.router(1)).await;
    assert!(agent.attach(1, again(3)).await.resumed);
    let mut delayed = Agent::connect(cluster.router(1)).await;
    let _ = delayed.send(1, Up::Attach(again(2))).await;
    match delayed.next().await {
        Down::AttachRefused(refused) => assert_eq!(refused.code(), CloseCode::Superseded),
        other => panic!("expected AttachRefused, got {other:?}"),
    }
}
