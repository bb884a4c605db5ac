//! Reconnects that take several attempts, and messages that arrive in an unusual order.

use super::*;

async fn never_began(call: JoinHandle<Result<Reply, Failure>>) {
    let failed = failure(call).await;
    assert_eq!((failed.reason, failed.outcome), (Reason::DeviceLost, Outcome::NotExecuted));
}

#[tokio::test]
async fn reply_may_arrive_before_picked_device_report() {
    let cluster = Cluster::start(3).await;
    let (mut agent, first) = device(&cluster, 2, 2).await;
    let answered = invoke(cluster.router(1), call());
    let received = agent.next_call().await;
    let lost = invoke(cluster.router(1), call());
    agent.next_call().await;
    // The holder reports which device it picked for a group call only if the call is long-running.
    // Reconnect before it sends that report.
    drop(agent);
    let mut agent = Agent::connect(cluster.router(3)).await;
    let mut attach = again(&first, 2, 2);
    attach.finished = vec![received.token.clone()];
    agent.attach(1, attach).await;
    replay(&mut agent, &received, b"x").await;
    assert!(
        cluster.router(1).link(NodeId(2)).is_some_and(|link| link.picked == 0),
        "holder should not have reported the picked device yet"
    );
    assert_eq!(&reply(answered).await.payload[..], b"x");
    // The resume report omits the call `lost`, so it counts as never started and is sent again.
    let received = agent.next_call().await;
    agent.answer(1, &received, Bytes::from_static(b"y")).await;
    assert_eq!(&reply(lost).await.payload[..], b"y");
}

#[tokio::test]
async fn device_is_queried_again_after_second_disconnect() {
    let cluster = Cluster::start(3).await;
    let (mut agent, first) = device(&cluster, 2, 1).await;
    let never = invoke(cluster.router(1), call_to("d"));
    agent.next_call().await;
    // Take the holder down so that it cannot query the new session itself.
    cluster.log.hold_back(1);
    cluster.cut(2);
    drop(agent);
    wait_until("the link is down", || cluster.router(1).link(NodeId(2)).is_some_and(|link| !link.up)).await;
    cluster.down(2);
    let mut agent = Agent::connect(cluster.router(3)).await;
    agent.answers_pings = false;
    let second = agent.attach(1, again(&first, 2, 1)).await;
    drop(agent);
    // The device is disconnected and cannot confirm its new session, so the call must keep waiting.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!never.is_finished(), "{:?}", never.await);
    let mut agent = Agent::connect(cluster.router(3)).await;
    assert!(agent.attach(1, again(&second, 3, 1)).await.resumed);
    tokio::select! {
        () = never_began(never) => {}
        frame = agent.next() => panic!("expected nothing, got {frame:?}"),
    }
}

#[tokio::test]
async fn newest_session_settles_calls_after_abandoned_attach() {
    let cluster = Cluster::start(3).await;
    let (mut agent, first) = device(&cluster, 2, 1).await;
    let never = invoke(cluster.router(2), call_to("d"));
    agent.next_call().await;
    drop(agent);
    // The first attach to another node commits only after the agent has abandoned it.
    let gate = cluster.registrar(3).gate.lock().await;
    let mut given_up = Agent::connect(cluster.router(3)).await;
    let _ = given_up.send(1, Up::Attach(again(&first, 2, 1))).await;
    drop(given_up);
    let before = cluster.log.index();
    drop(gate);
    wait_until("the abandoned session is opened and closed", || cluster.log.index().0 == before.0 + 2).await;
    assert_eq!(holder(&cluster, 1), None);
    let mut agent = Agent::connect(cluster.router(1)).await;
    agent.attach(1, again(&first, 3, 1)).await;
    never_began(never).await;
}
