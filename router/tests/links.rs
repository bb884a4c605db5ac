//! Calls that are forwarded between nodes over loopback links.

use std::{
    io::Write,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use bytes::Bytes;
use rollcall_proto::{
    device::{self, attach_request::Frame as Up, attach_response::Frame as Down},
    peer::{LinkRequest, link_service_client::LinkServiceClient},
};
use rollcall_registry::model::ids::{DeviceKey, LogIndex, NodeId};
use rollcall_router::{Call, FailedCall, Outcome, Reason, Stage, limits};
use tokio::{
    task::{JoinHandle, JoinSet},
    time::timeout,
};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call, call_to, call_within,
    pending_call::{failure, invoke, late_at, reply},
    wait_until,
};

#[tokio::test]
async fn call_is_forwarded_to_holder() {
    let cluster = Cluster::start(3).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 1).await;
    for (from, sent) in [(1, call_to("d")), (3, call())] {
        let waiting = invoke(cluster.router(from), Call { payload: Bytes::from_static(b"x"), ..sent });
        let received = agent.next_call().await;
        assert_eq!(&received.payload[..], b"x");
        assert_eq!(received.token[..8], from.to_be_bytes(), "token should identify the origin");
        agent.answer(1, &received, Bytes::from_static(b"y")).await;
        let reply = reply(waiting).await;
        assert_eq!((&reply.payload[..], reply.node.as_str(), reply.attempts), (&b"y"[..], "n2", 1));
        assert!(reply.timings.forward.is_some());
    }
}

#[tokio::test]
async fn large_payloads_round_trip_over_link() {
    let cluster = Cluster::start(2).await;
    let _agent = Agent::attached(cluster.router(2), "d", 4).await.echo();
    let payload = Bytes::from((0..500_000u32).map(|at| (at / 7) as u8).collect::<Vec<_>>());
    let calls: Vec<_> = (0..4)
        .map(|_| invoke(cluster.router(1), Call { payload: payload.clone(), ..call_to("d") }))
        .collect();
    for call in calls {
        assert_eq!(reply(call).await.payload, payload);
    }
}

#[tokio::test]
async fn large_reply_does_not_delay_small_ones() {
    let cluster = Cluster::start(2).await;
    let _agent = Agent::attached(cluster.router(2), "d", 64).await.echo();
    let payload = Bytes::from(vec![1; 16 * 1024 * 1024]);
    let large = invoke(cluster.router(1), Call { payload: payload.clone(), ..call_to("d") });
    let mut overtook = 0;
    while !large.is_finished() {
        reply(invoke(cluster.router(1), call_to("d"))).await;
        overtook += 1;
    }
    assert_eq!(reply(large).await.payload, payload);
    assert!(overtook > 3, "only {overtook} small calls completed during the large call");
}

#[tokio::test]
async fn payloads_waiting_for_link_credit_do_not_block_small_calls() {
    let cluster = Cluster::with(2, |config| config.links_per_peer = 1).await;
    let _agent = Agent::attached(cluster.router(2), "d", 64).await.echo();
    let payload = Bytes::from(vec![1; 16 * 1024 * 1024]);
    let count = limits::LINK_CREDIT_BYTES as usize / payload.len() + 2;
    let large = || invoke(cluster.router(1), Call { payload: payload.clone(), ..call_to("d") });
    let mut calls: Vec<_> = (0..count).map(|_| large()).collect();
    reply(invoke(cluster.router(1), call_to("d"))).await;
    assert!(!calls.iter().all(JoinHandle::is_finished), "small call should overtake the large ones");
    // Cancelling one call releases its credit to the others.
    calls.swap_remove(0).abort();
    for call in calls {
        assert_eq!(reply(call).await.payload.len(), payload.len());
    }
    wait_until("no call is in flight", || cluster.router(1).calls_in_flight() == 0).await;
}

#[tokio::test]
async fn one_agent_handles_thousand_concurrent_calls() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 1_000).await;
    let calls: Vec<_> = (0..1_000).map(|_| invoke(cluster.router(1), call_to("d"))).collect();
    let mut received = Vec::new();
    while received.len() < 1_000 {
        received.push(agent.next_call().await);
    }
    for call in received.iter().rev() {
        agent.answer(1, call, Bytes::new()).await;
    }
    for call in calls {
        reply(call).await;
    }
    assert_eq!(cluster.router(1).calls_in_flight(), 0);
}

