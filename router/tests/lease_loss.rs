//! Tests which device sessions survive when a node loses its lease and registers again. The node
//! then *announces* each responsive session, which registers the session under a new epoch.

use std::time::Duration;

use bytes::Bytes;
use rollcall_proto::device::{
    Attached, CloseCode, attach_request::Frame as Up, attach_response::Frame as Down,
};
use rollcall_registry::{ChangeError, Registrar, model::ids::NodeId, view::Route};
use rollcall_router::{Failure, Outcome, Reply, Router};
use tokio::task::JoinHandle;

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call_to,
    registrar::FakeRegistrar,
    wait_until,
};

fn invoke(router: &Router<FakeRegistrar>, call: rollcall_router::Call) -> JoinHandle<Result<Reply, Failure>> {
    let router = router.clone();
    tokio::spawn(async move { router.invoke(call).await })
}

/// Returns the holder of `device` according to node 1's registry replica.
fn holder(cluster: &Cluster, device: &str) -> Option<NodeId> {
    match cluster.registrar(1).view().route("default", device) {
        Route::Held { session, .. } => Some(session.node),
        Route::NotConnected | Route::Disabled { .. } => None,
    }
}

async fn attached_again(agent: &mut Agent) -> Attached {
    match agent.next().await {
        Down::Attached(attached) => attached,
        other => panic!("expected Attached, got {other:?}"),
    }
}

#[tokio::test]
async fn responsive_session_continues_under_new_epoch() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::connect(cluster.router(1)).await;
    let first = agent.attach(1, attach("d", 5, 1, profile(2))).await;
    let running = invoke(cluster.router(1), call_to("d"));
    let call = agent.next_call().await;
    cluster.down(1);
    assert_eq!(holder(&cluster, "d"), None);
    cluster.up(1, 2);
    let again = attached_again(&mut agent).await;
    assert!(again.resumed && again.epoch > first.epoch);
    assert_ne!(again.resume_token, first.resume_token);
    wait_until("the device is held again", || holder(&cluster, "d") == Some(NodeId(1))).await;
    agent.answer(1, &call, Bytes::from_static(b"from before")).await;
    let reply = running
        .await
        .expect("call task should not panic")
        .expect("call from the previous epoch should succeed");
    assert_eq!(&reply.payload[..], b"from before");
    assert_eq!(reply.epoch.0, first.epoch, "the reply should have the epoch that the device saw");
    let after = invoke(cluster.router(1), call_to("d"));
    let call = agent.next_call().await;
    assert_eq!(call.epoch, again.epoch);
    agent.answer(1, &call, Bytes::new()).await;
    assert_eq!(
        after
            .await
            .expect("call task should not panic")
            .expect("call under the new epoch should succeed")
            .epoch
            .0,
        again.epoch
    );
    assert!(agent.receives_nothing().await, "session should stay open");
}

#[tokio::test]
async fn queued_call_is_rerouted_after_epoch_change() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::connect(cluster.router(1)).await;
    agent.attach(1, attach("d", 5, 1, profile(1))).await;
    let running = invoke(cluster.router(1), call_to("d"));
    let first = agent.next_call().await;
    let queued = invoke(cluster.router(1), call_to("d"));
    wait_until("both calls are in flight", || cluster.router(1).calls_in_flight() == 2).await;
    cluster.down(1);
    cluster.up(1, 2);
    attached_again(&mut agent).await;
    agent.answer(1, &first, Bytes::new()).await;
    running.await.expect("call task should not panic").expect("running call should succeed");
    let moved = agent.next_call().await;
    agent.answer(1, &moved, Bytes::new()).await;
    let reply =
        queued.await.expect("call task should not panic").expect("queued call should succeed on retry");
    assert_eq!((reply.attempts, reply.epoch.0), (2, moved.epoch));
}

#[tokio::test]
async fn device_that_moved_during_lease_loss_stays_on_new_node() {
    let cluster = Cluster::start(2).await;
    let mut old = Agent::connect(cluster.router(1)).await;
    old.attach(1, attach("d", 5, 1, profile(1))).await;
    cluster.down(1);
    let mut new = Agent::connect(cluster.router(2)).await;
    let moved = new.attach(1, attach("d", 6, 1, profile(1))).await;
    cluster.up(1, 2);
    match old.next().await {
        Down::Superseded(notice) => {
            assert_eq!((notice.winner_epoch, notice.same_instance), (moved.epoch, false));
        }
        other => panic!("expected Superseded, got {other:?}"),
    }
    assert_eq!(holder(&cluster, "d"), Some(NodeId(2)));
    assert_eq!(cluster.router(1).device_count(), 0);
    assert!(new.receives_nothing().await);
}

