//! A scripted device: a connection without an agent, which sends exactly the frames it is given.

mod profile;
mod transport;

use std::{net::IpAddr, time::Duration};

use anyhow::{Context, bail};
use bytes::Bytes;
use futures::StreamExt;
use rollcall_proto::device::{
    Attach, AttachRequest, AttachResponse, Attached, Call, Hello, Pong, Result as CallResult, Welcome,
    attach_request::Frame as Up, attach_response::Frame as Down,
};
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::Message;
use tonic::{
    Status,
    client::GrpcService,
    codegen::{Body, StdError},
};

pub use self::profile::RawProfile;
use self::transport::Transport;
use crate::websocket::WebSocket;

/// The path of a device's WebSocket.
pub const ATTACH_PATH: &str = "/v1/attach";
/// The WebSocket subprotocol of devices.
pub const SUBPROTOCOL: &str = "rollcall.device.v1";
/// How long a device waits for a frame that a test expects.
const RECV_TIMEOUT: Duration = Duration::from_secs(10);

/// One device connection, over gRPC or WebSocket, which can carry a device on each slot.
///
/// It replies to the node's pings only while a test is receiving from it. Dropping it cuts the
/// connection; [`Self::leave`] closes it gracefully.
#[derive(Debug)]
pub struct RawDevice {
    transport: Transport,
    welcome: Welcome,
}

/// Returns a result that echoes the payload of `call`.
pub fn echo(call: Call) -> CallResult {
    CallResult {
        tag: call.tag,
        token: call.token,
        epoch: call.epoch,
        payload_bytes: call.payload.len() as u64,
        payload: call.payload,
        ..Default::default()
    }
}

fn hello() -> AttachRequest {
    let hello = Hello { protocol_min: 1, protocol_max: 1, agent: "raw".into(), ..Default::default() };
    AttachRequest { slot: 0, frame: Some(Up::Hello(hello)) }
}

impl RawDevice {
    fn new(transport: Transport) -> Self {
        Self { transport, welcome: Welcome::default() }
    }

    /// Connects without sending a frame: over WebSocket if `url` starts with `ws://`, and over gRPC
    /// otherwise.
    pub async fn connect(url: &str) -> anyhow::Result<Self> {
        Transport::connect(None, url, None).await.map(Self::new)
    }

    /// Connects and sends `Hello`, without waiting for `Welcome`.
    pub async fn open(url: &str) -> anyhow::Result<Self> {
        Transport::connect(None, url, Some(hello())).await.map(Self::new)
    }

    /// Connects, sends `Hello` and waits for `Welcome`.
    pub async fn handshake(url: &str) -> anyhow::Result<Self> {
        Self::open(url).await?.recv_welcome().await
    }

    /// Like [`Self::handshake`], over an existing gRPC channel.
    pub async fn handshake_over_grpc<C>(channel: C) -> anyhow::Result<Self>
    where
        C: GrpcService<tonic::body::Body>,
        C::ResponseBody: Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static,
    {
        Self::new(Transport::grpc(channel, Some(hello())).await?).recv_welcome().await
    }

    /// Like [`Self::handshake`], over an open WebSocket.
    pub async fn handshake_over_websocket(socket: WebSocket) -> anyhow::Result<Self> {
        let transport = Transport::websocket(socket);
        transport.send(hello())?;
        Self::new(transport).recv_welcome().await
    }

    async fn recv_welcome(mut self) -> anyhow::Result<Self> {
        match self.recv().await? {
            Some((0, Down::Welcome(welcome))) => self.welcome = welcome,
            other => bail!("expected Welcome, got {other:?}"),
        }
        Ok(self)
    }

    /// Connects, and attaches one device on slot 1.
    pub async fn attached(url: &str, profile: &RawProfile) -> anyhow::Result<(Self, Attached)> {
        Self::attached_from(None, url, profile).await
    }

    /// Like [`Self::attached`], from the local address `source`. A WebSocket ignores `source`.
    pub async fn attached_from(
        source: Option<IpAddr>,
        url: &str,
        profile: &RawProfile,
    ) -> anyhow::Result<(Self, Attached)> {
        let transport = Transport::connect(source, url, Some(hello())).await?;
        let mut device = Self::new(transport).recv_welcome().await?;
        let attached = device.attach(1, profile).await?;
        Ok((device, attached))
    }

    /// The `Welcome` that the handshake received.
    pub fn welcome(&self) -> &Welcome {
        &self.welcome
    }

    /// Attaches a device on `slot`.
    pub async fn attach(&mut self, slot: u32, profile: &RawProfile) -> anyhow::Result<Attached> {
        self.attach_with(slot, profile.frame()).await
    }

