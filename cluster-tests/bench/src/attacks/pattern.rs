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
/// Why a stream is reset: its client has cancelled it.
const CANCEL: [u8; 4] = 8_u32.to_be_bytes();
/// Connections of a quick attacker.
const QUICK_CONNECTIONS: usize = 4;
/// How often the quick ones say something: little at a time, for which a node does not end a connection.
const QUICK: Duration = Duration::from_millis(10);
/// How often the slow ones do.
const SLOW: Duration = Duration::from_secs(1);

/// What an attacker sends on each of its connections, and how often.
pub(super) struct AttackPattern {
    /// Connections at once.
    pub(super) connections: usize,
    /// What each begins with.
    pub(super) begin: Vec<u8>,
    /// How often it goes on.
    pub(super) every: Duration,
    /// How: by how often it has gone on before.
    pub(super) more: Box<dyn Fn(u32) -> Vec<u8> + Send + Sync>,
    /// As how much of the attack that counts.
    pub(super) counts: u32,
    /// The attack is to be refused: no connection opens, and each attempt counts.
    pub(super) is_refused: bool,
}

impl AttackPattern {
    /// Of this attack. `token`: one that the node does not accept.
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
                // Once into the table of compression, then a byte for each further time.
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
                // It says never that it has room for more than the first 64 KiB.
                let asked = move |stream| {
                    [opened(stream), frame(FrameKind::Data, END_STREAM, stream, &message)].concat()
                };
                Self { every: 20 * QUICK, ..Self::of_streams(1, asked) }
            }
            Kind::BadTokens => {
                let mut block = request;
                header(&mut block, "authorization", &format!("Bearer {token}"));
                let flags = END_HEADERS | END_STREAM;
                Self::of_streams(1, move |stream| frame(FrameKind::Headers, flags, stream, &block))
            }
            // The node ends each connection once it has seen the certificate, and the next one begins.
            Kind::Strangers => Self {
                connections: QUICK_CONNECTIONS,
                every: QUICK,
                counts: 0,
                is_refused: true,
                ..Self::slow(Vec::new(), Vec::new())
            },
            Kind::DeviceFrames => {
                let said = |frame| grpc_message(&AttachRequest { slot: 1, frame: Some(frame) });
                let hello =
                    said(Frame::Hello(Hello { protocol_min: 1, protocol_max: 1, ..Default::default() }));
                let opened = frame(FrameKind::Headers, END_HEADERS, 1, &headers(ATTACH));
                // Without an id it is refused, each time, and has room for the first 64 KiB of that alone.
                let attach = said(Frame::Attach(Attach::default()));
                let begin = [opened, frame(FrameKind::Data, 0, 1, &hello)].concat();
                Self::of_frames(25, begin, frame(FrameKind::Data, 0, 1, &attach))
            }
            // They never get so far as to say something.
            Kind::HalfOpen => Self::slow(Vec::new(), Vec::new()),
        }
    }

    /// So many new streams each time.
    fn of_streams(count: u32, stream: impl Fn(u32) -> Vec<u8> + Send + Sync + 'static) -> Self {
        let more = move |time: u32| {
            let numbers = time * count..(time + 1) * count;
            numbers.flat_map(|number| stream(2 * number + 1)).collect()
        };
        Self::quick(count, Vec::new(), more)
    }

    /// So many times the same frame each time.
    fn of_frames(count: u32, begin: Vec<u8>, frame: Vec<u8>) -> Self {
        let frames = frame.repeat(count as usize);
        Self::quick(count, begin, move |_time| frames.clone())
    }

    fn quick(counts: u32, begin: Vec<u8>, more: impl Fn(u32) -> Vec<u8> + Send + Sync + 'static) -> Self {
        let more = Box::new(more);
        Self { connections: QUICK_CONNECTIONS, begin, every: QUICK, more, counts, is_refused: false }
    }

    /// On many connections, little and seldom.
    fn slow(begin: Vec<u8>, more: Vec<u8>) -> Self {
        let more = Box::new(move |_time| more.clone());
        Self { connections: SLOW_CONNECTIONS, begin, every: SLOW, more, counts: 1, is_refused: false }
    }
}
