//! Tests with hyper at both ends of an in-memory connection. Time is paused, so a timeout means
//! that all tasks are blocked.

use std::{convert::Infallible, io, sync::atomic::AtomicUsize, time::Duration};

use bytes::Bytes;
use futures::future::{join_all, pending};
use http::{Request, Response};
use http_body_util::{BodyExt, Empty, Full};
use hyper::{
    body::Incoming, client::conn::http2 as client, rt::Executor, server::conn::http2 as server,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncRead, DuplexStream, ReadBuf, sink},
    sync::{Semaphore, oneshot},
    task::{self, JoinHandle},
    time::{sleep, timeout},
};

use super::*;

const SHORT_WAIT: Duration = Duration::from_secs(1);
/// Larger than the frames that h2 coalesces by itself.
const REPLY_BYTES: usize = 1_000;

/// Counts writes.
struct Counted(DuplexStream, Arc<AtomicUsize>);

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Counted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.1.fetch_add(1, Ordering::Relaxed);
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

struct Testbed {
    requests: client::SendRequest<Empty<Bytes>>,
    client: JoinHandle<hyper::Result<()>>,
    server: JoinHandle<()>,
    writes: Arc<AtomicUsize>,
    /// A request for `/wait` blocks until it gets a permit. Each request in progress holds a clone
    /// of the `Arc`.
    permits: Arc<Semaphore>,
}

/// Responds with the ID of the task that it runs in.
async fn answer(path: String, permits: Arc<Semaphore>) -> Result<Response<Full<Bytes>>, Infallible> {
    match path.as_str() {
        "/wait" => permits.acquire().await.unwrap().forget(),
        "/panic" => panic!("intentional panic"),
        "/spin" => {
            poll_fn(|cx| {
                cx.waker().wake_by_ref();
                Poll::<()>::Pending
            })
            .await;
        }
        _ => {}
    }
    Ok(Response::new(format!("{:REPLY_BYTES$}", task::id().to_string()).into()))
}

impl Testbed {
    /// Starts a connection that buffers `buffer` unread bytes. All streams run inline, except those
    /// for `/apart`.
    async fn start(buffer: usize) -> Self {
        let (near, far) = tokio::io::duplex(buffer);
        let (writes, permits) = (Arc::<AtomicUsize>::default(), Arc::new(Semaphore::new(0)));
        let io = BatchedWrites::new(Counted(far, Arc::clone(&writes)), Arc::default());
        let executor = StreamExecutor::default();
        let (service_executor, weak) = (executor.clone(), Arc::downgrade(&permits));
        let service = service_fn(move |request: Request<Incoming>| {
            service_executor.set_next_inline(request.uri().path() != "/apart");
            answer(request.uri().path().to_owned(), weak.upgrade().unwrap())
        });
        let mut builder = server::Builder::new(executor.clone());
        let serving =
            builder.max_concurrent_streams(None).serve_connection(TokioIo::new(io.clone()), service);
        let server = tokio::spawn(ConnectionTask::new(serving.map(|end| Ok(end?)), io, executor));
        let (requests, connection) =
            client::handshake(TokioExecutor::new(), TokioIo::new(near)).await.unwrap();
        Self { requests, client: tokio::spawn(connection), server, writes, permits }
    }

    /// Sends a request, and returns the ID of the task that handled it.
    fn get(&self, path: &str) -> JoinHandle<hyper::Result<String>> {
        let request = Request::get(format!("http://node{path}")).body(Empty::new()).unwrap();
        let response = self.requests.clone().send_request(request);
        tokio::spawn(async move {
            let body = response.await?.collect().await?.to_bytes();
            Ok(String::from_utf8_lossy(&body).trim().to_owned())
        })
    }

    /// Completes `requests` pending requests simultaneously, and returns the number of writes that
    /// this took.
    async fn answer_together(&self, requests: usize) -> usize {
        let replies: Vec<_> = (0..requests).map(|_| self.get("/wait")).collect();
        sleep(SHORT_WAIT).await;
        let before = self.writes.load(Ordering::Relaxed);
        self.permits.add_permits(requests);
        for reply in timeout(SHORT_WAIT, join_all(replies)).await.expect("all replies should be sent") {
            assert_eq!(reply.unwrap().unwrap(), self.server.id().to_string());
        }
        self.writes.load(Ordering::Relaxed) - before
    }
}