    /// Like [`Self::attach`], with a frame that [`RawProfile`] cannot describe.
    pub async fn attach_with(&mut self, slot: u32, attach: Attach) -> anyhow::Result<Attached> {
        self.send(slot, Up::Attach(attach))?;
        match self.recv().await? {
            Some((on, Down::Attached(attached))) if on == slot => Ok(attached),
            other => bail!("expected Attached on slot {slot}, got {other:?}"),
        }
    }

    /// Attaches devices concurrently, on consecutive slots starting at 1. Retries refusals that
    /// have `retry_after`.
    pub async fn attach_all(&mut self, profiles: &[RawProfile]) -> anyhow::Result<()> {
        let mut waiting: Vec<_> = (1..).zip(profiles).collect();
        while !waiting.is_empty() {
            for (slot, profile) in &waiting {
                self.send(*slot, Up::Attach(profile.frame()))?;
            }
            let mut refused_slots = Vec::new();
            let mut backoff = Duration::ZERO;
            for _ in &waiting {
                match self.recv().await? {
                    Some((_, Down::Attached(_))) => {}
                    Some((slot, Down::AttachRefused(refused))) => {
                        let after = refused.retry_after.with_context(|| format!("{:?}", refused.message))?;
                        backoff = backoff.max(after.try_into()?);
                        refused_slots.push(slot);
                    }
                    other => bail!("expected Attached, got {other:?}"),
                }
            }
            waiting.retain(|(slot, _)| refused_slots.contains(slot));
            sleep(backoff).await;
        }
        Ok(())
    }

    /// Tries to attach a device on `slot`, and returns the frame that refuses it.
    pub async fn refused(&mut self, slot: u32, profile: &RawProfile) -> anyhow::Result<Down> {
        self.send(slot, Up::Attach(profile.frame()))?;
        match self.recv().await? {
            Some((_, Down::Attached(attached))) => bail!("expected a refusal, got {attached:?}"),
            Some((_, frame)) => Ok(frame),
            None => bail!("the stream ended without a refusal"),
        }
    }

    /// Ends the stream, and with it all its sessions. Waits until the node has ended it too.
    pub async fn leave(self) {
        // Ignore a timeout: an unresponsive node detects the closed connection later.
        let _ = timeout(RECV_TIMEOUT, self.transport.close()).await;
    }

    /// Queues a frame.
    pub fn send(&self, slot: u32, frame: Up) -> anyhow::Result<()> {
        self.transport.send(AttachRequest { slot, frame: Some(frame) })
    }

    /// Returns the next frame other than a ping, with its slot, or `None` once the node has ended
    /// the stream. Has no timeout, and is cancel safe.
    pub async fn next(&mut self) -> Result<Option<(u32, Down)>, Status> {
        while let Some(AttachResponse { slot, frame }) = self.transport.next().await? {
            match frame.ok_or_else(|| Status::internal("received a frame of an unknown type"))? {
                Down::Ping(ping) => {
                    // Ignore a failure to send the pong, because there may still be frames to read.
                    let _ = self.send(0, Up::Pong(Pong { number: ping.number }));
                }
                frame => return Ok(Some((slot, frame))),
            }
        }
        Ok(None)
    }

    /// Like [`Self::next`], with a timeout of 10 s.
    pub async fn recv(&mut self) -> anyhow::Result<Option<(u32, Down)>> {
        self.recv_within(RECV_TIMEOUT).await
    }

    /// Like [`Self::next`], with a timeout.
    pub async fn recv_within(&mut self, max_wait: Duration) -> anyhow::Result<Option<(u32, Down)>> {
        let received = timeout(max_wait, self.next()).await;
        Ok(received.with_context(|| format!("received no frame within {max_wait:?}"))??)
    }

    /// Reads until the node ends the stream. Returns all frames, and the status if it is an error.
    pub async fn recv_all(&mut self) -> anyhow::Result<(Vec<Down>, Option<Status>)> {
        let mut frames = Vec::new();
        let read = async {
            while let Some((_, frame)) = self.next().await? {
                frames.push(frame);
            }
            Ok(())
        };
        let ended = timeout(RECV_TIMEOUT, read).await.context("the node did not end the stream")?;
        Ok((frames, ended.err()))
    }

    /// Queues a WebSocket message, which need not contain a frame.
    pub fn send_message(&self, message: Message) -> anyhow::Result<()> {
        let Transport::WebSocket { up, .. } = &self.transport else { bail!("not a WebSocket") };
        up.send(message).context("the connection is closed")
    }

    /// Returns the next raw WebSocket message. Does not reply if the message contains a ping frame.
    pub async fn recv_message(&mut self) -> anyhow::Result<Message> {
        let Transport::WebSocket { down, .. } = &mut self.transport else { bail!("not a WebSocket") };
        let message = timeout(RECV_TIMEOUT, down.next()).await.context("received no message")?;
        Ok(message.context("the connection is closed")??)
    }
}
