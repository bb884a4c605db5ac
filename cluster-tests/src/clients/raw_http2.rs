//! A frame-level HTTP/2 client without validation, for testing how a node handles protocol
//! violations.

use std::time::Duration;

use anyhow::Context;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::mpsc,
    time::timeout,
};

/// The client connection preface.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Frame types, numbered as in RFC 9113.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Data = 0,
    Headers = 1,
    /// `RST_STREAM`.
    Reset = 3,
    Settings = 4,
    Ping = 6,
    GoAway = 7,
    Continuation = 9,
}

/// The `ENHANCE_YOUR_CALM` error code, sent in GOAWAY to a client that causes excessive load.
pub const CALM: u32 = 11;

/// Flags the last frame of a header block.
pub const END_HEADERS: u8 = 4;
/// Flags the last frame of a stream.
pub const END_STREAM: u8 = 1;

/// Encodes a frame.
pub fn frame(kind: Kind, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX).to_be_bytes();
    let head = [&length[1..], &[kind as u8, flags], &stream.to_be_bytes()].concat();
    [&head[..], payload].concat()
}

/// Encodes the header block of a gRPC request to `path`, without Huffman coding.
pub fn headers(path: &str) -> Vec<u8> {
    // `:method: POST` and `:scheme: http` come from the static table; the other values are
    // literals.
    let mut block = vec![0x83, 0x86];
    text(&mut block, &[0x04], path);
    text(&mut block, &[0x0f, 0x10], "application/grpc");
    text(&mut block, &[0x00, 2, b't', b'e'], "trailers");
    block
}

/// Appends a literal header to `block`.
pub fn header(block: &mut Vec<u8>, name: &str, value: &str) {
    let mut begin = vec![0x00];
    text(&mut begin, &[], name);
    text(block, &begin, value);
}

/// Appends `begin` and an HPACK string. The length takes one byte up to 126, and three bytes up to
/// about 16 KiB.
fn text(block: &mut Vec<u8>, begin: &[u8], value: &str) {
    block.extend_from_slice(begin);
    match value.len() {
        short @ 0..=126 => block.push(short as u8),
        long => {
            let rest = long - 127;
            block.extend([127, (rest % 128) as u8 | 0x80, (rest / 128) as u8]);
        }
    }
    block.extend_from_slice(value.as_bytes());
}

/// Flags a ping acknowledgement.
const ACK: u8 = 1;

/// A received frame.
struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

impl Frame {
    async fn read(from: &mut (impl AsyncReadExt + Unpin)) -> std::io::Result<Self> {
        let mut head = [0; 9];
        from.read_exact(&mut head).await?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut payload = vec![0; length as usize];
        from.read_exact(&mut payload).await?;
        let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
        Ok(Self { kind: head[3], flags: head[4], stream, payload })
    }
}

/// An HTTP/2 connection to a node on loopback.
#[derive(Debug)]
pub struct RawHttp2 {
    stream: TcpStream,
}

impl RawHttp2 {
    /// Connects and sends the preface and settings.
    pub async fn handshake(port: u16) -> anyhow::Result<Self> {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.write_all(&[PREFACE, &frame(Kind::Settings, 0, 0, &[])].concat()).await?;
        Ok(Self { stream })
    }

    /// Writes `bytes` repeatedly without reading, and stops early if a write fails or blocks for a
    /// second. Returns whether all writes succeeded.
    pub async fn flood(&mut self, bytes: &[u8], times: usize) -> bool {
        for _ in 0..times {
            let sent = timeout(Duration::from_secs(1), self.stream.write_all(bytes)).await;
            if !matches!(sent, Ok(Ok(()))) {
                return false;
            }
        }
        true
    }

    /// Sends one data byte on `stream` per `every` and acknowledges pings, until the node closes
    /// the stream or the connection.
    pub async fn dribble(&mut self, stream: u32, every: Duration, max_wait: Duration) -> anyhow::Result<()> {
        let (mut reader, mut writer) = self.stream.split();
        let (pong, mut pings) = mpsc::channel(16);
        let read = async {
            while let Ok(frame) = Frame::read(&mut reader).await {
                let is_over = frame.kind == Kind::Headers as u8 && frame.flags & END_STREAM != 0;
                if frame.stream == stream && (is_over || frame.kind == Kind::Reset as u8) {
                    return;
                }
                if frame.kind == Kind::Ping as u8 && frame.flags & ACK == 0 {
                    pong.try_send(frame.payload).ok();
                }
            }
        };
        let write = async {
            let mut clock = tokio::time::interval(every);
            loop {
                let next = tokio::select! {
                    _ = clock.tick() => frame(Kind::Data, 0, stream, &[0]),
                    Some(ping) = pings.recv() => frame(Kind::Ping, ACK, 0, &ping),
                };
                // After a write error, wait forever: the reader reports when the node has closed
                // the stream or connection.
                if writer.write_all(&next).await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        let both = async {
            tokio::select! {
                () = read => {}
                () = write => {}
            }
        };
        timeout(max_wait, both).await.context("timed out while the node waited for the remaining data")
    }

    /// Sends a ping and waits for the acknowledgement, which shows that the node has read all
    /// earlier frames and kept the connection open.
    pub async fn ping(&mut self, max_wait: Duration) -> anyhow::Result<()> {
        self.stream.write_all(&frame(Kind::Ping, 0, 0, &[0; 8])).await?;
        let answered = async {
            loop {
                let frame = Frame::read(&mut self.stream).await.context("the node closed the connection")?;
                if frame.kind == Kind::Ping as u8 && frame.flags & ACK != 0 {
                    return Ok(());
                }
            }
        };
        timeout(max_wait, answered).await.context("timed out waiting for the PING acknowledgement")?
    }

    /// Reads until the node sends GOAWAY, and returns the error code.
    pub async fn dismissed(mut self, max_wait: Duration) -> anyhow::Result<u32> {
        let read = async {
            loop {
                let frame =
                    Frame::read(&mut self.stream).await.context("connection closed without GOAWAY")?;
                // The error code follows the last stream id.
                if frame.kind == Kind::GoAway as u8
                    && let Some(reason) = frame.payload.get(4..8)
                {
                    return Ok(u32::from_be_bytes(reason.try_into()?));
                }
            }
        };
        timeout(max_wait, read).await.context("timed out waiting for GOAWAY")?
    }

    /// Reads until the node closes the connection, and returns the received bytes.
    pub async fn ended(mut self, max_wait: Duration) -> anyhow::Result<Vec<u8>> {
        let mut received = Vec::new();
        // A reset also counts as closed.
        let ended = timeout(max_wait, self.stream.read_to_end(&mut received)).await;
        ended.context("timed out waiting for the node to close the connection")?.ok();
        Ok(received)
    }

    /// Reads until a frame of one of `kinds` arrives on `stream`, or the node closes the
    /// connection.
    pub async fn answered(&mut self, kinds: &[Kind], stream: u32, max_wait: Duration) -> anyhow::Result<()> {
        let read = async {
            while let Ok(frame) = Frame::read(&mut self.stream).await {
                if kinds.iter().any(|kind| *kind as u8 == frame.kind) && frame.stream == stream {
                    return;
                }
            }
        };
        timeout(max_wait, read).await.context("timed out waiting for a response frame")
    }
}
