//! Devices that resume their session on the node that holds it.

use super::*;

#[tokio::test]
async fn reconnecting_device_resumes_session_and_calls() {
    let cluster = Cluster::start(2).await;
    let (mut agent, first) = device(&cluster, 2, 2).await;
    let here = invoke(cluster.router(2), call_to("d"));
    let received_here = agent.next_call().await;
    let there = invoke(cluster.router(1), call_to("d"));
    let received_there = agent.next_call().await;
    drop(agent);
    let before = cluster.log.index();
    for node in [1, 2] {
        let failed = failure(invoke(cluster.router(node), call_to("d"))).await;
        assert_eq!((failed.reason, failed.outcome), (Reason::NotConnected, Outcome::NotExecuted));
        assert_eq!(failure(invoke(cluster.router(node), call())).await.outcome, Outcome::NotExecuted);
    }
    let patient = Call { connect_wait: Duration::from_secs(5), ..call_to("d") };
    let patient = invoke(cluster.router(1), patient);
    in_flight(&cluster, 1, 2).await;

    let mut agent = Agent::connect(cluster.router(2)).await;
    let mut attach = again(&first, 2, 2);
    attach.running = vec![received_here.token.clone()];
    attach.finished = vec![received_there.token.clone()];
    let second = agent.attach(1, attach).await;
    assert!(second.resumed && second.replay);
    assert_eq!((second.epoch, &second.resume_token), (first.epoch, &first.resume_token));
    assert_eq!(cluster.log.index(), before, "resuming should not commit a log entry");
    replay(&mut agent, &received_there, b"kept").await;
    assert_eq!(&reply(there).await.payload[..], b"kept");
    let received = agent.next_call().await;
    agent.answer(1, &received, Bytes::new()).await;
    reply(patient).await;
    replay(&mut agent, &received_here, b"done").await;
    let reply = reply(here).await;
    assert_eq!((&reply.payload[..], reply.epoch.0), (&b"done"[..], first.epoch));
    assert!(reply.timings.device.is_some());
    // A duplicate result is ignored.
    replay(&mut agent, &received_here, b"again").await;
    assert!(agent.receives_nothing().await);
}

#[tokio::test]
async fn old_connection_is_freed_after_session_resumes() {
    let Cluster { mut nodes, .. } = {
        let cluster = Cluster::start(1).await;
        let (agent, first) = device(&cluster, 1, 1).await;
        drop(agent);
        let mut agent = Agent::connect(cluster.router(1)).await;
        assert!(agent.attach(1, again(&first, 2, 1)).await.resumed);
        agent.finish();
        cluster
    };
    let TestNode { router, registrar, .. } = nodes.remove(0);
    drop(router);
    // A leaked connection would keep its node's sessions alive, and they would keep the registrar
    // alive.
    wait_until("all references to the node are dropped", || Arc::strong_count(&registrar) == 1).await;
}

#[tokio::test]
async fn long_result_is_replayed_in_chunks() {
    let cluster = Cluster::start(1).await;
    let (mut agent, first) = device(&cluster, 1, 1).await;
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    drop(agent);
    let mut agent = Agent::connect(cluster.router(1)).await;
    let mut attach = again(&first, 2, 1);
    attach.finished = vec![received.token.clone()];
    assert!(agent.attach(1, attach).await.resumed);
    let payload = Bytes::from(vec![7; 500_000]);
    agent.answer(1, &device::Call { tag: 0, ..received }, payload.clone()).await;
    assert_eq!(reply(waiting).await.payload, payload);
}

#[tokio::test]
async fn short_result_may_interleave_with_chunks_of_long_one() {
    let cluster = Cluster::start(1).await;
    let (mut agent, first) = device(&cluster, 1, 2).await;
    let waiting = [invoke(cluster.router(1), call_to("d")), invoke(cluster.router(1), call_to("d"))];
    let (long, short) = (agent.next_call().await, agent.next_call().await);
    drop(agent);
    let mut agent = Agent::connect(cluster.router(1)).await;
    let mut attach = again(&first, 2, 2);
    attach.finished = vec![long.token.clone(), short.token.clone()];
    assert!(agent.attach(1, attach).await.resumed);
    let payload = Bytes::from(vec![7; 100_000]);
    let begun = device::Result {
        token: long.token.clone(),
        epoch: long.epoch,
        payload_bytes: payload.len() as u64,
        payload: payload.slice(..60_000),
        ..Default::default()
    };
    let _ = agent.send(1, Up::Result(begun.into())).await;
    replay(&mut agent, &short, b"x").await;
    let _ =
        agent.send(1, Up::Chunk(device::Chunk { tag: 0, data: payload.slice(60_000..), last: true })).await;
    let mut lengths = Vec::new();
    for call in waiting {
        lengths.push(reply(call).await.payload.len());
    }
    lengths.sort_unstable();
    assert_eq!(lengths, [1, 100_000]);
}

