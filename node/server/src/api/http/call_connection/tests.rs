//! Tests of the HTTP/1.1 fast path and of the handover to hyper.

use rollcall_transport::{ListenerOptions, incoming};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Barrier,
    task::JoinHandle,
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::*;

const IDLE: Duration = Duration::from_secs(600);

/// Echoes payloads. The payload `together` waits for three concurrent calls, `never` does not
/// reply, `later` replies after one second, and `long` returns a large payload.
struct Echo {
    together: Barrier,
    /// Cancelled when a `never` call is dropped or a `later` call ends.
    cancelled: CancellationToken,
}

impl Calls for Echo {
    async fn answer(&self, _head: &Request<()>, payload: Bytes) -> CallResult {
        match &*payload {
            b"together" => {
                self.together.wait().await;
            }
            b"never" => {
                let _cancelled = self.cancelled.clone().drop_guard();
                pending::<()>().await;
            }
            b"long" => return Err(Box::new(Response::new(vec![0; 16 << 20].into()))),
            b"later" => {
                sleep(Duration::from_secs(1)).await;
                self.cancelled.cancel();
            }
            _ => {}
        }
        Err(Box::new(Response::new(payload)))
    }
}

/// A client socket, and the server side of its connection.
struct TestClient {
    stream: TcpStream,
    serving: JoinHandle<Option<Connection>>,
    stop: CancellationToken,
    cancelled: CancellationToken,
}

impl TestClient {
    async fn open() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut incoming = incoming(listener, "test", ListenerOptions::default()).unwrap();
        let stream = TcpStream::connect(incoming.address()).await.unwrap();
        let connection = incoming.next_connection().await.unwrap();
        let (stop, cancelled) = (CancellationToken::new(), CancellationToken::new());
        let calls = Echo { together: Barrier::new(3), cancelled: cancelled.clone() };
        let ending = CloseSignal {
            stop: stop.clone(),
            retires_at: None,
            expires_at: None,
            last_requests: Default::default(),
        };
        let calls = CallConnection::new(connection, Arc::new(calls), ending, IDLE);
        Self { stream, serving: tokio::spawn(calls.serve()), stop, cancelled }
    }

    /// Sends `bytes`, and reads until the response ends with `until`.
    async fn send(&mut self, bytes: &str, until: &str) -> String {
        self.stream.write_all(bytes.as_bytes()).await.unwrap();
        let mut read = Vec::new();
        while !read.ends_with(until.as_bytes()) {
            assert!(self.stream.read_buf(&mut read).await.unwrap() > 0, "{}", String::from_utf8_lossy(&read));
        }
        String::from_utf8(read).unwrap()
    }
}

fn call(payload: &str) -> String {
    let length = payload.len();
    format!("POST /v1/groups/a/actions/b HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n{payload}")
}

#[tokio::test(start_paused = true)]
async fn pipelined_calls_run_concurrently_and_reply_in_order() {
    let mut client = TestClient::open().await;
    for _ in 0..2 {
        let read =
            client.send(&[call("first"), call("together").repeat(3), call("last")].concat(), "last").await;
        let bodies: Vec<_> =
            read.split("HTTP/1.1 200 OK\r\n").filter_map(|one| one.split("\r\n\r\n").nth(1)).collect();
        assert_eq!(bodies, ["first", "together", "together", "together", "last"]);
        assert!(client.send(&call("alone"), "alone").await.contains("\r\ncontent-length: 5\r\n"));
    }
}

#[tokio::test(start_paused = true)]
async fn other_requests_are_handed_to_hyper_unread() {
    let page = "GET / HTTP/1.1\r\nhost: a\r\n\r\n";
    let large = call(&"x".repeat(3 * SMALL_CALL_BYTES));
    let late = call("late");
    for (before, other) in
        [("first", page), ("", &*large), ("first", &late[..30]), ("first", &late[..late.len() - 1])]
    {
        let mut client = TestClient::open().await;
        if !before.is_empty() {
            client.send(&call(before), before).await;
        }
        let sent = [&*call("second"), other].concat();
        client.send(&sent, "second").await;
        let mut connection = client.serving.await.unwrap().expect("connection should be handed over");
        client.stream.shutdown().await.unwrap();
        let mut unread = String::new();
        connection.read_to_string(&mut unread).await.unwrap();
        assert!(unread == other, "{unread:.200}");
    }
}

#[tokio::test(start_paused = true)]
async fn truncated_call_is_handed_over_immediately() {
    let (begun, whole) = (Instant::now(), call("late"));
    for part in [&whole[..30], &whole[..whole.len() - 1]] {
        let mut client = TestClient::open().await;
        client.stream.write_all(part.as_bytes()).await.unwrap();
        client.stream.shutdown().await.unwrap();
        let mut connection =
            client.serving.await.unwrap().expect("connection should be handed over so that hyper responds");
        let mut unread = String::new();
        connection.read_to_string(&mut unread).await.unwrap();
        assert_eq!(unread, part);
    }
    assert!(begun.elapsed() < SMALL_CALL_TIMEOUT, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn client_disconnect_cancels_call() {
    for before in [String::new(), call("first")] {
        let mut client = TestClient::open().await;
        client.stream.write_all([before, call("never")].concat().as_bytes()).await.unwrap();
        drop(client.stream);
        client.cancelled.cancelled().await;
        assert!(client.serving.await.unwrap().is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn calls_progress_while_client_is_not_reading() {
    let mut client = TestClient::open().await;
    client.stream.write_all([call("long"), call("later")].concat().as_bytes()).await.unwrap();
    timeout(Duration::from_secs(60), client.cancelled.cancelled())
        .await
        .expect("second call should complete");
}

#[tokio::test(start_paused = true)]
async fn closing_connection_accepts_one_more_call() {
    for (calls, agent, is_told) in
        [(true, "curl", false), (false, "curl", true), (false, "Apache-HttpClient/5", false)]
    {
        let mut client = TestClient::open().await;
        let first = call("first").replacen("\r\n", &format!("\r\nuser-agent: {agent}\r\n"), 1);
        assert!(!client.send(&first, "first").await.contains("connection: close"));
        client.stop.cancel();
        if calls {
            assert!(client.send(&call("last"), "last").await.contains("\r\nconnection: close\r\n"));
        }
        let mut rest = Vec::new();
        client.stream.read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, if is_told { closing_response() } else { Bytes::new() }, "{agent}");
        drop(client.stream);
        assert!(client.serving.await.unwrap().is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn idle_connection_is_closed_after_timeout() {
    let mut client = TestClient::open().await;
    client.send(&call("first"), "first").await;
    let begun = Instant::now();
    assert_eq!(client.stream.read(&mut [0]).await.unwrap(), 0);
    assert!((IDLE..3 * IDLE).contains(&begun.elapsed()), "{:?}", begun.elapsed());
}