#[tokio::test]
async fn cancellation_and_deadline_propagate_to_device() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 1).await;
    let dropped = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    dropped.abort();
    assert!(matches!(agent.next().await, Down::Cancel(cancel) if cancel.tag == received.tag));
    // This call occupies the device's entire capacity until the agent replies.
    let make = |call| failure(invoke(cluster.router(1), call));
    let (_, late) = late_at(Stage::Queue, "d", make).await;
    assert_eq!(late.outcome, Outcome::NotExecuted);
    assert_eq!(late.node.as_deref(), Some("n2"), "timeout should be reported by the holder");
    agent.answer(1, &received, Bytes::new()).await;
    let cancelled = agent.hang();
    let (payload, late) = late_at(Stage::Device, "d", make).await;
    assert_eq!(late.outcome, Outcome::Unknown);
    wait_until("the device receives the cancellation", || cancelled.lock().contains(&payload)).await;
    let remembered = cluster.router(1).failed_calls(&DeviceKey::new("", "d"));
    let is_late = |call: &FailedCall| call.failure.reason == Reason::Deadline;
    assert!(
        !remembered.is_empty() && remembered.iter().all(is_late),
        "only timeouts should be recorded as failed calls: {remembered:?}"
    );
}

#[tokio::test]
async fn fenced_holder_refuses_forwarded_calls_but_serves_local_ones() {
    let cluster = Cluster::start(2).await;
    let _agent = Agent::attached(cluster.router(2), "d", 1).await.echo();
    cluster.registrar(2).leased.store(false, Ordering::Relaxed);
    let failed = failure(invoke(cluster.router(1), call_to("d"))).await;
    assert_eq!((failed.reason, failed.outcome), (Reason::HolderFenced, Outcome::NotExecuted));
    reply(invoke(cluster.router(2), call_to("d"))).await;
}

#[tokio::test]
async fn queued_call_is_not_delivered_after_lease_expires() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 1).await;
    let runs = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    let waits = invoke(cluster.router(1), call_to("d"));
    wait_until("the second call is queued", || cluster.router(2).device_calls() == 2).await;
    cluster.registrar(2).leased.store(false, Ordering::Relaxed);
    agent.answer(1, &received, Bytes::new()).await;
    reply(runs).await;
    let (failed, silent) = tokio::join!(failure(waits), agent.receives_nothing());
    assert!(silent, "queued call was delivered without a lease");
    assert_eq!((failed.reason, failed.outcome), (Reason::HolderFenced, Outcome::NotExecuted));
}

#[tokio::test]
async fn stale_route_is_retried_once_with_newer_epoch() {
    let cluster = Cluster::start(3).await;
    let mut old = Agent::connect(cluster.router(2)).await;
    old.attach(1, attach("d", 5, 1, profile(1))).await;
    cluster.log.hold_back(0);
    let mut new = Agent::connect(cluster.router(3)).await;
    let attached = new.attach(1, attach("d", 6, 1, profile(1))).await;
    let waiting = invoke(cluster.router(1), call_to("d"));
    tokio::time::sleep(Duration::from_millis(20)).await;
    cluster.log.catch_up(0);
    let received = new.next_call().await;
    assert_eq!(received.epoch, attached.epoch);
    new.answer(1, &received, Bytes::new()).await;
    let reply = reply(waiting).await;
    assert_eq!((reply.node.as_str(), reply.attempts), ("n3", 2));
}

#[tokio::test]
async fn persistently_stale_route_fails_as_not_executed() {
    let cluster = Cluster::start(3).await;
    let mut old = Agent::connect(cluster.router(2)).await;
    old.attach(1, attach("d", 5, 1, profile(1))).await;
    cluster.log.hold_back(0);
    let mut new = Agent::connect(cluster.router(3)).await;
    new.attach(1, attach("d", 6, 1, profile(1))).await;
    let failed = failure(invoke(cluster.router(1), call_to("d"))).await;
    assert_eq!((failed.reason, failed.outcome), (Reason::StaleRoute, Outcome::NotExecuted));
    assert!(new.receives_nothing().await);
}

