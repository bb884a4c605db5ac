//! Results that a device delivers through its new node, on request or long after it has moved.

use super::*;

const RESUME_WINDOW: Duration = Duration::from_secs(2);

async fn resending(cluster: &Cluster, node: u64, attach: device::Attach) -> (Agent, Attached) {
    let hello = device::Hello { resends: true, ..Default::default() };
    let mut agent = Agent::greet(cluster.router(node), hello).await;
    let attached = agent.attach(1, attach).await;
    (agent, attached)
}

async fn resend_on_request(agent: &mut Agent, call: &device::Call) {
    let request = tokio::time::timeout(Duration::from_secs(60), agent.next()).await;
    assert_eq!(
        request.expect("the node should ask for the result"),
        Down::Resend(device::Resend { tokens: vec![call.token.clone()], epoch: call.epoch })
    );
    replay(agent, call, b"x").await;
}

#[tokio::test]
async fn result_that_a_failed_holder_acknowledged_is_requested_again() {
    let cluster = Cluster::start(3).await;
    let (mut agent, first) = device(&cluster, 2, 1).await;
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    cluster.log.hold_back(1);
    cluster.cut(2);
    cluster.down(2);
    let attach = device::Attach { finished: vec![received.token.clone()], ..again(&first, 2, 1) };
    let (mut moved, _) = resending(&cluster, 3, attach).await;
    resend_on_request(&mut moved, &received).await;
    assert_eq!(&reply(waiting).await.payload[..], b"x");
}

#[tokio::test]
async fn drain_that_runs_out_of_time_leaves_the_result_to_the_new_node() {
    let cluster = Cluster::start(3).await;
    let (mut agent, first) = resending(&cluster, 2, attach("d", 5, 1, profile(1))).await;
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    let attach = device::Attach { running: vec![received.token.clone()], ..again(&first, 2, 1) };
    let (mut moved, _) = resending(&cluster, 3, attach).await;
    assert!(matches!(agent.next().await, Down::Superseded(_)));
    cluster.router(2).drain(Duration::ZERO).await;
    // A failure would reach the origin in this time.
    tokio::time::sleep(Duration::from_millis(200)).await;
    cluster.cut(2);
    replay(&mut moved, &received, b"x").await;
    assert_eq!(&reply(waiting).await.payload[..], b"x");
}

async fn result_arrives_after_the_resume_window(fault: impl FnOnce(&Cluster)) {
    let cluster = Cluster::with(3, |config| config.resume_window = RESUME_WINDOW).await;
    let (mut agent, first) = device(&cluster, 2, 1).await;
    let waiting = invoke(cluster.router(1), call_within("d", Duration::from_secs(60)));
    let received = agent.next_call().await;
    fault(&cluster);
    drop(agent);
    let mut moved = Agent::connect(cluster.router(3)).await;
    moved.attach(1, device::Attach { running: vec![received.token.clone()], ..again(&first, 2, 1) }).await;
    let frame = tokio::time::timeout(2 * RESUME_WINDOW, moved.next()).await;
    assert!(frame.is_err(), "an agent without `resends` should receive no frame: {frame:?}");
    replay(&mut moved, &received, b"x").await;
    assert_eq!(&reply(waiting).await.payload[..], b"x");
}

#[tokio::test]
async fn holder_waits_while_the_device_is_attached_elsewhere() {
    result_arrives_after_the_resume_window(|_| ()).await;
}

#[tokio::test]
async fn origin_waits_while_the_device_is_attached_elsewhere() {
    result_arrives_after_the_resume_window(|cluster| {
        cluster.log.hold_back(1);
        cluster.cut(2);
        cluster.down(2);
    })
    .await;
}

#[tokio::test]
async fn stopping_agent_returns_unless_another_process_has_replaced_it() {
    let cluster = Cluster::start(3).await;
    let (_lost, first) = device(&cluster, 2, 1).await;
    let stopping = |number| device::Attach { stopping: true, ..again(&first, number, 1) };
    // The agent misses this session's `Attached`, and so claims the first epoch twice.
    let _missed = resending(&cluster, 3, stopping(2)).await;
    let _returned = resending(&cluster, 3, stopping(3)).await;
    let _replacement = resending(&cluster, 1, attach("d", 6, 1, profile(1))).await;
    let mut late = Agent::connect(cluster.router(2)).await;
    let _ = late.send(1, Up::Attach(stopping(4))).await;
    let Down::AttachRefused(refused) = late.next().await else { panic!("the attach should be refused") };
    assert_eq!(refused.code(), device::CloseCode::Superseded);
    assert_eq!(holder(&cluster, 1), Some(NodeId(1)));
}

