//! A mock node: a `DeviceService` on loopback that lets the test send and inspect every frame.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use rollcall_proto::device::{
    self as wire, AttachRequest, AttachResponse, attach_request,
    attach_response::Frame,
    device_service_server::{DeviceService, DeviceServiceServer},
};
use tokio::{net::TcpListener, sync::mpsc, task::AbortHandle};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status, Streaming, transport::Server};

/// The timeout for anything that a test waits for.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The chunk size that the node announces in `Welcome`.
pub(crate) const CHUNK_BYTES: u32 = 64 * 1024;

/// A mock node that accepts connections from agents.
pub(crate) struct Node {
    pub(crate) url: String,
    connections: mpsc::Receiver<Connection>,
    refusal: Refusal,
    server: AbortHandle,
}

/// The status with which to refuse the next connection, if any.
type Refusal = Arc<Mutex<Option<Status>>>;

/// The node's end of a connection from an agent.
pub(crate) struct Connection {
    frames: Streaming<AttachRequest>,
    sender: mpsc::Sender<Result<AttachResponse, Status>>,
    name: String,
}

struct Service {
    name: String,
    connections: mpsc::Sender<Connection>,
    refusal: Refusal,
}

#[tonic::async_trait]
impl DeviceService for Service {
    type AttachStream = ReceiverStream<Result<AttachResponse, Status>>;

