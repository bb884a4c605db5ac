//! Tests of the worker's batching and its handling of blocked threads, against a mock node.

use std::{
    future::poll_fn,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
        mpsc as blocking,
    },
    task::{Context, Poll, Waker},
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use rollcall_proto::device::{AttachRefused, CloseCode, Ping, attach_request, attach_response::Frame};
use tokio::sync::mpsc;

use super::{Owner, Watchers, Worker, turn::Step};
use crate::{
    Access, Agent, AgentBuilder, Call, Device, Handler, HandlerError, Reply, Site,
    core::{CallId, Core, Session},
    limits,
};

#[path = "../../tests/node/mod.rs"]
#[allow(dead_code, reason = "only the integration tests use the rest of this module")]
mod node;

use node::{Connection, Node};

fn agent(node: &Node) -> AgentBuilder {
    let echo = |call: Call| async move { Ok::<_, HandlerError>(Reply::from(call.payload)) };
    Agent::builder([node.url.clone()]).device("d").group("g").capacity(1_000).action("echo", echo)
}

/// Returns a handler that blocks its thread until the sender is signalled, and then echoes.
fn blocks() -> (blocking::Sender<()>, impl Handler) {
    let (release, blocked) = blocking::channel();
    let blocked = Arc::new(Mutex::new(blocked));
    let handler = move |call: Call| {
        let blocked = Arc::clone(&blocked);
        async move {
            let _ = blocked.lock().map(|blocked| blocked.recv());
            Ok::<_, HandlerError>(Reply::from(call.payload))
        }
    };
    (release, handler)
}

async fn next_result(connection: &mut Connection, tag: u64) {
    let result = connection.result().await;
    assert_eq!((result.tag, result.payload), (tag, Bytes::from(tag.to_string())));
}