#[tokio::test(start_paused = true)]
async fn simultaneous_replies_take_one_write() {
    assert_eq!(Testbed::start(1 << 20).await.answer_together(50).await, 1);
}

#[tokio::test(start_paused = true)]
async fn replies_exceeding_turn_or_socket_capacity_all_arrive() {
    assert!(Testbed::start(4_096).await.answer_together(1_000).await > 1);
}

#[tokio::test(start_paused = true)]
async fn only_marked_streams_run_inline() {
    let testbed = Testbed::start(1 << 20).await;
    let (inline, apart) = (testbed.get("/"), testbed.get("/apart"));
    assert_eq!(inline.await.unwrap().unwrap(), testbed.server.id().to_string());
    assert_ne!(apart.await.unwrap().unwrap(), testbed.server.id().to_string());
}

#[tokio::test(start_paused = true)]
async fn panic_resets_only_its_own_stream() {
    let testbed = Testbed::start(1 << 20).await;
    let waiting = testbed.get("/wait");
    let panicked =
        timeout(SHORT_WAIT, testbed.get("/panic")).await.expect("panicking stream should be reset");
    assert!(panicked.unwrap().is_err());
    testbed.permits.add_permits(1);
    assert!(waiting.await.unwrap().is_ok());
}

#[tokio::test]
async fn busy_stream_does_not_starve_other_streams_or_tasks() {
    let testbed = Testbed::start(1 << 20).await;
    let _spinning = testbed.get("/spin");
    assert!(testbed.get("/").await.unwrap().is_ok());
    assert!(testbed.get("/apart").await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn task_and_streams_end_when_client_disconnects() {
    let testbed = Testbed::start(1 << 20).await;
    let waiting = testbed.get("/wait");
    sleep(SHORT_WAIT).await;
    assert_eq!(Arc::strong_count(&testbed.permits), 2);
    let Testbed { requests, client, server, permits, .. } = testbed;
    drop(requests);
    waiting.abort();
    client.abort();
    timeout(SHORT_WAIT, server).await.expect("connection task should end").unwrap();
    assert_eq!(Arc::strong_count(&permits), 1);
}

#[tokio::test]
async fn continuously_readable_connection_does_not_starve_streams() {
    let executor = StreamExecutor::default();
    let (reply, replied) = oneshot::channel();
    let (ending, ended) = oneshot::channel();
    executor.set_next_inline(true);
    executor.execute(async move {
        replied.await.unwrap();
        ending.send(()).unwrap();
    });
    reply.send(()).unwrap();
    let reading = async {
        for _ in 0..100_000 {
            coop::consume_budget().await;
        }
        pending().await
    };
    let reads = Arc::<AtomicUsize>::default();
    let (counted, mut reading) = (Arc::clone(&reads), Box::pin(reading));
    let reading = poll_fn(move |cx| {
        counted.fetch_add(1, Ordering::Relaxed);
        reading.poll_unpin(cx)
    });
    tokio::spawn(ConnectionTask::new(reading, BatchedWrites::new(sink(), Arc::default()), executor));
    ended.await.unwrap();
    assert!(reads.load(Ordering::Relaxed) < 100, "stream was starved for {reads:?} polls");
}

#[tokio::test(start_paused = true)]
async fn panic_while_dropping_stream_does_not_end_connection() {
    struct Panics;
    impl Drop for Panics {
        fn drop(&mut self) {
            panic!("intentional panic");
        }
    }
    let (executor, panics) = (StreamExecutor::default(), Panics);
    executor.set_next_inline(true);
    executor.execute(poll_fn(move |_| {
        let _kept = &panics;
        Poll::Ready(())
    }));
    let connection = sleep(SHORT_WAIT).map(Ok);
    let task = ConnectionTask::new(connection, BatchedWrites::new(sink(), Arc::default()), executor);
    assert!(tokio::spawn(task).await.is_ok());
}
