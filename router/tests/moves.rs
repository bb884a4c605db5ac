//! A call that races with its device's move to another node is refused by the agent and rerouted,
//! transparently to the caller.

use std::{future::poll_fn, sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use rollcall_proto::device::{self, RefusedReason, attach_request::Frame as Up};
use rollcall_registry::Registrar;
use rollcall_router::{Call, Failure, Outcome, Reason, Reply, limits};
use tokio::task::JoinHandle;

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call, call_to,
    pending_call::{failure, invoke, reply},
    wait_until,
};

/// A group's only device, which has moved from the first node to the second. The first node has not
/// applied the move yet.
struct Moving {
    cluster: Cluster,
    old: Agent,
    new: Agent,
}

impl Moving {
    async fn begin() -> Self {
        let cluster = Cluster::start(2).await;
        let mut old = Agent::connect(cluster.router(1)).await;
        old.attach(1, attach("d", 7, 1, profile(4))).await;
        cluster.log.hold_back(0);
        let mut new = Agent::connect(cluster.router(2)).await;
        new.attach(1, attach("d", 7, 2, profile(4))).await;
        Self { cluster, old, new }
    }

    /// Refuses the call on the old session, as an agent does for any epoch older than its newest.
    async fn refuse(&mut self) {
        let call = self.old.next_call().await;
        let reason = RefusedReason::StaleEpoch.into();
        let _ = self
            .old
            .send(1, Up::Refused(device::Refused { tag: call.tag, reason, ..Default::default() }))
            .await;
    }

    /// Lets the first node apply the move, after the call has been refused.
    async fn apply_move(&self) {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        self.cluster.log.catch_up(0);
    }

    /// Receives the call on the new session and replies.
    async fn answer(&mut self) {
        let call = self.new.next_call().await;
        self.new.answer(1, &call, Bytes::from_static(b"there")).await;
    }
}

async fn ended(call: JoinHandle<Result<Reply, Failure>>) -> Result<Reply, Failure> {
    call.await.expect("call task should not panic")
}

#[tokio::test]
async fn group_call_follows_its_only_device_to_new_node() {
    let mut moving = Moving::begin().await;
    let router = moving.cluster.router(1).clone();
    let waiting = tokio::spawn(async move { router.invoke(call()).await });
    moving.refuse().await;
    moving.apply_move().await;
    moving.answer().await;
    let reply = ended(waiting).await.expect("call should succeed");
    assert_eq!((&reply.payload[..], reply.node.as_str()), (&b"there"[..], "n2"));
}

#[tokio::test]
async fn pipelined_call_follows_device_to_new_node() {
    let mut moving = Moving::begin().await;
    let mut pipeline = moving.cluster.router(1).pipeline();
    pipeline.start(1, call());
    let followed = async {
        moving.refuse().await;
        moving.apply_move().await;
        moving.answer().await;
    };
    let ((), ended) = tokio::join!(followed, poll_fn(|cx| pipeline.poll_ended(cx)));
    let reply = ended.result.expect("call should succeed");
    assert_eq!((&reply.payload[..], reply.node.as_str()), (&b"there"[..], "n2"));
}

#[tokio::test]
async fn call_is_not_executed_if_origin_never_sees_move() {
    let mut moving = Moving::begin().await;
    let router = moving.cluster.router(1).clone();
    let waiting = tokio::spawn(async move { router.invoke(call()).await });
    let refusing = tokio::spawn(async move {
        loop {
            moving.refuse().await;
        }
    });
    let failure = ended(waiting).await.expect_err("call should fail while the route stays stale");
    assert_eq!((failure.reason, failure.outcome), (Reason::StaleRoute, Outcome::NotExecuted));
    refusing.abort();
}

/// Moves a device from the second node to the third, unseen by the first.
async fn move_unseen() -> (Cluster, Agent) {
    let cluster = Cluster::start(3).await;
    let mut old = Agent::connect(cluster.router(2)).await;
    old.attach(1, attach("d", 7, 1, profile(4))).await;
    cluster.log.hold_back(0);
    let mut new = Agent::connect(cluster.router(3)).await;
    new.attach(1, attach("d", 7, 2, profile(4))).await;
    old.finish();
    wait_until("the old session has ended", || cluster.router(2).device_count() == 0).await;
    (cluster, new)
}

/// Checks that `call` reaches the third node if the first one learns of the move after `lag`.
async fn assert_follows(cluster: &Cluster, agent: Agent, call: Call, lag: Duration) {
    let _agent = agent.echo();
    let waiting = invoke(cluster.router(1), call);
    tokio::time::sleep(lag).await;
    cluster.log.catch_up(0);
    let reply = reply(waiting).await;
    assert_eq!((reply.node.as_str(), reply.attempts), ("n3", 2));
}