#[tokio::test]
async fn call_missing_from_resume_report_is_not_executed() {
    let cluster = Cluster::start(1).await;
    let (mut agent, first) = device(&cluster, 1, 3).await;
    let mut calls = Vec::new();
    for _ in 0..3 {
        let waiting = invoke(cluster.router(1), call_to("d"));
        calls.push((agent.next_call().await, waiting));
    }
    drop(agent);
    let mut agent = Agent::connect(cluster.router(1)).await;
    let mut attach = again(&first, 2, 3);
    attach.running = vec![calls[0].0.token.clone()];
    attach.gone = vec![calls[1].0.token.clone()];
    assert!(agent.attach(1, attach).await.resumed);
    let (_, never) = calls.pop().expect("third call should exist");
    let never = failure(never).await;
    assert_eq!((never.reason, never.outcome), (Reason::DeviceLost, Outcome::NotExecuted));
    let (_, gone) = calls.pop().expect("second call should exist");
    let gone = failure(gone).await;
    assert_eq!((gone.reason, gone.outcome), (Reason::ReplyLost, Outcome::Executed));
    let (received, running) = calls.pop().expect("first call should exist");
    replay(&mut agent, &received, b"x").await;
    reply(running).await;
}

#[tokio::test]
async fn device_can_resume_before_disconnect_is_detected() {
    let cluster = Cluster::start(1).await;
    let (mut old, first) = device(&cluster, 1, 1).await;
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = old.next_call().await;
    let mut agent = Agent::connect(cluster.router(1)).await;
    let mut attach = again(&first, 2, 1);
    attach.running = vec![received.token.clone()];
    assert!(agent.attach(1, attach).await.resumed);
    drop(old);
    replay(&mut agent, &received, b"x").await;
    assert_eq!(&reply(waiting).await.payload[..], b"x");
    assert_eq!(cluster.router(1).device_count(), 1);
}

#[tokio::test]
async fn call_cancelled_while_detached_stops_handler_after_resume() {
    let cluster = Cluster::start(2).await;
    let (mut agent, first) = device(&cluster, 2, 1).await;
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    drop(agent);
    waiting.abort();
    in_flight(&cluster, 1, 0).await;
    let mut agent = Agent::connect(cluster.router(2)).await;
    let mut attach = again(&first, 2, 1);
    attach.running = vec![received.token.clone()];
    assert!(agent.attach(1, attach).await.resumed);
    match agent.next().await {
        Down::Cancel(cancel) => assert_eq!((cancel.tag, &cancel.token), (0, &received.token)),
        other => panic!("expected Cancel, got {other:?}"),
    }
    let next = invoke(cluster.router(1), call_to("d"));
    assert!(agent.receives_nothing().await, "cancelled handler should still count against capacity");
    let cancelled = device::Cancelled { tag: 0, executed: true, token: received.token };
    let _ = agent.send(1, Up::Cancelled(cancelled)).await;
    let received = agent.next_call().await;
    agent.answer(1, &received, Bytes::new()).await;
    reply(next).await;
}

#[tokio::test(start_paused = true)]
async fn outcome_is_unknown_if_device_never_resumes() {
    let cluster = Cluster::start(1).await;
    let (mut agent, _) = device(&cluster, 1, 1).await;
    let executing = invoke(cluster.router(1), call_within("d", Duration::from_secs(60)));
    agent.next_call().await;
    let queued = invoke(cluster.router(1), call_within("d", Duration::from_secs(60)));
    in_flight(&cluster, 1, 2).await;
    let lost = tokio::time::Instant::now();
    drop(agent);
    let queued = failure(queued).await;
    assert_eq!((queued.reason, queued.outcome), (Reason::DeviceLost, Outcome::NotExecuted));
    assert!(lost.elapsed() < Duration::from_secs(1), "unsent call should fail immediately");
    assert_eq!(holder(&cluster, 1), Some(NodeId(1)), "session should be retained during the resume window");
    let executing = failure(executing).await;
    assert_eq!((executing.reason, executing.outcome), (Reason::DeviceLost, Outcome::Unknown));
    assert!(lost.elapsed() >= RouterConfig::default().resume_window);
    assert_eq!(holder(&cluster, 1), None);
    assert_eq!(cluster.router(1).device_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn foreign_resume_token_does_not_resume_session() {
    let cluster = Cluster::start(1).await;
    let mut thief = Agent::connect(cluster.router(1)).await;
    let foreign = thief.attach(1, attach("e", 5, 1, profile(1))).await;
    let (mut agent, first) = device(&cluster, 1, 1).await;
    let waiting = invoke(cluster.router(1), call_within("d", Duration::from_secs(60)));
    let received = agent.next_call().await;
    drop(agent);
    let mut agent = Agent::connect(cluster.router(1)).await;
    let mut attach = again(&first, 2, 1);
    attach.resume_token = foreign.resume_token;
    attach.finished = vec![received.token.clone()];
    let second = agent.attach(1, attach).await;
    assert!(!second.resumed && !second.replay && second.epoch > first.epoch);
    replay(&mut agent, &received, b"forged").await;
    let failed = failure(waiting).await;
    assert_eq!((failed.reason, failed.outcome), (Reason::DeviceLost, Outcome::Unknown));
}

#[tokio::test]
async fn changed_profile_opens_new_session_and_keeps_calls() {
    let cluster = Cluster::start(1).await;
    let (mut agent, first) = device(&cluster, 1, 1).await;
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    drop(agent);
    let mut agent = Agent::connect(cluster.router(1)).await;
    let mut attach = again(&first, 2, 4);
    attach.running = vec![received.token.clone()];
    let second = agent.attach(1, attach).await;
    assert!(!second.resumed && second.replay && second.epoch > first.epoch);
    replay(&mut agent, &received, b"x").await;
    assert_eq!(&reply(waiting).await.payload[..], b"x");
}