#[tokio::test]
async fn batched_calls_return_results_in_order() {
    let mut node = Node::start("n1").await;
    let _agent = agent(&node).start();
    let (mut connection, _) = node.attach(1).await;
    for tag in 1..=900 {
        connection.call(tag, "echo", Bytes::from(tag.to_string())).await;
    }
    for tag in 1..=900 {
        next_result(&mut connection, tag).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_handler_does_not_stall_connection_or_other_calls() {
    let mut node = Node::start("n1").await;
    let (release, block) = blocks();
    let _agent = agent(&node).action("block", block).start();
    let (mut connection, _) = node.attach(1).await;
    let began = Instant::now();
    connection.call(1, "block", Bytes::from_static(b"1")).await;
    connection.send(0, Frame::Ping(Ping { number: 7 })).await;
    assert!(matches!(connection.next().await, (0, attach_request::Frame::Pong(pong)) if pong.number == 7));
    for tag in 2..=50 {
        connection.call(tag, "echo", Bytes::from(tag.to_string())).await;
        next_result(&mut connection, tag).await;
    }
    assert!(
        began.elapsed() < node::WAIT_TIMEOUT,
        "calls were delayed by the blocked handler: {:?}",
        began.elapsed()
    );
    release.send(()).expect("handler should still be blocked");
    next_result(&mut connection, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn yielded_handler_resumes_while_next_handler_blocks() {
    let mut node = Node::start("n1").await;
    let (release, block) = blocks();
    let compute = |call: Call| async move {
        thread::sleep(Duration::from_millis(10));
        Ok(Reply::from(call.payload))
    };
    let wait = |call: Call| async move {
        tokio::task::yield_now().await;
        Ok(Reply::from(call.payload))
    };
    let _agent = agent(&node).action("compute", compute).action("wait", wait).action("block", block).start();
    let (mut connection, _) = node.attach(1).await;
    // The other calls arrive as one batch while the first is computing.
    for (tag, action) in [(1, "compute"), (2, "wait"), (3, "block")] {
        connection.call(tag, action, Bytes::from(tag.to_string())).await;
    }
    // The first result may be overtaken if its thread is preempted.
    let mut tags = [connection.result().await.tag, connection.result().await.tag];
    tags.sort_unstable();
    assert_eq!(tags, [1, 2]);
    release.send(()).expect("handler should still be blocked");
    next_result(&mut connection, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_device_reattaches_promptly_while_another_is_busy() {
    const CALLS: u64 = 5_000;
    let mut node = Node::start("n1").await;
    let work = |call: Call| async move {
        let began = Instant::now();
        while began.elapsed() < Duration::from_micros(100) {
            std::hint::spin_loop();
        }
        Ok(Reply::from(call.payload))
    };
    let device = |id: &str| Device::new(id).group("g").capacity(10_000).action("work", work);
    let _site = Site::builder([node.url.clone()]).device(device("busy")).device(device("refused")).start();
    let mut connection = node.welcome().await;
    connection.attach(1, 1).await;
    connection.expect_attach(2).await;
    let mut refused = AttachRefused { message: "not yet".into(), ..AttachRefused::default() };
    refused.set_code(CloseCode::Overloaded);
    refused.retry_after = Some(prost_types::Duration { seconds: 0, nanos: 50_000_000 });
    connection.send(2, Frame::AttachRefused(refused)).await;
    for tag in 1..=CALLS {
        connection.call(tag, "work", Bytes::new()).await;
    }
    let mut results = 0;
    let next = loop {
        match connection.next().await {
            (_, attach_request::Frame::Result(_)) => results += 1,
            other => break other,
        }
    };
    assert!(matches!(next, (2, attach_request::Frame::Attach(_))), "{next:?}");
    assert!(results < CALLS / 2, "device reattached only after {results} calls");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cpu_bound_handlers_run_on_all_threads() {
    let mut node = Node::start("n1").await;
    let (running, peak) = <(Arc<AtomicUsize>, Arc<AtomicUsize>)>::default();
    let peak_concurrency = Arc::clone(&peak);
    let compute = move |call: Call| {
        let (running, peak) = (Arc::clone(&running), Arc::clone(&peak));
        async move {
            peak.fetch_max(running.fetch_add(1, Relaxed) + 1, Relaxed);
            thread::sleep(Duration::from_millis(1));
            running.fetch_sub(1, Relaxed);
            Ok(Reply::from(call.payload))
        }
    };
    let _agent = agent(&node).action("compute", compute).start();
    let (mut connection, _) = node.attach(1).await;
    // Each batch of calls finishes too quickly for the watchdog to detect a blocked thread.
    for first in (1..=200).step_by(4) {
        for tag in first..first + 4 {
            connection.call(tag, "compute", Bytes::new()).await;
        }
        for _ in 0..4 {
            connection.result().await;
        }
    }
    assert_eq!(peak_concurrency.load(Relaxed), 2);
}

#[tokio::test]
async fn begin_turn_drains_all_written_results() {
    let node = Node::start("n1").await;
    let (mut worker, _owned) = worker(&node);
    for call in 0..1_000 {
        worker.written.0.send(CallId(call)).expect("worker should still hold the receiver");
    }
    // Tokio's cooperative budget limits how many messages a task receives in one poll.
    poll_fn(|cx| {
        worker.begin_turn(cx);
        Poll::Ready(())
    })
    .await;
    assert_eq!(worker.written.1.len(), 0);
}

/// Returns an undriven worker with one device, and the channel ends that keep it alive.
fn worker(node: &Node) -> (Worker, impl Sized + use<>) {
    let device = Device::new("d").group("g");
    let session = Session::new("default".into(), "d".into(), device.profile());
    let core = Core::new(1, vec![node.url.clone()], vec![session]);
    let ((stop, commands), (emit, emitted)) = (mpsc::channel(1), mpsc::unbounded_channel());
    let (watchers, owner) =
        (Watchers::default(), Owner { commands, emitted, relabelled: tokio::sync::mpsc::channel(1).1 });
    (
        Worker::new(core, vec![device], watchers, owner, Default::default(), None, Access::default()),
        (stop, emit),
    )
}

#[tokio::test]
async fn turn_yields_after_waking_task_or_running_too_long() {
    let node = Node::start("n1").await;
    let (mut worker, _owned) = worker(&node);
    let mut cx = Context::from_waker(Waker::noop());
    worker.begin_turn(&mut cx);
    // The first step dials.
    assert!(matches!(worker.next_step(&mut cx), Step::Yield));
    worker.begin_turn(&mut cx);
    assert!(matches!(worker.next_step(&mut cx), Step::Wait));
    worker.begin_turn(&mut cx);
    thread::sleep(limits::LOOK_INTERVAL);
    worker.end_long_turn();
    assert!(matches!(worker.next_step(&mut cx), Step::Yield));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn blocking_offloaded_handlers_do_not_stall_connection() {
    let mut node = Node::start("n1").await;
    let (release, block) = blocks();
    let _agent = agent(&node).action("block", block).start();
    let (mut connection, _) = node.attach(1).await;
    // In the first round the watchdog notices the blocked handler; later rounds are offloaded.
    for first in (1..=60).step_by(3) {
        for (tag, action) in (first..).zip(["echo", "echo", "block"]) {
            connection.call(tag, action, Bytes::from(tag.to_string())).await;
        }
        let mut tags = [connection.result().await.tag, connection.result().await.tag];
        tags.sort_unstable();
        assert_eq!(tags, [first, first + 1]);
        release.send(()).expect("handler should still be blocked");
        next_result(&mut connection, first + 2).await;
    }
}
