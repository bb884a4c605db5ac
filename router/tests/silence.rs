//! Heartbeat intervals that devices choose, and the detection of a device that stops responding
//! between two heartbeats.

use std::{sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use rollcall_proto::device::{self, attach_request::Frame as Up, attach_response::Frame as Down};
use rollcall_registry::model::ids::DeviceKey;
use rollcall_router::{Call, CallKind, Outcome, Reason, SessionState};
use tokio::time::{Instant, sleep, timeout};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call, call_to, call_within,
    pending_call::{PendingCall, failure, invoke, reply},
};

const MINUTE: Duration = Duration::from_secs(60);

async fn connect(cluster: &Cluster, heartbeat: Duration) -> Agent {
    let hello = device::Hello { heartbeat_interval: heartbeat.try_into().ok(), ..Default::default() };
    Agent::greet(cluster.router(1), hello).await
}

/// Attaches the device `d` with a heartbeat of five minutes, and sends it a call.
async fn called_device(cluster: &Cluster, capacity: u32) -> (Agent, PendingCall, device::Call) {
    let mut agent = connect(cluster, 5 * MINUTE).await;
    agent.attach(1, attach("d", 5, 1, profile(capacity))).await;
    let pending = invoke(cluster.router(1), call_within("d", MINUTE));
    let received = agent.next_call().await;
    (agent, pending, received)
}

fn state(cluster: &Cluster) -> SessionState {
    cluster.router(1).session(&DeviceKey::new("", "d")).expect("the session should be kept").state
}

#[tokio::test(start_paused = true)]
async fn requested_heartbeat_is_clamped_to_the_operators_limits() {
    let cluster = Cluster::start(1).await;
    for (requested, granted) in [(0, 5), (1, 5), (90, 90), (3_600, 300)] {
        let welcome = connect(&cluster, Duration::from_secs(requested)).await.welcome;
        let seconds =
            |duration: Option<prost_types::Duration>| duration.map_or(0, |duration| duration.seconds);
        assert_eq!(seconds(welcome.heartbeat_interval), granted, "requested {requested} s");
        assert!(seconds(welcome.resume_window) >= 2 * granted + 2, "requested {requested} s");
    }
}

#[tokio::test(start_paused = true)]
async fn default_heartbeat_does_not_depend_on_the_number_of_connections() {
    let cluster = Cluster::start(1).await;
    let mut agents = Vec::new();
    for _ in 0..1_100 {
        agents.push(Agent::connect(cluster.router(1)).await);
    }
    assert!(agents.iter().all(|agent| agent.welcome.heartbeat_interval.unwrap().seconds == 5));
}