#[tokio::test]
async fn call_that_was_lost_during_a_move_ends_before_its_deadline() {
    for origin in 1..=3 {
        let cluster = Cluster::start(3).await;
        let (mut agent, first) = device(&cluster, 2, 2).await;
        let listed = invoke(cluster.router(origin), call_to("d"));
        let received = agent.next_call().await;
        let lost = invoke(cluster.router(origin), call_to("d"));
        agent.next_call().await;
        let running = vec![received.token.clone()];
        let attach = device::Attach { running, lists_all: false, ..again(&first, 2, 2) };
        let (mut moved, _) = resending(&cluster, 3, attach).await;
        drop(agent);
        let Down::Resend(device::Resend { tokens, epoch }) = moved.next().await else {
            panic!("the node should ask for the results");
        };
        let _ = moved.send(1, Up::Missing(device::Missing { tokens, epoch })).await;
        let lost = failure(lost).await;
        assert_eq!((lost.reason, lost.outcome), (Reason::DeviceLost, Outcome::Unknown));
        replay(&mut moved, &received, b"x").await;
        assert_eq!(&reply(listed).await.payload[..], b"x");
    }
}

#[tokio::test]
async fn call_waits_while_a_moved_device_is_busy_for_its_previous_holder() {
    let cluster = Cluster::start(3).await;
    let (_previous, first) = device(&cluster, 2, 1).await;
    let (mut moved, _) =
        resending(&cluster, 3, device::Attach { lists_all: false, ..again(&first, 2, 1) }).await;
    for call in [call_to("d"), call()] {
        let mut waiting = invoke(cluster.router(1), call);
        let serve = async {
            for _ in 0..3 {
                let tag = moved.next_call().await.tag;
                let reason = device::RefusedReason::Busy.into();
                let _ =
                    moved.send(1, Up::Refused(device::Refused { tag, reason, ..Default::default() })).await;
            }
            moved.next_call().await
        };
        let received = tokio::select! {
            received = serve => received,
            result = &mut waiting => panic!("the call should wait: {result:?}"),
        };
        moved.answer(1, &received, Bytes::from_static(b"x")).await;
        assert_eq!(&reply(waiting).await.payload[..], b"x");
    }
}

#[tokio::test]
async fn group_call_waits_for_the_lagging_new_holder_of_its_only_device() {
    let cluster = Cluster::start(2).await;
    cluster.log.hold_back(1);
    let opening = cluster.registrar(2).committed_gate.lock().await;
    let mut agent = Agent::connect(cluster.router(2)).await;
    let _ = agent.send(1, Up::Attach(attach("d", 5, 1, profile(1)))).await;
    wait_until("the origin has the new route", || holder(&cluster, 1).is_some()).await;
    let waiting = invoke(cluster.router(1), call());
    // Longer than a call with other candidates waits.
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(!waiting.is_finished(), "the call should wait");
    cluster.log.catch_up(1);
    drop(opening);
    assert!(matches!(agent.next().await, Down::Attached(_)));
    let _agent = agent.echo();
    reply(waiting).await;
}

#[tokio::test]
async fn group_call_prefers_an_idle_device_to_one_that_is_busy_after_a_move() {
    let cluster = Cluster::start(3).await;
    let (_previous, first) = device(&cluster, 2, 1).await;
    let (moved, _) = resending(&cluster, 3, device::Attach { lists_all: false, ..again(&first, 2, 1) }).await;
    let _busy = moved.refuse(device::RefusedReason::Busy);
    let _idle = Agent::attached(cluster.router(3), "idle", 1).await.echo();
    let mut attempts = 0;
    for _ in 0..8 {
        attempts += reply(invoke(cluster.router(1), call())).await.attempts;
    }
    assert!(attempts > 8, "some calls should reach the busy device first");
}