#[tokio::test]
async fn call_with_connect_wait_survives_stale_route() {
    let cluster = Cluster::start(3).await;
    let mut old = Agent::connect(cluster.router(2)).await;
    old.attach(1, attach("d", 5, 1, profile(1))).await;
    cluster.log.hold_back(0);
    let mut new = Agent::connect(cluster.router(3)).await;
    new.attach(1, attach("d", 6, 1, profile(1))).await;
    let waiting = invoke(cluster.router(1), Call { connect_wait: Duration::from_secs(5), ..call_to("d") });
    tokio::time::sleep(Duration::from_millis(300)).await;
    cluster.log.catch_up(0);
    let received = new.next_call().await;
    new.answer(1, &received, Bytes::new()).await;
    assert_eq!(reply(waiting).await.node, "n3");
}

#[tokio::test]
async fn retry_at_holder_still_applies_label_selector() {
    let cluster = Cluster::start(2).await;
    let mut other = Agent::attached(cluster.router(2), "other", 4).await;
    let mut labelled = Agent::connect(cluster.router(2)).await;
    let labels = [("site".to_owned(), "a".to_owned())].into();
    labelled.attach(1, attach("labelled", 5, 1, device::Profile { labels, ..profile(4) })).await;
    // Keep the first node's registry replica from applying the device's detach.
    cluster.log.hold_back(0);
    let _ = labelled.send(1, Up::Detach(device::Detach::default())).await;
    wait_until("the labelled device is detached", || cluster.router(2).device_count() == 1).await;
    // A pending attach makes the holder try the delivery a second time.
    let _gate = cluster.registrar(2).gate.lock().await;
    let mut third = Agent::connect(cluster.router(2)).await;
    let _ = third.send(1, Up::Attach(attach("third", 6, 1, profile(1)))).await;
    let failed =
        failure(invoke(cluster.router(1), Call { labels: vec![("site".into(), "a".into())], ..call() }))
            .await;
    assert_eq!(failed.outcome, Outcome::NotExecuted);
    assert!(other.receives_nothing().await);
}

#[tokio::test]
async fn lagging_replica_waits_for_min_index() {
    let cluster = Cluster::start(2).await;
    cluster.log.hold_back(0);
    let _agent = Agent::attached(cluster.router(2), "d", 1).await.echo();
    assert_eq!(failure(invoke(cluster.router(1), call_to("d"))).await.reason, Reason::NotConnected);
    let fresh = invoke(cluster.router(1), Call { min_index: cluster.log.index(), ..call_to("d") });
    wait_until("the call is in flight", || cluster.router(1).calls_in_flight() == 1).await;
    cluster.log.catch_up(0);
    reply(fresh).await;
    let ahead = Call { min_index: LogIndex(1_000_000), ..call_within("d", Duration::from_millis(50)) };
    let failed = failure(invoke(cluster.router(1), ahead)).await;
    assert_eq!((failed.reason, failed.outcome), (Reason::Deadline, Outcome::NotExecuted));
}

#[tokio::test]
async fn group_call_prefers_local_node_and_overflows_to_others() {
    // If the test's thread stalls, the link misses heartbeats and stops accepting calls. Retry the
    // scenario only in that case.
    for _ in 0..3 {
        tokio::select! {
            biased;
            () = stall(limits::LINK_SILENT - limits::LINK_HEARTBEAT) => {}
            done = timeout(Duration::from_secs(30), overflows_to_others()) => {
                return done.expect("overflow scenario timed out");
            }
        }
        let _ =
            writeln!(std::io::stderr(), "RETRY: the overflow test stalled for longer than a link tolerates");
    }
    panic!("the machine stalled in every attempt");
}

/// Completes once the current thread has been unresponsive for about `duration`.
async fn stall(duration: Duration) {
    loop {
        let before = Instant::now();
        tokio::time::sleep(Duration::from_millis(10)).await;
        if before.elapsed() >= duration {
            return;
        }
    }
}