    async fn attach(
        &self,
        request: Request<Streaming<AttachRequest>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        if let Some(status) = self.refusal.lock().unwrap_or_else(PoisonError::into_inner).take() {
            return Err(status);
        }
        let (sender, receiver) = mpsc::channel(1_024);
        let connection = Connection { frames: request.into_inner(), sender, name: self.name.clone() };
        self.connections.send(connection).await.map_err(|_| Status::unavailable("the test has finished"))?;
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn enrol(&self, _: Request<wire::EnrolRequest>) -> Result<Response<wire::EnrolResponse>, Status> {
        Ok(Response::new(wire::EnrolResponse::default()))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl Node {
    pub(crate) async fn start(name: &str) -> Self {
        Self::start_on(name, SocketAddr::from(([127, 0, 0, 1], 0))).await
    }

    pub(crate) async fn start_on(name: &str, addr: SocketAddr) -> Self {
        let listener = TcpListener::bind(addr).await.expect("failed to bind a port");
        let url = format!("http://{}", listener.local_addr().expect("failed to get the local address"));
        let (sender, connections) = mpsc::channel(16);
        let refusal = Refusal::default();
        let service = Service { name: name.into(), connections: sender, refusal: Arc::clone(&refusal) };
        let service = DeviceServiceServer::new(service);
        let serve =
            Server::builder().add_service(service).serve_with_incoming(TcpListenerStream::new(listener));
        let server = tokio::spawn(serve).abort_handle();
        Self { url, connections, refusal, server }
    }

    /// Refuses the next connection with `status`.
    pub(crate) fn refuse(&self, status: Status) {
        *self.refusal.lock().unwrap_or_else(PoisonError::into_inner) = Some(status);
    }

    /// Accepts the next connection without reading from it.
    pub(crate) async fn connection(&mut self) -> Connection {
        within("waiting for a connection", self.connections.recv())
            .await
            .expect("mock node should still accept connections")
    }

    /// Accepts the next connection and completes the handshake with a default `Welcome`.
    pub(crate) async fn welcome(&mut self) -> Connection {
        self.welcome_with(wire::Welcome::default()).await
    }

    /// Accepts the next connection and completes the handshake with `welcome`, overriding its
    /// protocol version, node name, cluster ID, chunk size and flags.
    pub(crate) async fn welcome_with(&mut self, welcome: wire::Welcome) -> Connection {
        let mut connection = self.connection().await;
        let (_, frame) = connection.next().await;
        let attach_request::Frame::Hello(hello) = frame else { panic!("expected Hello, got {frame:?}") };
        assert!(hello.protocol_min <= 1 && hello.protocol_max >= 1 && hello.agent.contains("rollcall-agent"));
        let welcome = wire::Welcome {
            protocol: 1,
            node: connection.name.clone(),
            cluster_id: "k".into(),
            chunk_bytes: CHUNK_BYTES,
            credit: true,
            events: true,
            streams: true,
            acks: true,
            ..welcome
        };
        connection.send(0, Frame::Welcome(welcome)).await;
        connection
    }

    /// Accepts the next connection, completes the handshake, and attaches the device on slot 1 with
    /// `epoch`. The window is so large that results need no credit.
    pub(crate) async fn attach(&mut self, epoch: u64) -> (Connection, wire::Attach) {
        let mut connection = self.welcome().await;
        connection.send(0, Frame::Window(wire::Window { bytes: u32::MAX })).await;
        let attach = connection.attach(1, epoch).await;
        (connection, attach)
    }
}

impl Connection {
    pub(crate) async fn send(&self, slot: u32, frame: Frame) {
        let frame = AttachResponse { slot, frame: Some(frame) };
        within("sending a frame", self.sender.send(Ok(frame)))
            .await
            .expect("agent should still be connected");
    }

    /// Returns the slot and body of the next frame. Panics if the stream has ended.
    pub(crate) async fn next(&mut self) -> (u32, attach_request::Frame) {
        self.try_next().await.expect("stream ended before the next frame")
    }

    /// Returns the slot and body of the next frame, or `None` if the stream has ended. An `AckRequest`
    /// is acknowledged instead.
    pub(crate) async fn try_next(&mut self) -> Option<(u32, attach_request::Frame)> {
        loop {
            let frame = within("waiting for a frame", self.frames.message()).await.ok().flatten()?;
            match frame.frame.expect("frame should have a body") {
                attach_request::Frame::AckRequest(_) => self.send(0, Frame::Ack(wire::Ack::default())).await,
                body => return Some((frame.slot, body)),
            }
        }
    }

    /// Expects the frames with which the idle device on slot 1 stops, and closes the connection.
    pub(crate) async fn expect_stop(mut self) {
        assert!(matches!(self.next().await, (1, attach_request::Frame::Stopping(_))));
        assert!(matches!(self.next().await, (1, attach_request::Frame::Detach(_))));
    }

    /// Reads until the agent has ended its stream, and closes the connection.
    pub(crate) async fn read_to_end(mut self) {
        while self.try_next().await.is_some() {}
    }

    /// Expects an `Attach` on `slot` and accepts it with `epoch`.
    pub(crate) async fn attach(&mut self, slot: u32, epoch: u64) -> wire::Attach {
        let attach = self.expect_attach(slot).await;
        let attached = wire::Attached {
            cluster_id: "k".into(),
            epoch,
            resume_token: Bytes::from(format!("resume {epoch}")),
            resumed: attach.newest_epoch > 0,
            ..wire::Attached::default()
        };
        self.send(slot, Frame::Attached(attached)).await;
        attach
    }

    pub(crate) async fn expect_attach(&mut self, slot: u32) -> wire::Attach {
        match self.next().await {
            (on, attach_request::Frame::Attach(attach)) if on == slot => attach,
            other => panic!("expected Attach on slot {slot}, got {other:?}"),
        }
    }

    /// Sends a call on slot 1, splitting a large payload into chunks.
    pub(crate) async fn call(&self, tag: u64, action: &str, payload: Bytes) {
        let call = wire::Call { epoch: u64::MAX, action: action.into(), ..wire::Call::default() };
        self.call_with(1, tag, payload, call).await;
    }

    pub(crate) async fn call_with(&self, slot: u32, tag: u64, mut payload: Bytes, call: wire::Call) {
        let payload_bytes = payload.len() as u64;
        let mut part = || payload.split_to(payload.len().min(CHUNK_BYTES as usize));
        let first = part();
        let token = Bytes::from(format!("token {tag}"));
        self.send(slot, Frame::Call(wire::Call { tag, token, payload: first, payload_bytes, ..call }.into()))
            .await;
        let mut data = part();
        while !data.is_empty() {
            let next = part();
            self.send(slot, Frame::Chunk(wire::Chunk { tag, data, last: next.is_empty() })).await;
            data = next;
        }
    }

    /// Returns the next result, with its chunks reassembled. Skips the `Credit` for a large call.
    pub(crate) async fn result(&mut self) -> wire::Result {
        let (slot, mut result) = loop {
            match self.next().await {
                (slot, attach_request::Frame::Result(result)) => break (slot, *result),
                (_, attach_request::Frame::Credit(_)) => {}
                other => panic!("expected Result, got {other:?}"),
            }
        };
        let mut payload = result.payload.to_vec();
        assert!(payload.len() <= CHUNK_BYTES as usize);
        while (payload.len() as u64) < result.payload_bytes {
            match self.next().await {
                (on, attach_request::Frame::Chunk(chunk)) if on == slot && chunk.tag == result.tag => {
                    assert!(chunk.data.len() <= CHUNK_BYTES as usize);
                    payload.extend_from_slice(&chunk.data);
                    assert_eq!(chunk.last, payload.len() as u64 == result.payload_bytes);
                }
                other => panic!("expected Chunk, got {other:?}"),
            }
        }
        result.payload = payload.into();
        result
    }

    pub(crate) async fn refused(&mut self) -> wire::Refused {
        match self.next().await {
            (_, attach_request::Frame::Refused(refused)) => refused,
            other => panic!("expected Refused, got {other:?}"),
        }
    }

    pub(crate) async fn cancelled(&mut self) -> wire::Cancelled {
        match self.next().await {
            (_, attach_request::Frame::Cancelled(cancelled)) => cancelled,
            other => panic!("expected Cancelled, got {other:?}"),
        }
    }
}

/// Awaits `future`, panicking after `WAIT_TIMEOUT`.
pub(crate) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(WAIT_TIMEOUT, future)
        .await
        .unwrap_or_else(|_| panic!("{what}: timed out after {WAIT_TIMEOUT:?}"))
}

/// Polls until `holds` returns true, panicking after `WAIT_TIMEOUT`.
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    within(what, async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}