#[tokio::test(start_paused = true)]
async fn node_without_a_lease_keeps_serving_a_device_with_a_long_heartbeat() {
    let cluster = Cluster::start(1).await;
    let mut agent = connect(&cluster, 5 * MINUTE).await;
    agent.attach(1, attach("d", 5, 1, profile(1))).await;
    let _echo = agent.echo();
    cluster.registrar(1).leased.store(false, Ordering::Relaxed);
    for _ in 0..3 {
        sleep(MINUTE / 4).await;
        reply(invoke(cluster.router(1), call_to("d"))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn idle_device_receives_only_the_pings_that_it_asked_for() {
    let cluster = Cluster::start(1).await;
    let mut agent = connect(&cluster, Duration::from_secs(50)).await;
    agent.attach(1, attach("d", 5, 1, profile(1))).await;
    agent.answers_pings = false;
    let start = Instant::now();
    for _ in 0..10 {
        let Down::Ping(ping) = agent.next().await else { panic!("expected a ping") };
        let _ = agent.send(0, Up::Pong(device::Pong { number: ping.number })).await;
    }
    assert!(start.elapsed() >= Duration::from_secs(9 * 50), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn calls_replace_most_pings_until_they_stop() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 1).await;
    agent.answers_pings = false;
    let (start, router) = (Instant::now(), cluster.router(1).clone());
    let calling = tokio::spawn(async move {
        while start.elapsed() < MINUTE {
            reply(invoke(&router, call_to("d"))).await;
            sleep(Duration::from_secs(2)).await;
        }
    });
    let (mut pings, mut last_frame) = (Vec::new(), start);
    while start.elapsed() < MINUTE * 3 / 2 {
        match agent.next().await {
            Down::Call(call) => agent.answer(1, &call, Bytes::new()).await,
            Down::Ping(ping) => {
                pings.push(start.elapsed());
                let _ = agent.send(0, Up::Pong(device::Pong { number: ping.number })).await;
            }
            other => panic!("expected a call or a ping, got {other:?}"),
        }
        assert!(last_frame.elapsed() < Duration::from_secs(7), "{:?}", last_frame.elapsed());
        last_frame = Instant::now();
    }
    calling.await.unwrap();
    assert!((2..=3).contains(&pings.iter().filter(|at| **at < MINUTE).count()), "{pings:?}");
}

#[tokio::test(start_paused = true)]
async fn silent_device_fails_new_calls_immediately_and_keeps_running_ones() {
    let cluster = Cluster::start(1).await;
    let router = cluster.router(1);
    let (mut agent, running, received) = called_device(&cluster, 1).await;
    let start = Instant::now();
    let queued = failure(invoke(router, call_to("d"))).await;
    assert!(start.elapsed() < Duration::from_secs(4), "{:?}", start.elapsed());
    assert_eq!(state(&cluster), SessionState::Silent);
    sleep(Duration::from_secs(20) - start.elapsed()).await;
    let (by_name, by_group) =
        (failure(invoke(router, call_to("d"))).await, failure(invoke(router, call())).await);
    for failure in [&queued, &by_name, &by_group] {
        assert_eq!((failure.reason, failure.outcome), (Reason::NotConnected, Outcome::NotExecuted));
    }
    assert!(by_name.message.contains("silent for 20 s"), "{by_name:?}");
    assert!(by_group.message.contains("silent for 20 s"), "{by_group:?}");

    let waiting = invoke(router, Call { connect_wait: MINUTE, ..call_within("d", MINUTE) });
    sleep(Duration::from_secs(5)).await;
    agent.answer(1, &received, Bytes::from_static(b"late")).await;
    assert_eq!(reply(running).await.payload, "late");
    assert_eq!(state(&cluster), SessionState::Ready);
    let _echo = agent.echo();
    reply(waiting).await;
    reply(invoke(router, call())).await;
}

#[tokio::test(start_paused = true)]
async fn stream_request_fails_when_its_device_becomes_silent() {
    let cluster = Cluster::start(1).await;
    let heartbeat_interval = (5 * MINUTE).try_into().ok();
    let hello = device::Hello { heartbeat_interval, streams: true, ..Default::default() };
    let mut agent = Agent::greet(cluster.router(1), hello).await;
    agent.attach(1, attach("d", 5, 1, profile(1))).await;
    let start = Instant::now();
    let read = Call { kind: CallKind::StreamRequest, ..call_within("d", 5 * MINUTE) };
    let pending = invoke(cluster.router(1), read);
    agent.next_call().await;
    let failed = failure(pending).await;
    assert_eq!((failed.reason, failed.outcome), (Reason::NotConnected, Outcome::Unknown));
    assert!(start.elapsed() < Duration::from_secs(4), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn group_calls_avoid_a_silent_device() {
    let cluster = Cluster::start(1).await;
    let (_silent, _running, _) = called_device(&cluster, 100).await;
    let _other = Agent::attached(cluster.router(1), "e", 100).await.echo();
    sleep(Duration::from_secs(4)).await;
    for pending in (0..20).map(|_| invoke(cluster.router(1), call())).collect::<Vec<_>>() {
        assert_eq!(reply(pending).await.device_id, "e");
    }
}

#[tokio::test(start_paused = true)]
async fn group_calls_queue_at_a_full_device_if_the_other_node_has_only_a_silent_one() {
    let cluster = Cluster::start(3).await;
    let (_silent, _running, _) = called_device(&cluster, 100).await;
    sleep(Duration::from_secs(4)).await;
    let mut full = Agent::attached(cluster.router(2), "e", 1).await;
    let keys = (0..4).map(|key| Some(key.to_string())).chain([None, None]);
    for (affinity_key, node) in keys.flat_map(|key| [1, 2, 3].map(|node| (key.clone(), node))) {
        let _occupying = invoke(cluster.router(2), call_to("e"));
        let running = full.next_call().await;
        let pending = invoke(cluster.router(node), Call { affinity_key, ..call() });
        sleep(Duration::from_millis(100)).await;
        let serve = async {
            full.answer(1, &running, Bytes::new()).await;
            let queued = full.next_call().await;
            full.answer(1, &queued, Bytes::new()).await;
        };
        assert_eq!(tokio::join!(reply(pending), serve).0.device_id, "e");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_handler_does_not_make_its_device_silent() {
    let cluster = Cluster::start(1).await;
    let (mut agent, _running, _) = called_device(&cluster, 1).await;
    // The mock agent responds to pings while it waits for a frame.
    assert!(timeout(MINUTE / 2, agent.next()).await.is_err());
    assert_eq!(state(&cluster), SessionState::Ready);
}

#[tokio::test(start_paused = true)]
async fn unprompted_pong_covers_a_handler_that_blocks_the_connection() {
    let cluster = Cluster::start(1).await;
    let (mut agent, _running, _) = called_device(&cluster, 1).await;
    let _ = agent.send(0, Up::Pong(device::Pong { number: 0 })).await;
    sleep(MINUTE / 2).await;
    assert_eq!(state(&cluster), SessionState::Ready);
}

#[tokio::test(start_paused = true)]
async fn long_round_trips_extend_the_timeout() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 1).await;
    agent.answers_pings = false;
    for _ in 0..3 {
        let Down::Ping(ping) = agent.next().await else { panic!("expected a ping") };
        sleep(Duration::from_millis(1_200)).await;
        let _ = agent.send(0, Up::Pong(device::Pong { number: ping.number })).await;
    }
    let _running = invoke(cluster.router(1), call_within("d", MINUTE));
    agent.next_call().await;
    sleep(Duration::from_secs(7)).await;
    assert_eq!(state(&cluster), SessionState::Ready);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(state(&cluster), SessionState::Silent);
}

#[tokio::test(start_paused = true)]
async fn detection_can_be_turned_off() {
    let cluster = Cluster::with(1, |config| config.silent_after = None).await;
    let _called = called_device(&cluster, 1).await;
    sleep(MINUTE / 2).await;
    assert_eq!(state(&cluster), SessionState::Ready);
}

#[tokio::test(start_paused = true)]
async fn one_pause_does_not_extend_the_timeout() {
    let cluster = Cluster::start(1).await;
    let (mut agent, _running, _) = called_device(&cluster, 2).await;
    sleep(Duration::from_secs(6)).await;
    // This responds to the ping that was sent during the pause.
    assert!(agent.receives_nothing().await);
    assert_eq!(state(&cluster), SessionState::Ready);
    let _running = invoke(cluster.router(1), call_within("d", MINUTE));
    agent.next_call().await;
    sleep(Duration::from_secs(4)).await;
    assert_eq!(state(&cluster), SessionState::Silent);
}

#[tokio::test(start_paused = true)]
async fn heartbeat_timeout_allows_for_a_large_payload_on_a_slow_link() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 1).await;
    let _running =
        invoke(cluster.router(1), Call { payload: vec![7; 600_000].into(), ..call_within("d", MINUTE) });
    agent.next_call().await;
    // The transport takes the pings, but they do not reach the device.
    agent.answers_pings = false;
    let take_pings = async { while agent.next_frame().await.is_some() {} };
    assert!(timeout(Duration::from_secs(15), take_pings).await.is_err(), "the connection should stay open");
    assert_eq!(state(&cluster), SessionState::Ready);
    sleep(Duration::from_secs(3)).await;
    assert_eq!(state(&cluster), SessionState::Detached);
}

#[tokio::test(start_paused = true)]
async fn device_that_returns_over_a_slow_link_gets_time_for_retransmissions() {
    for (round_trip_ms, is_silent) in [(400, true), (700, false)] {
        let cluster = Cluster::start(1).await;
        let mut agent = connect(&cluster, 5 * MINUTE).await;
        sleep(Duration::from_millis(round_trip_ms)).await;
        agent.attach(1, device::Attach { newest_epoch: 1, ..attach("d", 5, 2, profile(1)) }).await;
        let _pending = invoke(cluster.router(1), call_within("d", MINUTE));
        agent.next_call().await;
        sleep(Duration::from_secs(15)).await;
        assert_eq!(state(&cluster) == SessionState::Silent, is_silent, "{round_trip_ms} ms");
        sleep(Duration::from_secs(5)).await;
        assert_eq!(state(&cluster), SessionState::Silent);
    }
}

/// Sends another call, and returns whether the device is silent after it has not responded for 10 s.
async fn becomes_silent(cluster: &Cluster, agent: &mut Agent) -> bool {
    let _pending = invoke(cluster.router(1), call_within("d", MINUTE));
    while !matches!(agent.next().await, Down::Call(_)) {}
    sleep(Duration::from_secs(10)).await;
    state(cluster) == SessionState::Silent
}

#[tokio::test(start_paused = true)]
async fn result_that_arrives_slowly_gets_time_for_retransmissions() {
    for (gap_ms, is_silent) in [(500, true), (1_500, false)] {
        let cluster = Cluster::start(1).await;
        let (mut agent, _running, device::Call { tag, .. }) = called_device(&cluster, 2).await;
        let result = device::Result { tag, payload: "a".into(), payload_bytes: 3, ..Default::default() };
        let _ = agent.send(1, Up::Result(result.into())).await;
        sleep(Duration::from_millis(gap_ms)).await;
        let _ = agent.send(1, Up::Chunk(device::Chunk { tag, data: "b".into(), last: false })).await;
        assert_eq!(becomes_silent(&cluster, &mut agent).await, is_silent, "{gap_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn call_that_is_acknowledged_slowly_gets_time_for_retransmissions() {
    for (delay_ms, is_silent) in [(500, true), (1_500, false)] {
        let cluster = Cluster::start(1).await;
        let heartbeat_interval = (5 * MINUTE).try_into().ok();
        let hello = device::Hello { acks: true, heartbeat_interval, ..Default::default() };
        let mut agent = Agent::greet(cluster.router(1), hello).await;
        agent.attach(1, attach("d", 5, 1, profile(2))).await;
        // An idle period before the call is no sign of congestion.
        sleep(Duration::from_secs(5)).await;
        let call = Call { payload: vec![7; 10_000].into(), ..call_within("d", MINUTE) };
        let _running = invoke(cluster.router(1), call);
        while !matches!(agent.next().await, Down::AckRequest(_)) {}
        sleep(Duration::from_millis(delay_ms)).await;
        let _ = agent.send(0, Up::Ack(device::Ack::default())).await;
        assert_eq!(becomes_silent(&cluster, &mut agent).await, is_silent, "{delay_ms} ms");
    }
}
