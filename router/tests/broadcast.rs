//! Broadcasts yield one result per device, apply the reader's backpressure, and stop when the
//! reader is dropped.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::future::select_all;
use rollcall_proto::device::{self, attach_response::Frame as Down};
use rollcall_registry::model::ids::{LogIndex, NodeId};
use rollcall_router::{
    Broadcast, BroadcastEvent, Failure, Outcome, Reason, Reply, Router, RunningBroadcast, Summary, limits,
};
use tokio::time::{Instant, timeout};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    registrar::FakeRegistrar,
    wait_until,
};

/// Returns an `echo` broadcast to group `g` at the maximum rate, with a ten-second deadline.
fn to_group() -> Broadcast {
    let arrived = Instant::now();
    Broadcast {
        namespace: "".into(),
        group: "g".into(),
        action: "echo".into(),
        payload: Bytes::from_static(b"x"),
        headers: Default::default(),
        caller: Default::default(),
        labels: Vec::new(),
        request_id: "b-1".into(),
        idempotent: false,
        device_timeout: Duration::from_secs(5),
        rate_per_second: None,
        in_flight: None,
        min_index: LogIndex(0),
        arrived,
        deadline: arrived + Duration::from_secs(10),
        gate: None,
        among: None,
    }
}

type Results = BTreeMap<String, Result<Reply, Failure>>;

async fn next(started: &mut RunningBroadcast) -> BroadcastEvent {
    let event = timeout(Duration::from_secs(20), started.events.recv()).await;
    event.expect("timed out waiting for a broadcast event").expect("broadcast ended without a summary")
}

/// Collects all results and the summary, and checks that the summary's counts match them.
async fn all(mut started: RunningBroadcast) -> (Results, Summary) {
    let mut results = Results::new();
    let summary = loop {
        match next(&mut started).await {
            BroadcastEvent::Result { device_id, result } => {
                assert!(
                    results.insert(device_id.to_string(), result).is_none(),
                    "duplicate result for {device_id}"
                );
            }
            BroadcastEvent::Summary(summary) => break summary,
        }
    };
    assert!(started.events.recv().await.is_none(), "received an event after the summary");
    assert_eq!(summary.targets, u64::from(started.targets));
    assert_eq!(summary.targets, results.len() as u64);
    assert_eq!(summary.answered, results.values().filter(|result| result.is_ok()).count() as u64);
    for (outcome, count) in Outcome::ALL.into_iter().zip(summary.failed) {
        let failed =
            results.values().filter(|result| matches!(result, Err(failed) if failed.outcome == outcome));
        assert_eq!(count, failed.count() as u64, "{outcome}");
    }
    assert_eq!(summary.answered + summary.failed.iter().sum::<u64>(), summary.targets);
    (results, summary)
}

/// Opens one connection with `devices` devices, named `<name>-1`, `<name>-2` and so on.
async fn site(router: &Router<FakeRegistrar>, name: &str, devices: u32) -> Agent {
    let mut agent = Agent::connect(router).await;
    for slot in 1..=devices {
        agent.attach(slot, attach(&format!("{name}-{slot}"), u64::from(slot), 1, profile(1))).await;
    }
    agent
}

async fn next_call(agent: &mut Agent) -> (u32, device::Call) {
    let frame = agent.next_frame().await.expect("connection should stay open");
    match frame.frame {
        Some(Down::Call(call)) => (frame.slot, *call),
        other => panic!("expected a call, got {other:?}"),
    }
}

#[tokio::test]
async fn every_device_on_every_node_is_called_once() {
    let cluster = Cluster::start(3).await;
    for node in 1..=3 {
        site(cluster.router(node), &format!("n{node}"), 50).await.echo();
    }
    for from in 1..=3 {
        let started = cluster.router(from).broadcast(to_group()).await.expect("broadcast should start");
        assert_eq!((started.targets, started.index), (150, cluster.log.index()));
        let (results, summary) = all(started).await;
        assert_eq!((summary.answered, summary.reasons.len()), (150, 0));
        for (device, reply) in results {
            let reply = reply.expect("call should succeed");
            assert_eq!(reply.device_id, device);
            assert!(device.starts_with(reply.node.as_str()), "{device} is not held by {}", reply.node);
        }
        assert_eq!(cluster.router(from).calls_in_flight(), 0);
    }
}

