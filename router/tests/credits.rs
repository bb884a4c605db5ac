//! Flow control on device connections: each long payload waits for its own credit without blocking
//! other calls.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use rollcall_proto::device::{self, attach_request::Frame as Up, attach_response::Frame as Down};
use rollcall_router::{
    Call, Outcome, Reason,
    limits::{CHUNK_BYTES, RECEIVE_CREDIT_BYTES},
};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call_to, call_within,
    pending_call::{PendingCall, failure, invoke, reply},
};

const LARGE: usize = 1024 * 1024;

/// Attaches a device whose agent uses credit-based flow control.
async fn device(cluster: &Cluster, capacity: u32) -> Agent {
    let mut agent = Agent::connect_on_credit(cluster.router(1)).await;
    agent.attach(1, attach("d", 5, 1, profile(capacity))).await;
    agent
}

/// Sends the first part of a large result.
async fn begin_result(agent: &mut Agent, call: &device::Call) {
    let result = device::Result {
        tag: call.tag,
        token: call.token.clone(),
        epoch: call.epoch,
        payload: vec![7; CHUNK_BYTES].into(),
        payload_bytes: LARGE as u64,
        ..Default::default()
    };
    let _ = agent.send(1, Up::Result(result.into())).await;
}

/// Sends the remaining chunks of a large result.
async fn end_result(agent: &mut Agent, tag: u64) {
    let parts = LARGE / CHUNK_BYTES - 1;
    for part in 1..=parts {
        let chunk = device::Chunk { tag, data: vec![7; CHUNK_BYTES].into(), last: part == parts };
        let _ = agent.send(1, Up::Chunk(chunk)).await;
    }
}

#[tokio::test]
async fn credit_limits_concurrent_large_replies_without_blocking_small_ones() {
    let cluster = Cluster::start(1).await;
    let router = cluster.router(1);
    let mut agent = device(&cluster, 200).await;
    let calls: Vec<_> = (0..100).map(|_| invoke(router, call_to("d"))).collect();
    let mut received = Vec::new();
    for _ in 0..100 {
        received.push(agent.next_call().await);
    }
    for call in &received {
        begin_result(&mut agent, call).await;
    }
    let rest = (LARGE - CHUNK_BYTES) as u64;
    let max_concurrent =
        usize::try_from(RECEIVE_CREDIT_BYTES / rest).expect("reply count should fit in usize");
    let mut granted = Vec::new();
    for _ in 0..max_concurrent {
        granted.push(credit(&mut agent, rest).await);
    }
    assert!(agent.receives_nothing().await, "only {max_concurrent} replies should receive credit");

    // Other calls are not blocked, whether to this device or to another.
    let small = invoke(router, call_to("d"));
    let received = agent.next_call().await;
    agent.answer(1, &received, Bytes::from_static(b"small")).await;
    assert_eq!(&reply(small).await.payload[..], b"small");
    let _other = Agent::attached(router, "e", 1).await.echo();
    reply(invoke(router, call_to("e"))).await;

    for done in 0..100 {
        end_result(&mut agent, granted[done]).await;
        if granted.len() < 100 {
            granted.push(credit(&mut agent, rest).await);
        }
    }
    for call in calls {
        assert_eq!(reply(call).await.payload.len(), LARGE);
    }
    assert!(agent.receives_nothing().await);
}

async fn credit(agent: &mut Agent, bytes: u64) -> u64 {
    match agent.next().await {
        Down::Credit(credit) => {
            assert_eq!(credit.bytes, bytes);
            credit.tag
        }
        other => panic!("expected Credit, got {other:?}"),
    }
}