async fn overflows_to_others() {
    let cluster = Cluster::start(2).await;
    let mut here = Agent::attached(cluster.router(1), "here", 1).await;
    let mut there = Agent::attached(cluster.router(2), "there", 1).await;
    let first = invoke(cluster.router(1), call());
    let at_home = here.next_call().await;
    let second = invoke(cluster.router(1), call());
    let away = there.next_call().await;
    let third = invoke(cluster.router(1), call());
    assert!(there.receives_nothing().await, "third call should not reach the full remote device");
    there.answer(1, &away, Bytes::new()).await;
    assert_eq!(reply(second).await.node, "n2");
    here.answer(1, &at_home, Bytes::new()).await;
    assert_eq!(reply(first).await.node, "n1");
    let queued = here.next_call().await;
    here.answer(1, &queued, Bytes::new()).await;
    let third = reply(third).await;
    assert_eq!(
        (third.node.as_str(), third.attempts),
        ("n1", 2),
        "call should queue locally when all devices are full"
    );
}

#[tokio::test]
async fn link_with_wrong_cluster_target_or_lane_is_refused() {
    let cluster = Cluster::start(2).await;
    let address = cluster.address(2);
    let channel =
        tonic::transport::Endpoint::from_shared(format!("http://{address}")).expect("URL should be valid");
    let channel = channel.connect().await.expect("failed to connect to the node");
    let ours = format!("{:032x}", 7);
    let theirs = format!("{:032x}", 8);
    for (cluster_id, target, lane, accepted) in [
        (&ours, "2", "7", true),
        (&theirs, "2", "7", false),
        (&ours, "1", "7", false),
        (&ours, "2", "", false),
    ] {
        let mut request = tonic::Request::new(futures::stream::pending::<LinkRequest>());
        for (name, value) in [
            ("rollcall-cluster-id", cluster_id.as_str()),
            ("rollcall-source-id", "1"),
            ("rollcall-target-id", target),
            ("rollcall-main-lane", lane),
        ] {
            request.metadata_mut().insert(name, value.parse().expect("metadata value should be valid"));
        }
        let opened = LinkServiceClient::new(channel.clone()).link(request).await;
        match opened {
            Ok(response) => {
                assert!(accepted);
                // Without these headers, an origin of version 0.3.0 uses one lane and no pacing.
                let header = |name| response.metadata().get(name).and_then(|value| value.to_str().ok());
                assert_eq!(
                    ["rollcall-main-lane", "rollcall-link-probes"].map(header),
                    [Some(lane), Some("1")]
                );
            }
            Err(status) => {
                assert!(!accepted);
                assert_eq!(status.code(), tonic::Code::FailedPrecondition);
            }
        }
    }
}

#[tokio::test]
async fn link_is_relayed_only_to_a_peer_that_the_relay_reaches() {
    use tonic::Code::{FailedPrecondition, Unavailable};
    let cluster = Cluster::start(3).await;
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", cluster.address(2)));
    let channel = endpoint.expect("URL should be valid").connect_lazy();
    for (cluster_id, relay, target, refusal) in [
        (7, 2, 3, None),
        (8, 2, 3, Some(FailedPrecondition)),
        (7, 3, 2, Some(FailedPrecondition)),
        (7, 2, 2, Some(Unavailable)),
        (7, 2, 9, Some(Unavailable)),
    ] {
        let mut request = tonic::Request::new(futures::stream::pending::<LinkRequest>());
        let metadata = request.metadata_mut();
        metadata
            .insert("rollcall-cluster-id", format!("{cluster_id:032x}").parse().expect("ID should be ASCII"));
        for (name, id) in [
            ("rollcall-source-id", 1),
            ("rollcall-relay-id", relay),
            ("rollcall-target-id", target),
            ("rollcall-main-lane", 7),
        ] {
            metadata.insert(name, id.into());
        }
        let opened = LinkServiceClient::new(channel.clone()).link(request).await;
        assert_eq!(opened.err().map(|status| status.code()), refusal, "through {relay} to {target}");
    }
}

#[tokio::test]
async fn cut_link_refuses_new_calls_and_running_calls_still_complete() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 2).await;
    let executing = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    cluster.cut(2);
    wait_until("the link is down", || cluster.router(1).link(NodeId(2)).is_some_and(|link| !link.up)).await;
    let refused = failure(invoke(cluster.router(1), call_to("d"))).await;
    assert_eq!((refused.reason, refused.outcome), (Reason::HolderUnreachable, Outcome::NotExecuted));
    assert!(agent.receives_nothing().await, "running call should not be cancelled");
    // The result returns as a late result, over the holder's own links to the origin.
    agent.answer(1, &received, Bytes::from_static(b"x")).await;
    assert_eq!(&reply(executing).await.payload[..], b"x");
    cluster.restore_links(2);
    wait_until("the link is up again", || cluster.router(1).link(NodeId(2)).is_some_and(|link| link.up))
        .await;
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    agent.answer(1, &received, Bytes::new()).await;
    reply(waiting).await;
}