#[tokio::test]
async fn window_grows_with_each_round_of_replies() {
    // A fast machine attaches the devices at more than the default rate.
    let cluster = Cluster::with(2, |config| config.connects_per_second = 10_000).await;
    let mut sites = Vec::new();
    for number in 0..2 {
        sites.push(site(cluster.router(2), &format!("s{number}"), 1_000).await);
    }
    let results = tokio::spawn(all(cluster.router(1).broadcast(to_group()).await.unwrap()));
    let mut calls = Vec::new();
    // Each reply frees its own slot, and adds eight.
    for (window, replies) in [(256, 16), (384, 384), (1_600, 1_600)] {
        while calls.len() < window {
            let next = sites.iter_mut().map(|site| Box::pin(next_call(site)));
            let (call, site, _) = timeout(Duration::from_secs(5), select_all(next)).await.unwrap();
            calls.push((site, call));
        }
        for site in &mut sites {
            assert!(site.receives_nothing().await, "more than {window} calls are in flight");
        }
        for (site, (slot, call)) in calls.drain(..replies) {
            sites[site].answer(slot, &call, Bytes::new()).await;
        }
    }
    assert_eq!(results.await.unwrap().1.answered, 2_000);
}

#[tokio::test]
async fn large_window_does_not_queue_in_front_of_a_holder_that_is_behind() {
    let cluster = Cluster::start(2).await;
    site(cluster.router(2), "d", 1_000).await.echo();
    cluster.stall(2, true);
    let broadcast = Broadcast { in_flight: Some(1_000), ..to_group() };
    let started = cluster.router(1).broadcast(broadcast).await.unwrap();
    wait_until("two batches are in flight", || cluster.router(1).calls_in_flight() >= 256).await;
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!(cluster.router(1).calls_in_flight(), 256);
    cluster.stall(2, false);
    assert_eq!(all(started).await.1.answered, 1_000);
}

#[tokio::test]
async fn slow_reader_applies_backpressure() {
    let cluster = Cluster::start(1).await;
    let mut agent = site(cluster.router(1), "d", 100).await;
    let broadcast = Broadcast { in_flight: Some(4), ..to_group() };
    let started = cluster.router(1).broadcast(broadcast).await.expect("broadcast should start");
    let mut called = 0;
    while let Ok((slot, call)) = timeout(Duration::from_millis(300), next_call(&mut agent)).await {
        called += 1;
        agent.answer(slot, &call, Bytes::new()).await;
    }
    let max_called = 4 + limits::BROADCAST_CHANNEL;
    assert!((4..=max_called).contains(&called), "{called} devices were called, expected 4 to {max_called}");
    agent.echo();
    assert_eq!(all(started).await.1.answered, 100, "broadcast should resume when results are read");
}

#[tokio::test]
async fn dropping_reader_stops_sending_and_cancels_running_calls() {
    let cluster = Cluster::start(2).await;
    let mut agent = site(cluster.router(2), "d", 20).await;
    let broadcast = Broadcast { in_flight: Some(3), ..to_group() };
    let started = cluster.router(1).broadcast(broadcast).await.expect("broadcast should start");
    let mut running = Vec::new();
    while running.len() < 3 {
        running.push(next_call(&mut agent).await.1.tag);
    }
    drop(started);
    for _ in 0..3 {
        match agent.next().await {
            Down::Cancel(cancel) => assert!(running.contains(&cancel.tag)),
            other => panic!("expected Cancel, got {other:?}"),
        }
    }
    assert!(agent.receives_nothing().await, "no further frames should be sent");
    wait_until("no call is in flight", || cluster.router(1).calls_in_flight() == 0).await;
}

#[tokio::test]
async fn device_that_moves_mid_broadcast_is_called_on_new_node() {
    let cluster = Cluster::start(3).await;
    let mut first = Agent::attached(cluster.router(1), "first", 1).await;
    let mut mover = Agent::connect(cluster.router(2)).await;
    let before = mover.attach(1, attach("mover", 9, 1, profile(1))).await;
    let (broadcast, router) = (Broadcast { in_flight: Some(1), ..to_group() }, cluster.router(1));
    // Both devices are listed as targets before the device `mover` disconnects. The call order does
    // not matter.
    let started = router.broadcast(broadcast).await.expect("broadcast should start");
    drop(mover);
    let answers = tokio::spawn(all(started));
    let answered = tokio::spawn(async move {
        let (slot, call) = next_call(&mut first).await;
        first.answer(slot, &call, Bytes::new()).await;
        first
    });
    wait_until("the moving device has left node 2", || cluster.router(2).device_count() == 0).await;
    let mut moved = Agent::connect(cluster.router(3)).await;
    let again = device::Attach {
        cluster_id: before.cluster_id,
        newest_epoch: before.epoch,
        resume_token: before.resume_token,
        lists_all: true,
        ..attach("mover", 9, 2, profile(1))
    };
    moved.attach(1, again).await;
    let moved = moved.echo();
    let (results, summary) = answers.await.expect("collector task should not panic");
    let first = answered.await.expect("agent task should not panic");
    // The call must succeed even if it was sent just as `mover` disconnected. The device's resume
    // report then shows that the call never arrived, so it is retried.
    let reply = results["mover"].as_ref().expect("call to the moved device should succeed");
    assert_eq!((reply.node.as_str(), summary.answered), ("n3", 2));
    drop((first, moved));
}