#[tokio::test]
async fn large_call_waits_for_credit_without_blocking_others() {
    let cluster = Cluster::start(1).await;
    let router = cluster.router(1);
    let mut agent = device(&cluster, 4).await;
    let payload = Bytes::from(vec![7; LARGE]);
    let late = Call { payload: payload.clone(), ..call_within("d", Duration::from_millis(300)) };
    let late = invoke(router, late);
    let Down::Call(never) = agent.next().await else { panic!("expected a call frame") };
    assert_eq!((never.payload.len(), never.payload_bytes), (CHUNK_BYTES, LARGE as u64));
    let small = invoke(router, call_to("d"));
    let received = agent.next_call().await;
    agent.answer(1, &received, Bytes::new()).await;
    reply(small).await;

    // Without credit the call times out. Its capacity is freed when the agent acknowledges the
    // cancellation.
    let failure =
        late.await.expect("call task should not panic").expect_err("call without credit should time out");
    assert_eq!((failure.reason, failure.outcome), (Reason::Deadline, Outcome::Unknown));
    assert!(matches!(agent.next().await, Down::Cancel(cancel) if cancel.tag == never.tag));
    let cancelled = device::Cancelled { tag: never.tag, executed: false, ..Default::default() };
    let _ = agent.send(1, Up::Cancelled(cancelled)).await;
    let _ = agent.send(1, Up::Credit(device::Credit { tag: never.tag, bytes: 1, messages: 0 })).await;
    assert!(agent.receives_nothing().await, "cancelled call should send no more chunks");

    let waiting = invoke(router, Call { payload: payload.clone(), ..call_to("d") });
    let Down::Call(call) = agent.next().await else { panic!("expected a call frame") };
    let mut arrived = HashMap::from([(call.tag, call.payload.to_vec())]);
    // Grant less than a chunk, then the rest.
    for bytes in [1_000, LARGE - CHUNK_BYTES - 1_000] {
        let credit = device::Credit { tag: call.tag, bytes: bytes as u64, messages: 0 };
        let _ = agent.send(1, Up::Credit(credit)).await;
        let mut open = bytes;
        while open > 0 {
            let Down::Chunk(chunk) = agent.next().await else { panic!("expected a chunk frame") };
            open -= chunk.data.len();
            arrived
                .get_mut(&chunk.tag)
                .expect("chunk should belong to the call")
                .extend_from_slice(&chunk.data);
        }
    }
    assert!(arrived[&call.tag] == payload, "received payload differs from the one sent");
    agent.answer(1, &call, Bytes::new()).await;
    reply(waiting).await;
}

#[tokio::test]
async fn unwanted_result_receives_credit_and_is_discarded() {
    let cluster = Cluster::start(1).await;
    let mut agent = device(&cluster, 2).await;
    let stray = device::Call { tag: 77, epoch: 1, ..Default::default() };
    begin_result(&mut agent, &stray).await;
    assert_eq!(credit(&mut agent, (LARGE - CHUNK_BYTES) as u64).await, 77);
    end_result(&mut agent, 77).await;
    let waiting = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    agent.answer(1, &received, Bytes::new()).await;
    reply(waiting).await;
}

/// Attaches `id` on a connection whose agent grants the node a window of `window_bytes`.
async fn device_with_window(cluster: &Cluster, id: &str, window_bytes: u32) -> Agent {
    let hello = device::Hello { credit: true, window_bytes, ..Default::default() };
    let mut agent = Agent::greet(cluster.router(1), hello).await;
    agent.attach(1, attach(id, 5, 1, profile(4))).await;
    agent
}

#[tokio::test(start_paused = true)]
async fn large_call_within_the_window_needs_no_credit_and_follows_the_agents_window() {
    let cluster = Cluster::start(1).await;
    let mut agent = device_with_window(&cluster, "d", LARGE as u32).await;
    for is_first in [true, false] {
        let pending = invoke(cluster.router(1), Call { payload: vec![7; LARGE].into(), ..call_to("d") });
        if is_first {
            assert_eq!(agent.next().await, Down::Window(device::Window { bytes: LARGE as u32 }));
        }
        let received = agent.next_call().await;
        assert_eq!(received.payload.len(), LARGE);
        agent.answer(1, &received, Bytes::new()).await;
        reply(pending).await;
    }
}

#[tokio::test(start_paused = true)]
async fn idle_connection_gives_its_window_up_to_another() {
    // A quarter of the budget is set aside for windows, which is enough for only one.
    let cluster = Cluster::with(1, |config| config.reply_memory_bytes = 4 * LARGE).await;
    let window = |bytes: usize| Down::Window(device::Window { bytes: bytes as u32 });
    let mut first = device_with_window(&cluster, "d", 1).await;
    let mut second = device_with_window(&cluster, "e", 1).await;
    let pending = invoke(cluster.router(1), call_to("d"));
    assert_eq!(first.next().await, window(LARGE));
    let received = first.next_call().await;
    first.answer(1, &received, Bytes::new()).await;
    reply(pending).await;

    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(first.receives_nothing().await, "an idle device should not be woken");
    let _running = invoke(cluster.router(1), call_to("e"));
    assert_eq!(second.next().await, window(LARGE));
    let _running = invoke(cluster.router(1), call_to("d"));
    assert_eq!(first.next().await, window(0));
}

