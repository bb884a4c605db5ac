//! A mock agent that lets the test send and inspect every frame.

use std::{collections::HashMap, ops::ControlFlow, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use rollcall_proto::device::{
    self, AttachRequest, AttachResponse, Attached, attach_request::Frame as Up,
    attach_response::Frame as Down,
};
use rollcall_router::{CallFilter, DeviceConnection, IncomingFrame, OutgoingFrame, OutgoingFrames, Router};

use super::registrar::FakeRegistrar;

/// The agent's end of a connection to a router.
pub(crate) struct Agent {
    connection: DeviceConnection,
    outgoing: OutgoingFrames,
    /// Whether to reply to each `Ping` automatically.
    pub(crate) answers_pings: bool,
    /// The node's response to `Hello`.
    pub(crate) welcome: device::Welcome,
}

/// Encodes `request` and decodes it again, as a transport would deliver it to the router.
pub(crate) fn incoming(request: &AttachRequest) -> IncomingFrame {
    IncomingFrame::decode(request.encode_to_vec().into()).expect("encoded frame should decode")
}

/// Returns a profile with group `g`, action `echo` and the given `capacity`.
pub(crate) fn profile(capacity: u32) -> device::Profile {
    device::Profile { groups: vec!["g".into()], actions: vec!["echo".into()], capacity, ..Default::default() }
}

/// Builds an `Attach` for `device` from the agent process `instance`.
pub(crate) fn attach(device: &str, instance: u64, number: u64, profile: device::Profile) -> device::Attach {
    device::Attach {
        device_id: device.to_owned(),
        instance,
        attach_number: number,
        profile: Some(profile),
        ..Default::default()
    }
}

impl Agent {
    /// Opens a connection without sending `Hello`.
    pub(crate) fn silent(router: &Router<FakeRegistrar>) -> Self {
        let (connection, outgoing) = router.connect("192.0.2.1:5000".to_owned());
        Self { connection, outgoing, answers_pings: true, welcome: device::Welcome::default() }
    }

    /// Connects and completes the handshake without credit-based flow control.
    pub(crate) async fn connect(router: &Router<FakeRegistrar>) -> Self {
        Self::greet(router, device::Hello::default()).await
    }

    /// Connects and completes the handshake with credit-based flow control.
    pub(crate) async fn connect_on_credit(router: &Router<FakeRegistrar>) -> Self {
        Self::greet(router, device::Hello { credit: true, ..device::Hello::default() }).await
    }

    /// Connects and completes the handshake with the options in `hello`.
    pub(crate) async fn greet(router: &Router<FakeRegistrar>, hello: device::Hello) -> Self {
        let (mut agent, credit) = (Self::silent(router), hello.credit);
        let hello = device::Hello { protocol_min: 1, protocol_max: 1, agent: "test".to_owned(), ..hello };
        assert!(agent.send(0, Up::Hello(hello)).await.is_continue());
        match agent.next().await {
            Down::Welcome(welcome) => agent.welcome = Clone::clone(&welcome),
            other => panic!("expected Welcome, got {other:?}"),
        }
        assert_eq!((agent.welcome.protocol, agent.welcome.credit), (1, credit));
        agent
    }

    /// Connects and attaches `device` on slot 1.
    pub(crate) async fn attached(router: &Router<FakeRegistrar>, device: &str, capacity: u32) -> Self {
        let mut agent = Self::connect(router).await;
        let instance = u64::from(device.bytes().map(u32::from).sum::<u32>()) + 1;
        agent.attach(1, attach(device, instance, 1, profile(capacity))).await;
        agent
    }

    pub(crate) fn set_filter(&mut self, filter: impl CallFilter + 'static) {
        self.connection.set_filter(Some(&(Arc::new(filter) as _)));
    }

    /// Closes the stream gracefully.
    pub(crate) fn finish(mut self) {
        self.connection.closed_by_agent();
    }

    /// Sends `attach` on `slot` and expects it to be accepted.
    pub(crate) async fn attach(&mut self, slot: u32, attach: device::Attach) -> Attached {
        let _ = self.send(slot, Up::Attach(attach)).await;
        match self.next().await {
            Down::Attached(attached) => attached,
            other => panic!("expected Attached, got {other:?}"),
        }
    }

    /// See [`DeviceConnection::hold_calls`].
    pub(crate) fn hold_calls(&mut self) -> bool {
        self.connection.hold_calls()
    }

    /// Sends a frame.
    pub(crate) async fn send(&mut self, slot: u32, frame: Up) -> ControlFlow<()> {
        let request = AttachRequest { slot, frame: Some(frame) };
        self.connection.received(&mut vec![incoming(&request)]).await
    }

    /// Returns the next frame, or `None` if the stream has ended. Replies to pings and skips them
    /// if `answers_pings` is set.
    pub(crate) async fn next_frame(&mut self) -> Option<AttachResponse> {
        loop {
            let waited = tokio::time::timeout(Duration::from_secs(60), self.outgoing.recv());
            let frame =
                waited.await.expect("no frame received within a minute").map(OutgoingFrame::into_message)?;
            match &frame.frame {
                Some(Down::Ping(ping)) if self.answers_pings => {
                    let pong = Up::Pong(device::Pong { number: ping.number });
                    let _ = self.send(0, pong).await;
                }
                _ => return Some(frame),
            }
        }
    }

    /// Returns the body of the next frame. Panics if the stream has ended.
    pub(crate) async fn next(&mut self) -> Down {
        let frame = self.next_frame().await.expect("connection should stay open");
        frame.frame.expect("frame should have a body")
    }

    /// Returns the next call, with its chunks reassembled. Panics on any other frame.
    pub(crate) async fn next_call(&mut self) -> device::Call {
        let mut call = match self.next().await {
            Down::Call(call) => *call,
            other => panic!("expected a call, got {other:?}"),
        };
        let mut payload = call.payload.to_vec();
        while (payload.len() as u64) < call.payload_bytes {
            match self.next().await {
                Down::Chunk(chunk) => payload.extend_from_slice(&chunk.data),
                other => panic!("expected a chunk, got {other:?}"),
            }
        }
        call.payload = payload.into();
        call
    }

    /// See [`OutgoingFrames::expects_more_calls`].
    pub(crate) fn expects_more_calls(&self) -> bool {
        self.outgoing.expects_more_calls()
    }

    /// Returns whether no frame arrives within 50 ms.
    pub(crate) async fn receives_nothing(&mut self) -> bool {
        tokio::time::timeout(Duration::from_millis(50), self.next_frame()).await.is_err()
    }

    /// Replies to `call` with `payload`, splitting a large payload into chunks.
    pub(crate) async fn answer(&mut self, slot: u32, call: &device::Call, payload: Bytes) {
        const CHUNK: usize = 64 * 1024;
        let mut rest = payload.clone();
        let result = device::Result {
            tag: call.tag,
            token: call.token.clone(),
            epoch: call.epoch,
            payload_bytes: payload.len() as u64,
            payload: rest.split_to(rest.len().min(CHUNK)),
            ..Default::default()
        };
        let _ = self.send(slot, Up::Result(result.into())).await;
        while !rest.is_empty() {
            let data = rest.split_to(rest.len().min(CHUNK));
            let chunk = device::Chunk { tag: call.tag, data, last: rest.is_empty() };
            let _ = self.send(slot, Up::Chunk(chunk)).await;
        }
    }

    /// Spawns a task that accepts calls until the connection closes, but replies only to health
    /// checks. Returns a shared list that collects the payloads of cancelled calls.
    pub(crate) fn hang(mut self) -> Arc<Mutex<Vec<Bytes>>> {
        let cancelled = Arc::<Mutex<Vec<Bytes>>>::default();
        let recorded = Arc::clone(&cancelled);
        tokio::spawn(async move {
            let mut running = HashMap::new();
            while let Some(frame) = self.next_frame().await {
                match frame.frame {
                    Some(Down::Call(call)) if call.action == "rollcall.health" => {
                        self.answer(frame.slot, &call, Bytes::new()).await;
                    }
                    Some(Down::Call(call)) => drop(running.insert(call.tag, call.payload)),
                    Some(Down::Cancel(device::Cancel { tag, .. })) => {
                        let ended = device::Cancelled { tag, executed: true, ..Default::default() };
                        let _ = self.send(frame.slot, Up::Cancelled(ended)).await;
                        recorded.lock().extend(running.remove(&tag));
                    }
                    _ => {}
                }
            }
        });
        cancelled
    }

    /// Spawns a task that refuses every call for `reason`. Returns the shared number of refusals.
    pub(crate) fn refuse(mut self, reason: device::RefusedReason) -> Arc<Mutex<usize>> {
        let refusals = Arc::<Mutex<usize>>::default();
        let counted = Arc::clone(&refusals);
        tokio::spawn(async move {
            while let Some(frame) = self.next_frame().await {
                let Some(Down::Call(call)) = frame.frame else { continue };
                *counted.lock() += 1;
                let refused =
                    device::Refused { tag: call.tag, reason: reason.into(), message: String::new() };
                let _ = self.send(frame.slot, Up::Refused(refused)).await;
            }
        });
        refusals
    }

    /// Spawns a task that echoes calls until the connection closes.
    pub(crate) fn echo(mut self) -> tokio::task::JoinHandle<()> {
        tokio::spawn(async move {
            let mut arriving: HashMap<u64, (device::Call, Vec<u8>)> = HashMap::new();
            while let Some(frame) = self.next_frame().await {
                let (tag, part) = match frame.frame {
                    Some(Down::Call(mut call)) => {
                        let (tag, part) = (call.tag, std::mem::take(&mut call.payload));
                        arriving.insert(tag, (*call, Vec::new()));
                        (tag, part)
                    }
                    Some(Down::Chunk(chunk)) => (chunk.tag, chunk.data),
                    _ => continue,
                };
                let (call, payload) = arriving.get_mut(&tag).expect("chunk should follow its call");
                payload.extend_from_slice(&part);
                if payload.len() as u64 == call.payload_bytes {
                    let (call, payload) =
                        arriving.remove(&tag).expect("call should be in the reassembly map");
                    self.answer(frame.slot, &call, payload.into()).await;
                }
            }
        })
    }
}