#[tokio::test]
async fn call_that_may_have_run_is_not_retried() {
    let cluster = Cluster::with(2, |config| config.resume_window = Duration::from_millis(500)).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 1).await;
    let started = cluster.router(1).broadcast(to_group()).await.expect("broadcast should start");
    next_call(&mut agent).await;
    cluster.stall(2, true);
    let (results, summary) = all(started).await;
    let failure = results["d"].as_ref().expect_err("call over a stalled link should fail");
    assert_eq!((failure.reason, failure.outcome), (Reason::HolderUnreachable, Outcome::Unknown));
    assert_eq!((summary.failed, summary.reasons), ([0, 1, 0], vec![(Reason::HolderUnreachable, 1)]));
    cluster.stall(2, false);
    let up = || cluster.router(1).link(NodeId(2)).is_some_and(|link| link.up);
    wait_until("the link is up", up).await;
    match agent.next().await {
        Down::Cancel(_) => {}
        other => panic!("expected Cancel, got {other:?}"),
    }
    assert!(agent.receives_nothing().await);
}

#[tokio::test]
async fn device_without_action_yields_failure_result() {
    let cluster = Cluster::start(1).await;
    Agent::attached(cluster.router(1), "able", 1).await.echo();
    let mut other = Agent::connect(cluster.router(1)).await;
    let unable = device::Profile { actions: vec!["dance".into()], ..profile(1) };
    other.attach(1, attach("unable", 9, 1, unable)).await;
    let (results, summary) =
        all(cluster.router(1).broadcast(to_group()).await.expect("broadcast should start")).await;
    assert!(results["able"].is_ok());
    let failure = results["unable"].as_ref().expect_err("call with an unknown action should fail");
    assert_eq!((failure.reason, failure.outcome), (Reason::ActionUnknown, Outcome::NotExecuted));
    assert_eq!(summary.failed, [1, 0, 0]);
}

#[tokio::test]
async fn labels_select_devices_with_or_without_group() {
    let cluster = Cluster::start(2).await;
    for (device, site, group) in [("a", "hz", "g"), ("b", "sh", "g"), ("c", "hz", "other")] {
        let profile = device::Profile {
            labels: [("site".to_owned(), site.to_owned())].into(),
            groups: vec![group.into()],
            ..profile(1)
        };
        let mut agent = Agent::connect(cluster.router(2)).await;
        agent.attach(1, attach(device, 5, 1, profile)).await;
        agent.echo();
    }
    let labels = vec![("site".into(), "hz".into())];
    for (group, expected) in [("g", vec!["a"]), ("", vec!["a", "c"])] {
        let broadcast = Broadcast { group: group.into(), labels: labels.clone(), ..to_group() };
        let (results, _) =
            all(cluster.router(1).broadcast(broadcast).await.expect("broadcast should start")).await;
        assert_eq!(results.keys().collect::<Vec<_>>(), expected);
        assert!(results.values().all(Result::is_ok), "{results:?}");
    }
    let nobody = Broadcast { group: "nobody".into(), ..to_group() };
    let failure =
        cluster.router(1).broadcast(nobody).await.expect_err("broadcast to an empty group should fail");
    assert_eq!((failure.reason, failure.outcome), (Reason::NoDevice, Outcome::NotExecuted));
}

#[tokio::test]
async fn every_device_has_result_at_deadline() {
    let cluster = Cluster::start(1).await;
    site(cluster.router(1), "d", 100).await.echo();
    let broadcast = to_group();
    let deadline = broadcast.arrived + Duration::from_millis(300);
    let broadcast = Broadcast { rate_per_second: Some(50), deadline, ..broadcast };
    let (_, summary) =
        all(cluster.router(1).broadcast(broadcast).await.expect("broadcast should start")).await;
    assert!(summary.answered >= 1 && summary.answered <= 30, "{summary:?}");
    assert_eq!(summary.reasons, [(Reason::Deadline, 100 - summary.answered)]);
}

#[tokio::test]
async fn concurrent_broadcasts_are_limited() {
    let cluster = Cluster::start(1).await;
    let _agent = Agent::attached(cluster.router(1), "d", 1).await;
    let mut running = Vec::new();
    for _ in 0..limits::BROADCASTS {
        running.push(cluster.router(1).broadcast(to_group()).await.expect("broadcast should start"));
    }
    let failure = cluster
        .router(1)
        .broadcast(to_group())
        .await
        .expect_err("broadcast above the limit should be refused");
    assert_eq!((failure.reason, failure.retry_after.is_some()), (Reason::Overloaded, true));
    drop(running);
    let give_up = Instant::now() + Duration::from_secs(10);
    while let Err(failure) = cluster.router(1).broadcast(to_group()).await {
        assert!(Instant::now() < give_up, "broadcast slot was not released: {failure}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
