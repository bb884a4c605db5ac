//! Tests the client against unresponsive nodes. A call that was never sent fails over to another
//! node, and its outcome is never reported as unknown.
#![allow(clippy::expect_used, reason = "tests report failures by panicking")]

use std::{pin::Pin, time::Duration};

use rollcall_proto::{
    api::{
        BroadcastRequest, BroadcastResponse, InvokeRequest, InvokeResponse, InvokeStreamRequest,
        InvokeStreamResponse, Outcome, Reason, invoke_service_server::InvokeService,
        invoke_service_server::InvokeServiceServer,
    },
    client::Client,
};
use tokio::{net::TcpListener, runtime::Builder};
use tokio_stream::{Stream, wrappers::TcpListenerStream};
use tonic::{Request, Response, Status, Streaming, transport::Server};

/// A mock node that replies to every unary call with the node name `living`.
struct Node;

type ReplyStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl InvokeService for Node {
    type InvokeStreamStream = ReplyStream<InvokeStreamResponse>;
    type BroadcastStream = ReplyStream<BroadcastResponse>;

    async fn invoke(&self, _: Request<InvokeRequest>) -> Result<Response<InvokeResponse>, Status> {
        Ok(Response::new(InvokeResponse { node: "living".into(), ..Default::default() }))
    }

    async fn invoke_stream(
        &self,
        _: Request<Streaming<InvokeStreamRequest>>,
    ) -> Result<Response<Self::InvokeStreamStream>, Status> {
        Err(Status::unimplemented("the mock node supports only unary calls"))
    }

    async fn broadcast(
        &self,
        _: Request<BroadcastRequest>,
    ) -> Result<Response<Self::BroadcastStream>, Status> {
        Err(Status::unimplemented("the mock node supports only unary calls"))
    }
}

async fn listener() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind a port");
    let url = format!("http://{}", listener.local_addr().expect("failed to get the local address"));
    (listener, url)
}

/// Simulates a hung node with a listener that accepts TCP connections but never responds.
async fn hung() -> (TcpListener, String) {
    listener().await
}

async fn living() -> String {
    let (listener, url) = listener().await;
    let server = Server::builder().add_service(InvokeServiceServer::new(Node));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    url
}

fn call() -> InvokeRequest {
    InvokeRequest { group: "sign".into(), action: "echo".into(), ..Default::default() }
}

#[tokio::test]
async fn call_fails_over_to_next_node_within_deadline() {
    let ((_hung, first), second) = (hung().await, living().await);
    // Allow a single attempt, with a call timeout shorter than the connect timeout.
    let client = Client::builder([first, second]).attempts(1).timeout(Duration::from_secs(2));
    let client = client.build().expect("failed to build the client");
    for _ in 0..6 {
        assert_eq!(
            client.invoke(call()).await.expect("call should succeed on the responsive node").node,
            "living"
        );
    }
}

#[tokio::test]
async fn unsent_call_is_reported_as_not_executed() {
    let (_hung, only) = hung().await;
    let client = Client::builder([only])
        .timeout(Duration::from_millis(100))
        .build()
        .expect("failed to build the client");
    let error = client.invoke(call()).await.expect_err("call to a hung node should fail");
    assert_eq!((error.reason, error.outcome), (Reason::Deadline, Outcome::NotExecuted), "{error}");
}

#[tokio::test]
async fn maximum_timeout_does_not_overflow() {
    let client =
        Client::builder([living().await]).timeout(Duration::MAX).build().expect("failed to build the client");
    let ages = prost_types::Duration { seconds: i64::MAX, nanos: 999_999_999 };
    for timeout in [None, Some(ages)] {
        assert!(client.invoke(InvokeRequest { timeout, ..call() }).await.is_ok());
    }
}

#[test]
fn call_after_a_pause_of_the_runtime_avoids_a_closed_connection() {
    let node_runtime = || Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("failed to bind a port");
    listener.set_nonblocking(true).expect("failed to configure the listener");
    let url = format!("http://{}", listener.local_addr().expect("failed to get the local address"));
    let caller = Builder::new_current_thread().enable_all().build().expect("failed to build a runtime");
    let client =
        caller.block_on(async { Client::builder([url]).build() }).expect("failed to build the client");
    for _ in 0..3 {
        // Dropping the runtime closes the node's connections, but the port stays open.
        let node = node_runtime().expect("failed to build a runtime");
        let listener = listener.try_clone().expect("failed to duplicate the listener");
        node.spawn(async {
            let incoming = TcpListenerStream::new(TcpListener::from_std(listener).expect("invalid listener"));
            Server::builder().add_service(InvokeServiceServer::new(Node)).serve_with_incoming(incoming).await
        });
        assert_eq!(caller.block_on(client.invoke(call())).expect("call should reconnect").node, "living");
        drop(node);
        std::thread::sleep(Duration::from_millis(50));
    }
}