#[tokio::test]
async fn lagging_origin_follows_device_from_node_that_has_stopped() {
    for call in [call_to("d"), call()] {
        let (cluster, agent) = move_unseen().await;
        cluster.router(2).drain(Duration::ZERO).await;
        cluster.registrar(2).leased.store(false, Ordering::Relaxed);
        assert_follows(&cluster, agent, call, limits::ROUTE_TIMEOUT * 2).await;
    }
}

#[tokio::test]
async fn lagging_origin_follows_last_device_of_group() {
    let (cluster, agent) = move_unseen().await;
    assert_follows(&cluster, agent, call(), limits::ROUTE_TIMEOUT * 2).await;
}

#[tokio::test]
async fn distant_origin_waits_longer_for_its_replica() {
    for call in [call_to("d"), call()] {
        let (cluster, agent) = move_unseen().await;
        *cluster.registrar(1).round_trip.lock() = Duration::from_millis(300);
        assert_follows(&cluster, agent, call, limits::FOLLOW_TIMEOUT * 3 / 2).await;
    }
}

#[tokio::test]
async fn draining_node_without_lease_delivers_no_forwarded_call() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 1).await;
    tokio::select! {
        () = cluster.router(2).drain(Duration::from_secs(60)) => panic!("the device has not moved"),
        _go_away = agent.next() => {}
    }
    let _agent = agent.echo();
    cluster.registrar(2).leased.store(false, Ordering::Relaxed);
    for call in [call_to("d"), call()] {
        let failure = failure(invoke(cluster.router(1), call)).await;
        assert_eq!((failure.reason, failure.outcome), (Reason::HolderFenced, Outcome::NotExecuted));
    }
}

#[tokio::test]
async fn call_waits_for_registered_session_to_open() {
    let calls = || [call(), call_to("d"), Call { affinity_key: Some("key".into()), ..call() }];
    for (origin, call) in [1, 2].into_iter().flat_map(|origin| calls().map(|call| (origin, call))) {
        let cluster = Cluster::start(2).await;
        *cluster.registrar(2).round_trip.lock() = Duration::from_secs(1);
        let opening = cluster.registrar(2).committed_gate.lock().await;
        let mut agent = Agent::connect(cluster.router(2)).await;
        let before = cluster.registrar(1).view().applied_index();
        let _ = agent.send(1, Up::Attach(attach("d", 7, 1, profile(1)))).await;
        wait_until("the session is registered", || cluster.registrar(1).view().applied_index() > before)
            .await;
        let waiting = invoke(cluster.router(origin), call);
        tokio::time::sleep(limits::ROUTE_TIMEOUT * 3).await;
        drop(opening);
        let _agent = agent.echo();
        assert_eq!(reply(waiting).await.node.as_str(), "n2");
    }
}

#[tokio::test]
async fn group_call_follows_last_device_from_lagging_origin() {
    let Moving { cluster, old, new } = Moving::begin().await;
    *cluster.registrar(1).round_trip.lock() = Duration::from_secs(1);
    old.finish();
    wait_until("the old session has ended", || cluster.router(1).device_count() == 0).await;
    let _agent = new.echo();
    let waiting = invoke(cluster.router(1), call());
    tokio::time::sleep(limits::ROUTE_TIMEOUT * 2).await;
    cluster.log.catch_up(0);
    assert_eq!(reply(waiting).await.node.as_str(), "n2");
}

#[tokio::test]
async fn lost_connection_affects_only_calls_to_its_own_groups() {
    let (cluster, agent) = move_unseen().await;
    let mut lost = Agent::connect(cluster.router(2)).await;
    let other = device::Profile { groups: vec!["other".into()], ..profile(1) };
    lost.attach(1, attach("lost", 8, 1, other)).await;
    drop(lost);
    wait_until("the connection is lost", || cluster.router(2).device_count() == 0).await;
    let refused = failure(invoke(cluster.router(2), Call { group: "other".into(), ..call() })).await;
    assert_eq!(refused.reason, Reason::NotConnected);
    assert_follows(&cluster, agent, call(), limits::ROUTE_TIMEOUT * 2).await;
}

#[tokio::test]
async fn lost_connection_stops_affecting_calls_once_its_session_has_ended() {
    let cluster = Cluster::start(3).await;
    let mut lost = Agent::connect(cluster.router(2)).await;
    lost.attach(1, attach("d", 7, 1, profile(4))).await;
    drop(lost);
    wait_until("the connection is lost", || cluster.router(2).device_count() == 0).await;
    assert_eq!(failure(invoke(cluster.router(1), call())).await.reason, Reason::NotConnected);
    cluster.log.hold_back(0);
    let mut agent = Agent::connect(cluster.router(3)).await;
    agent.attach(1, attach("d", 7, 2, profile(4))).await;
    assert_follows(&cluster, agent, call(), limits::ROUTE_TIMEOUT * 2).await;
}