/// Starts a large result on each of `count` connections. Only the first call has a short timeout.
async fn begin_results(cluster: &Cluster, count: usize) -> Vec<(Agent, PendingCall, u64)> {
    let mut devices = Vec::new();
    for id in (0..count).map(|number| format!("d{number}")) {
        let mut agent = Agent::connect_on_credit(cluster.router(1)).await;
        agent.attach(1, attach(&id, 5, 1, profile(1))).await;
        let pending =
            invoke(cluster.router(1), call_within(&id, Duration::from_secs(3 + devices.len() as u64 * 60)));
        let received = agent.next_call().await;
        begin_result(&mut agent, &received).await;
        devices.push((agent, pending, received.tag));
    }
    devices
}

#[tokio::test(start_paused = true)]
async fn node_grants_credit_across_connections_in_order_and_within_its_budget() {
    // Three quarters of the budget are used for credit, which is enough for three replies.
    let cluster = Cluster::with(1, |config| config.reply_memory_bytes = 4 * LARGE).await;
    let mut devices = VecDeque::from(begin_results(&cluster, 10).await);
    while let Some((mut agent, pending, tag)) = devices.pop_front() {
        credit(&mut agent, (LARGE - CHUNK_BYTES) as u64).await;
        for (waiting, ..) in devices.iter_mut().skip(2) {
            assert!(waiting.receives_nothing().await, "a fourth reply received credit");
        }
        end_result(&mut agent, tag).await;
        assert_eq!(reply(pending).await.payload.len(), LARGE);
    }
}

#[tokio::test(start_paused = true)]
async fn reply_that_stalls_holds_memory_only_until_its_deadline() {
    // Each reply exceeds the budget, so only one is received at a time.
    let cluster = Cluster::with(1, |config| config.reply_memory_bytes = LARGE / 2).await;
    let mut devices = begin_results(&cluster, 2).await;
    let (mut next, next_call, next_tag) = devices.remove(1);
    let (mut stalled, stalled_call, stalled_tag) = devices.remove(0);
    assert!(next.receives_nothing().await);
    assert_eq!(failure(stalled_call).await.reason, Reason::Deadline);
    credit(&mut next, (LARGE - CHUNK_BYTES) as u64).await;
    end_result(&mut next, next_tag).await;
    assert_eq!(reply(next_call).await.payload.len(), LARGE);

    // The device has a capacity of 1, which is freed only by the last chunk of the discarded reply.
    end_result(&mut stalled, stalled_tag).await;
    let _echo = stalled.echo();
    reply(invoke(cluster.router(1), call_to("d0"))).await;
}

#[tokio::test(start_paused = true)]
async fn reply_that_completes_while_it_waits_for_memory_gets_no_credit() {
    let cluster = Cluster::with(1, |config| config.reply_memory_bytes = LARGE / 2).await;
    let mut devices = begin_results(&cluster, 2).await;
    // The second device sends its chunks without credit, as a window would allow.
    for (agent, pending, tag) in devices.iter_mut().rev() {
        end_result(agent, *tag).await;
        assert!(matches!(pending.await, Ok(Ok(_))));
    }
    assert!(devices[1].0.receives_nothing().await, "the request for memory should have been cancelled");
}

#[tokio::test(start_paused = true)]
async fn device_that_vanishes_during_its_reply_releases_the_unused_memory() {
    // There is credit for one reply and a half.
    let cluster = Cluster::with(1, |config| config.reply_memory_bytes = 2 * LARGE).await;
    let mut devices = begin_results(&cluster, 3).await;
    let (mut first, _, tag) = devices.remove(0);
    end_result(&mut first, tag).await;
    let start = tokio::time::Instant::now();
    // The second device gets the credit and never responds again.
    credit(&mut devices[1].0, (LARGE - CHUNK_BYTES) as u64).await;
    let waited = start.elapsed();
    assert!((3..8).contains(&waited.as_secs()), "{waited:?}");
}
