//! The traffic pattern of each attack.

use std::time::Duration;

use rollcall_cluster_tests::clients::raw_http2::{
    END_HEADERS, END_STREAM, Kind as FrameKind, frame, header, headers,
};
use rollcall_proto::{
    device::{Attach, AttachRequest, Hello, attach_request::Frame},
    grpc_messages::prefix,
};
use rollcall_testkit::grpc_message;

use super::kinds::Kind;
use crate::{
    limits::SLOW_CONNECTIONS,
    router::{devices, unary},
};

const INVOKE: &str = "/rollcall.v1.InvokeService/Invoke";
const ATTACH: &str = "/rollcall.device.v1.DeviceService/Attach";
/// The HTTP/2 error code CANCEL, as the payload of an `RST_STREAM` frame.
const CANCEL: [u8; 4] = 8_u32.to_be_bytes();
/// Number of connections used by a fast attack.
const QUICK_CONNECTIONS: usize = 4;
/// Send interval of fast attacks. Each burst is small enough that the node keeps the connection
/// open.
const QUICK: Duration = Duration::from_millis(10);
/// Send interval of slow attacks.
const SLOW: Duration = Duration::from_secs(1);

/// What an attacker sends on each of its connections, and how often.
pub(super) struct AttackPattern {
    /// Number of concurrent connections.
    pub(super) connections: usize,
    /// Bytes sent once at the start of each connection.
    pub(super) begin: Vec<u8>,
    /// Interval between bursts.
    pub(super) every: Duration,
    /// Returns the bytes of a burst, given its zero-based index.
    pub(super) more: Box<dyn Fn(u32) -> Vec<u8> + Send + Sync>,
    /// The amount that each burst adds to the reported attack volume.
    pub(super) counts: u32,
    /// Whether the node is expected to refuse the connections, in which case each attempt is
    /// counted.
    pub(super) is_refused: bool,
}

impl AttackPattern {
    /// Returns the pattern for `kind`. `token` must be one that the node rejects.
    pub(super) fn of(kind: Kind, token: &str) -> Self {
        let request = headers(INVOKE);
        let opened = move |stream: u32| frame(FrameKind::Headers, END_HEADERS, stream, &request);
        let request = headers(INVOKE);
        match kind {
            Kind::Resets => Self::of_streams(5, move |stream| {
                [opened(stream), frame(FrameKind::Reset, 0, stream, &CANCEL)].concat()
            }),
            Kind::Pings => Self::of_frames(50, Vec::new(), frame(FrameKind::Ping, 0, 0, &[7; 8])),
            Kind::Settings => Self::of_frames(50, Vec::new(), frame(FrameKind::Settings, 0, 0, &[])),
            Kind::EmptyFrames => Self::of_frames(25, opened(1), frame(FrameKind::Data, 0, 1, &[])),
            Kind::Continuations => {
                let mut more = Vec::new();
                (0..3).for_each(|number| header(&mut more, &format!("x-{number}"), "y"));
                let begin = frame(FrameKind::Headers, 0, 1, &request);
                Self::of_frames(10, begin, frame(FrameKind::Continuation, 0, 1, &more))
            }
            Kind::HeaderBombs => {
                let mut block = request;
                // Add one header to the HPACK dynamic table, then repeat it with one-byte
                // references.
                block.extend([0x40, 1, b'x', 100]);
                block.extend([b'y'; 100]);
                block.extend([0xbe; 8_000]);
                let flags = END_HEADERS | END_STREAM;
                let bomb = move |stream| frame(FrameKind::Headers, flags, stream, &block);
                Self { every: 2 * QUICK, ..Self::of_streams(1, bomb) }
            }
            Kind::SlowHeaders => {
                let whole = frame(FrameKind::Headers, END_HEADERS, 1, &[0; 4_000]);
                Self::slow(whole[..20].to_vec(), vec![0])
            }
            Kind::SlowBodies => {
                let head = frame(FrameKind::Data, 0, 1, &prefix(64 * 1024));
                Self::slow([opened(1), head].concat(), frame(FrameKind::Data, 0, 1, &[0]))
            }
            Kind::Oversized => Self::of_streams(1, move |stream| {
                [opened(stream), frame(FrameKind::Data, 0, stream, &prefix(u32::MAX as usize))].concat()
            }),
            Kind::SlowReaders => {
                let message = grpc_message(&unary::large(&devices::group(1)));
                // The client never extends the initial flow-control window of 64 KiB.
                let request_stream = move |stream| {
                    [opened(stream), frame(FrameKind::Data, END_STREAM, stream, &message)].concat()
                };
                Self { every: 20 * QUICK, ..Self::of_streams(1, request_stream) }
            }
            Kind::BadTokens => {
                let mut block = request;
                header(&mut block, "authorization", &format!("Bearer {token}"));
                let flags = END_HEADERS | END_STREAM;
                Self::of_streams(1, move |stream| frame(FrameKind::Headers, flags, stream, &block))
            }
            // The node closes each connection after checking the certificate, and the attacker
            // reconnects.
            Kind::Strangers => Self {
                connections: QUICK_CONNECTIONS,
                every: QUICK,
                counts: 0,
                is_refused: true,
                ..Self::slow(Vec::new(), Vec::new())
            },
            Kind::DeviceFrames => {
                let encode_frame = |frame| grpc_message(&AttachRequest { slot: 1, frame: Some(frame) });
                let hello = encode_frame(Frame::Hello(Hello {
                    protocol_min: 1,
                    protocol_max: 1,
                    ..Default::default()
                }));
                let opened = frame(FrameKind::Headers, END_HEADERS, 1, &headers(ATTACH));
                // An attach without a device ID is always refused. The client's flow-control window
                // admits only the first 64 KiB of refusals.
                let attach = encode_frame(Frame::Attach(Attach::default()));
                let begin = [opened, frame(FrameKind::Data, 0, 1, &hello)].concat();
                Self::of_frames(25, begin, frame(FrameKind::Data, 0, 1, &attach))
            }
            // These connections never get far enough to send a frame.
            Kind::HalfOpen => Self::slow(Vec::new(), Vec::new()),
        }
    }

    /// Returns a fast pattern that opens `count` new streams per burst.
    fn of_streams(count: u32, stream: impl Fn(u32) -> Vec<u8> + Send + Sync + 'static) -> Self {
        let more = move |time: u32| {
            let numbers = time * count..(time + 1) * count;
            numbers.flat_map(|number| stream(2 * number + 1)).collect()
        };
        Self::quick(count, Vec::new(), more)
    }

    /// Returns a fast pattern that sends `frame` `count` times per burst.
    fn of_frames(count: u32, begin: Vec<u8>, frame: Vec<u8>) -> Self {
        let frames = frame.repeat(count as usize);
        Self::quick(count, begin, move |_time| frames.clone())
    }

    fn quick(counts: u32, begin: Vec<u8>, more: impl Fn(u32) -> Vec<u8> + Send + Sync + 'static) -> Self {
        let more = Box::new(more);
        Self { connections: QUICK_CONNECTIONS, begin, every: QUICK, more, counts, is_refused: false }
    }

    /// Returns a pattern that sends a few bytes infrequently on many connections.
    fn slow(begin: Vec<u8>, more: Vec<u8>) -> Self {
        let more = Box::new(move |_time| more.clone());
        Self { connections: SLOW_CONNECTIONS, begin, every: SLOW, more, counts: 1, is_refused: false }
    }
}
