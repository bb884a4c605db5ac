//! Presents the binary messages of a WebSocket as one byte stream, which is how MQTT uses them.
//!
//! A `WebSocketStream` would collect each message before returning it, and keep its largest buffers. Here,
//! payloads pass through as they arrive, so the decoder's limits apply and an idle connection holds no
//! buffer.

use std::{
    io::{self, Cursor},
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_tungstenite::tungstenite::protocol::frame::{
    FrameHeader,
    coding::{CloseCode, Control, Data, OpCode},
};

use crate::limits::MQTT_BATCH_BYTES;

/// The largest header of a frame that this module writes.
pub(super) const HEADER_BYTES: usize = 4;
/// The largest payload of a control frame (RFC 6455, section 5.5).
const CONTROL_BYTES: u64 = 125;

/// Removes the framing from a client's bytes. It performs no I/O.
#[derive(Default)]
struct Deframer {
    /// The frame whose payload is arriving.
    frame: Option<Frame>,
    /// The start of a header, or of the payload of a control frame.
    partial: Vec<u8>,
    /// The payload of the latest ping that has no pong yet.
    ping: Option<Vec<u8>>,
    is_closed: bool,
}

struct Frame {
    opcode: OpCode,
    /// Rotated so that its first byte applies to the next byte of the payload.
    mask: [u8; 4],
    missing: u64,
}

impl Deframer {
    /// Moves the payloads of the data frames in `bytes` to its start, and returns their total length.
    fn strip(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let mut read = 0;
        let mut kept = 0;
        while read < bytes.len() && !self.is_closed {
            if let Some(frame) = &mut self.frame {
                let length = frame.missing.min((bytes.len() - read) as u64) as usize;
                let payload = &mut bytes[read..read + length];
                payload.iter_mut().enumerate().for_each(|(at, byte)| *byte ^= frame.mask[at % 4]);
                frame.mask.rotate_left(length % 4);
                frame.missing -= length as u64;
                if matches!(frame.opcode, OpCode::Control(_)) {
                    self.partial.extend_from_slice(payload);
                } else {
                    bytes.copy_within(read..read + length, kept);
                    kept += length;
                }
                read += length;
            } else {
                self.partial.push(bytes[read]);
                read += 1;
                self.frame = self.take_header()?;
            }
            if let Some(frame) = self.frame.take_if(|frame| frame.missing == 0) {
                let payload = mem::take(&mut self.partial);
                match frame.opcode {
                    OpCode::Control(Control::Ping) => self.ping = Some(payload),
                    OpCode::Control(Control::Close) => self.is_closed = true,
                    _ => {}
                }
            }
        }
        Ok(kept)
    }

    /// Returns `None` if the header is incomplete.
    fn take_header(&mut self) -> io::Result<Option<Frame>> {
        let parsed = FrameHeader::parse(&mut Cursor::new(&self.partial));
        let Some((header, missing)) = parsed.map_err(|error| invalid(&error.to_string()))? else {
            return Ok(None);
        };
        self.partial.clear();
        let mask = header.mask.ok_or_else(|| invalid("it is not masked"))?;
        match header.opcode {
            _ if header.rsv1 || header.rsv2 || header.rsv3 => Err(invalid("it uses an extension")),
            OpCode::Data(Data::Text) => Err(invalid("MQTT requires binary messages")),
            OpCode::Control(_) if missing > CONTROL_BYTES || !header.is_final => {
                Err(invalid("a control frame is too long or fragmented"))
            }
            opcode => Ok(Some(Frame { opcode, mask, missing })),
        }
    }
}

fn invalid(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("invalid WebSocket frame: {problem}"))
}

/// The server's side of an open WebSocket. Each write becomes one binary message.
pub(super) struct WebStream<S> {
    inner: S,
    deframer: Deframer,
    /// The rest of the frame that is being written.
    unsent: Vec<u8>,
    needs_flush: bool,
    has_sent_close: bool,
}

impl<S: AsyncWrite + Unpin> WebStream<S> {
    pub(super) fn new(inner: S) -> Self {
        Self {
            inner,
            deframer: Deframer::default(),
            unsent: Vec::new(),
            needs_flush: false,
            has_sent_close: false,
        }
    }

    pub(super) fn get_ref(&self) -> &S {
        &self.inner
    }

    fn queue(&mut self, opcode: OpCode, payload: &[u8]) -> io::Result<()> {
        self.unsent.reserve(HEADER_BYTES + payload.len());
        let header = FrameHeader { opcode, ..FrameHeader::default() };
        header.format(payload.len() as u64, &mut self.unsent).map_err(io::Error::other)?;
        self.unsent.extend_from_slice(payload);
        self.needs_flush = true;
        Ok(())
    }