#[tokio::test]
async fn old_session_is_not_revived_after_device_moves_and_detaches() {
    let cluster = Cluster::start(2).await;
    let mut old = Agent::connect(cluster.router(1)).await;
    old.attach(1, attach("d", 5, 1, profile(1))).await;
    cluster.down(1);
    let mut new = Agent::connect(cluster.router(2)).await;
    new.attach(1, attach("d", 5, 2, profile(1))).await;
    let _ = new.send(1, Up::Detach(Default::default())).await;
    wait_until("the device has no holder", || holder(&cluster, "d").is_none()).await;
    cluster.up(1, 2);
    assert!(matches!(old.next().await, Down::Superseded(notice) if notice.same_instance));
    assert_eq!(holder(&cluster, "d"), None);
}

#[tokio::test(start_paused = true)]
async fn session_is_announced_only_after_device_responds() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 1).await;
    // Sleep until the device no longer counts as recently active, but not until the heartbeat
    // timeout.
    tokio::time::sleep(Duration::from_secs(4)).await;
    cluster.down(1);
    cluster.up(1, 2);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(holder(&cluster, "d"), None, "device should have no holder until it responds");
    assert_eq!(cluster.router(1).device_count(), 1);
    assert!(attached_again(&mut agent).await.resumed);
    assert_eq!(holder(&cluster, "d"), Some(NodeId(1)));
}

#[tokio::test]
async fn announcement_is_retried_after_no_leader_error() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 1).await;
    let no_leader = ChangeError::NoLeader { retry_after: Duration::from_secs(1) };
    *cluster.registrar(1).refuse.lock() = Some(no_leader);
    cluster.down(1);
    cluster.up(1, 2);
    assert!(agent.receives_nothing().await);
    *cluster.registrar(1).refuse.lock() = None;
    assert!(attached_again(&mut agent).await.resumed);
}

#[tokio::test]
async fn new_attach_supersedes_announcement_of_old_session() {
    let cluster = Cluster::start(1).await;
    let mut old = Agent::connect(cluster.router(1)).await;
    old.attach(1, attach("d", 5, 1, profile(1))).await;
    let gate = cluster.registrar(1).gate.lock().await;
    cluster.down(1);
    cluster.up(1, 2);
    let mut new = Agent::connect(cluster.router(1)).await;
    assert!(new.send(1, Up::Attach(attach("d", 5, 2, profile(1)))).await.is_continue());
    assert!(
        old.receives_nothing().await,
        "old stream should receive nothing while its announcement is pending"
    );
    drop(gate);
    let newest = attached_again(&mut new).await;
    let mut superseded = None;
    while superseded.is_none() {
        match old.next().await {
            Down::Attached(_) => {}
            Down::Superseded(notice) => superseded = Some(notice.winner_epoch),
            other => panic!("unexpected {other:?}"),
        }
    }
    assert_eq!(superseded, Some(newest.epoch));
    wait_until("one session is left", || cluster.router(1).device_count() == 1).await;
    let waiting = invoke(cluster.router(1), call_to("d"));
    let call = new.next_call().await;
    new.answer(1, &call, Bytes::new()).await;
    waiting.await.expect("call task should not panic").expect("newest session should serve the call");
}

#[tokio::test]
async fn device_disabled_during_lease_loss_gets_close_frame() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 1).await;
    *cluster.registrar(1).refuse.lock() =
        Some(ChangeError::Refused(rollcall_registry::model::refusal::ChangeRefusal::Disabled));
    let running = invoke(cluster.router(1), call_to("d"));
    agent.next_call().await;
    cluster.down(1);
    cluster.up(1, 2);
    match agent.next().await {
        Down::Closed(closed) => assert_eq!(closed.code(), CloseCode::Forbidden),
        other => panic!("expected Closed, got {other:?}"),
    }
    let failure = running
        .await
        .expect("call task should not panic")
        .expect_err("call should fail when its session closes");
    assert_eq!(failure.outcome, Outcome::Unknown);
}