#[tokio::test]
async fn silent_peer_fails_new_calls_and_leaves_running_ones_unknown() {
    let cluster = Cluster::with(2, |config| config.resume_window = Duration::from_millis(500)).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 2).await;
    let executing = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    cluster.stall(2, true);
    wait_until("the link is down", || cluster.router(1).link(NodeId(2)).is_some_and(|link| !link.up)).await;
    let refused = failure(invoke(cluster.router(1), call_to("d"))).await;
    assert_eq!((refused.reason, refused.outcome), (Reason::HolderUnreachable, Outcome::NotExecuted));
    let failed = failure(executing).await;
    assert_eq!((failed.reason, failed.outcome), (Reason::HolderUnreachable, Outcome::Unknown));
    assert!(matches!(agent.next().await, Down::Cancel(cancel) if cancel.tag == received.tag));
    cluster.stall(2, false);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_calls_from_all_nodes_end_exactly_once() {
    let cluster = Cluster::start(3).await;
    for id in 1..=3 {
        for device in 0..3 {
            drop(Agent::attached(cluster.router(id), &format!("d{id}-{device}"), 4).await.echo());
        }
    }
    let mut calls = JoinSet::new();
    for number in 0..3_000u64 {
        let router = cluster.router(number % 3 + 1).clone();
        calls.spawn(async move { router.invoke(call()).await });
    }
    let mut answered = 0;
    while let Some(ended) = calls.join_next().await {
        match ended.expect("call task should not panic") {
            Ok(_) => answered += 1,
            Err(failure) => assert_eq!(failure.outcome, Outcome::NotExecuted, "{failure}"),
        }
    }
    assert!(answered > 100, "only {answered} of 3000 calls succeeded");
    for id in 1..=3 {
        assert_eq!(cluster.router(id).calls_in_flight(), 0);
    }
}

#[tokio::test]
async fn link_delay_is_deducted_from_remaining_time() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 64).await;
    let held_up = Duration::from_millis(400);
    // Establish the baseline delay first, on every link that the calls may use.
    for _ in 0..16 {
        let usual = invoke(cluster.router(1), call_to("d"));
        let received = agent.next_call().await;
        agent.answer(1, &received, Bytes::new()).await;
        reply(usual).await;
    }
    // If the stall lasts long enough to break the link, there is no delay to measure, so try again.
    for _ in 0..10 {
        cluster.stall(2, true);
        let mut waiting = invoke(cluster.router(1), call_to("d"));
        tokio::time::sleep(held_up).await;
        cluster.stall(2, false);
        tokio::select! {
            _ = &mut waiting => {}
            received = agent.next_call() => {
                let remaining: Duration = received.remaining.expect("call should include its remaining time").try_into().expect("remaining time should be a valid duration");
                assert!(remaining <= Duration::from_secs(10) - held_up * 3 / 4, "{remaining:?}");
                return;
            }
        }
        wait_until("the link is up", || cluster.router(1).link(NodeId(2)).is_some_and(|link| link.up)).await;
    }
    panic!("the stall broke the link in every attempt");
}

#[tokio::test]
async fn origin_and_holder_report_to_their_connect_rates_while_they_serve_calls() {
    let rate = || Some(rollcall_transport::ConnectRate::new(1_000..=2_000));
    let cluster = Cluster::with(3, |config| config.connect_rate = rate()).await;
    let serving = || [1, 2, 3].map(|node| cluster.router(node).connect_rate().unwrap().is_serving_calls());
    let mut agent = Agent::attached(cluster.router(2), "d", 1).await;
    let device = async {
        let call = agent.next_call().await;
        agent.answer(1, &call, Bytes::new()).await;
    };
    let (reply, ()) = tokio::join!(cluster.router(1).invoke(call_to("d")), device);
    reply.expect("call should succeed");
    wait_until("the origin and the holder report calls", || serving() == [true, true, false]).await;
    wait_until("no node reports calls", || serving() == [false; 3]).await;
}