    fn queue_close(&mut self) -> io::Result<()> {
        if mem::replace(&mut self.has_sent_close, true) {
            return Ok(());
        }
        self.queue(OpCode::Control(Control::Close), &u16::from(CloseCode::Normal).to_be_bytes())
    }

    /// Writes and flushes the queued frame, and a pong if one is due.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            while !self.unsent.is_empty() {
                match ready!(Pin::new(&mut self.inner).poll_write(cx, &self.unsent))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    written => self.unsent = self.unsent[written..].to_vec(),
                }
            }
            let Some(ping) = self.deframer.ping.take().filter(|_| !self.has_sent_close) else { break };
            self.queue(OpCode::Control(Control::Pong), &ping)?;
        }
        if self.needs_flush {
            ready!(Pin::new(&mut self.inner).poll_flush(cx))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for WebStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = out.filled().len();
        while out.filled().len() == start {
            if self.deframer.is_closed {
                self.queue_close()?;
            }
            // Reading continues if a pong cannot be sent, because the client's last packets may follow.
            if let Poll::Ready(Err(error)) = self.poll_send(cx)
                && error.kind() == io::ErrorKind::TimedOut
            {
                return Poll::Ready(Err(error));
            }
            if self.deframer.is_closed {
                break;
            }
            ready!(Pin::new(&mut self.inner).poll_read(cx, out))?;
            if out.filled().len() == start {
                break;
            }
            let kept = self.deframer.strip(&mut out.filled_mut()[start..]);
            out.set_filled(start + kept.as_ref().map_or(0, |kept| *kept));
            kept?;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WebStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_send(cx))?;
        let length = bytes.len().min(MQTT_BATCH_BYTES - HEADER_BYTES);
        Poll::Ready(self.queue(OpCode::Data(Data::Binary), &bytes[..length]).map(|()| length))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_send(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.queue_close()?;
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::{SinkExt, StreamExt};
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio_tungstenite::{
        WebSocketStream,
        tungstenite::{Message, protocol::Role},
    };

    use super::*;

    #[tokio::test]
    async fn stream_works_with_a_stock_client_however_the_bytes_are_split() {
        for pipe_bytes in [1, 7, 100_000] {
            let (near, far) = duplex(pipe_bytes);
            let payload: Vec<u8> = (0..70_000_u32).map(|at| (at % 251) as u8).collect();
            let client = async {
                let mut client = WebSocketStream::from_raw_socket(far, Role::Client, None).await;
                let part = |bytes: &[u8]| Message::binary(bytes.to_vec());
                for message in
                    [part(&payload[..3]), Message::Ping("hi".into()), part(&[]), part(&payload[3..])]
                {
                    client.send(message).await.unwrap();
                }
                assert_eq!(client.next().await.unwrap().unwrap(), Message::Pong("hi".into()));
                let mut echoed = Vec::new();
                while let Message::Binary(bytes) = client.next().await.unwrap().unwrap() {
                    echoed.extend(bytes);
                }
                assert!(echoed == payload);
            };
            let server = async {
                let mut stream = WebStream::new(near);
                let mut received = vec![0; payload.len()];
                stream.read_exact(&mut received).await.unwrap();
                stream.write_all(&received).await.unwrap();
                stream.shutdown().await.unwrap();
                assert_eq!(stream.unsent.capacity() + stream.deframer.partial.capacity(), 0);
            };
            tokio::join!(client, server);
        }
    }

    #[test]
    fn invalid_frames_are_refused_from_their_header() {
        for (header, problem) in [
            (&[0x82, 1][..], "not masked"),
            (&[0x81, 0x81, 0, 0, 0, 0], "binary"),
            (&[0xc2, 0x81, 0, 0, 0, 0], "extension"),
            (&[0x89, 0xfe, 1, 0, 0, 0, 0, 0], "too long"),
            (&[0x83, 0x81, 0, 0, 0, 0], "opcode"),
        ] {
            let error = Deframer::default().strip(&mut header.to_vec()).unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
    }

    proptest! {
        #[test]
        fn any_input_needs_bounded_memory(
            first_byte in prop::sample::select(vec![0x02_u8, 0x80, 0x82, 0x88, 0x89, 0x8a]),
            rest in prop::collection::vec(any::<u8>(), 0..400),
        ) {
            let mut deframer = Deframer::default();
            let _ = deframer.strip(&mut [&[first_byte], &rest[..]].concat());
            prop_assert!(deframer.partial.len() as u64 <= CONTROL_BYTES);
        }
    }
}
