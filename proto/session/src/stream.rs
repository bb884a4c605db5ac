//! Streamed replies and tunnels.
//!
//! A stream is a series of ordinary calls, and only its two ends keep state. It therefore survives
//! reconnects, drains and the loss of nodes.
//!
//! 1. The caller adds the metadata entry [`KEY`] to a call, with a [`StreamKind`] as its value. The
//!    node that receives the call appends a random [`StreamId`].
//! 2. The device replies as soon as its handler produces output, with [`Status::More`].
//! 3. The caller repeats the call with a [`Request`] in the same entry. Nodes check it like the
//!    opening call, and deliver it to the device as the action [`ACTION`].
//!
//! The device divides its output into numbered *parts* as reads arrive, and keeps each part in its
//! [`StreamBuffer`] until a later read acknowledges it. Any request can therefore be repeated,
//! through any node. `docs/devices/protocol.md` has the specification.

mod buffer;

use std::{fmt, str::FromStr};

pub use self::buffer::{ReadReply, StreamBuffer, wait_for};
use crate::limits::STREAM_PARTS_AHEAD;

/// The metadata key of all stream control values, in calls and in replies.
pub const KEY: &str = "rollcall-stream";
/// The metadata key in which a node passes the action that it checked a [`Request`] against.
pub const ACTION_KEY: &str = "rollcall-stream-action";
/// The metadata key that marks an operator's [`Request`], which must not keep the stream alive.
pub const INSPECT_KEY: &str = "rollcall-stream-inspect";
/// The action under which a device receives a [`Request`].
pub const ACTION: &str = "rollcall.stream";
/// The content type of a tunnel to a process. Its output ends only once the process has succeeded, so
/// the caller need not send the rest of its input.
pub const PROCESS_OUTPUT: &str = "application/vnd.rollcall.process-output";
/// Checks that a tunnel could be opened, without running a handler or using capacity. A device replies
/// [`Status::Gone`], and may refuse the request if the action is not a tunnel.
pub const PROBE: Request = Request { id: StreamId(0), operation: Operation::Keep };

/// Identifies a stream. Random, and known only to the caller that opened it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct StreamId(pub u128);

/// What a caller asks to open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamKind {
    /// A streamed reply.
    Reply,
    /// A stream in both directions.
    Tunnel,
}

/// The control value of an opening call, as a device receives it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Opening {
    /// What the caller asked for.
    pub kind: StreamKind,
    /// The id that the node generated.
    pub id: StreamId,
}

/// A request about an open stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request {
    /// The stream.
    pub id: StreamId,
    /// What to do.
    pub operation: Operation,
}

/// The operation of a [`Request`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Fetches a part of the output.
    Read(Read),
    /// Delivers the payload as the part of a tunnel's input with this number. An empty part ends
    /// the input.
    Write(u64),
    /// Waits until a read would not have to wait, and keeps the stream from expiring meanwhile. It
    /// returns no output, because it is held for too long to reflect changes of the access rules.
    Watch,
    /// Keeps the stream from expiring while the caller has no other request to make.
    Keep,
    /// Ends the stream, and stops its handler if it is still running.
    Close,
}

/// The parameters of [`Operation::Read`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Read {
    /// The number of the part, counted from 0.
    pub part: u64,
    /// Acknowledges the parts below this number.
    pub received: u64,
    /// The largest size for the part, unless an earlier read has already determined it.
    pub max_bytes: usize,
}

/// The control value of a device's reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// The stream is open, and the payload is the start of its output. A tunnel also reports the
    /// size of the largest part that it accepts.
    More(StreamId, Option<usize>),
    /// The payload is the requested part.
    Data,
    /// The payload is the requested part, and the output is complete.
    Last,
    /// The part has not been produced yet, or has been stored but not written yet.
    Wait,
    /// The operation succeeded.
    Done,
    /// The device does not know the stream.
    Gone,
}

/// A control value is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed;

/// Splits a control value into its first word and its arguments, of which there are at most four.
fn words(text: &str) -> Vec<&str> {
    text.splitn(6, ' ').collect()
}

fn number<T: FromStr>(word: &str) -> Result<T, Malformed> {
    // Limit the length so that numbers are exact in JavaScript.
    let is_plain = word.len() <= 15 && word.bytes().all(|byte| byte.is_ascii_digit());
    word.parse().ok().filter(|_| is_plain).ok_or(Malformed)
}

impl FromStr for StreamId {
    type Err = Malformed;

    fn from_str(word: &str) -> Result<Self, Malformed> {
        let is_plain = word.len() == 32 && word.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        u128::from_str_radix(word, 16).ok().filter(|_| is_plain).map(Self).ok_or(Malformed)
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for StreamKind {
    type Err = Malformed;

    fn from_str(word: &str) -> Result<Self, Malformed> {
        match word {
            "open" => Ok(Self::Reply),
            "tunnel" => Ok(Self::Tunnel),
            _ => Err(Malformed),
        }
    }
}

impl fmt::Display for StreamKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reply => "open",
            Self::Tunnel => "tunnel",
        })
    }
}

impl FromStr for Opening {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        let (kind, id) = text.split_once(' ').ok_or(Malformed)?;
        Ok(Self { kind: kind.parse()?, id: id.parse()? })
    }
}

impl fmt::Display for Opening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.id)
    }
}

impl FromStr for Request {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        let (id, operation) = match words(text)[..] {
            ["read", id, part, received, max_bytes] => {
                let read =
                    Read { part: number(part)?, received: number(received)?, max_bytes: number(max_bytes)? };
                let in_range = (read.received..read.received + STREAM_PARTS_AHEAD).contains(&read.part);
                if !in_range || read.max_bytes == 0 {
                    return Err(Malformed);
                }
                (id, Operation::Read(read))
            }
            ["write", id, part] => (id, Operation::Write(number(part)?)),
            ["watch", id] => (id, Operation::Watch),
            ["keep", id] => (id, Operation::Keep),
            ["close", id] => (id, Operation::Close),
            _ => return Err(Malformed),
        };
        Ok(Self { id: id.parse()?, operation })
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.id;
        match self.operation {
            Operation::Read(Read { part, received, max_bytes }) => {
                write!(f, "read {id} {part} {received} {max_bytes}")
            }
            Operation::Write(part) => write!(f, "write {id} {part}"),
            Operation::Watch => write!(f, "watch {id}"),
            Operation::Keep => write!(f, "keep {id}"),
            Operation::Close => write!(f, "close {id}"),
        }
    }
}

/// Parses the control value of the reply to an opening call. Returns the fields of [`Status::More`],
/// or `None` if the reply is complete. A device that echoes its metadata returns other values.
///
/// # Errors
/// Fails if the value announces more, but does not name a stream.
pub fn opened(text: &str) -> Result<Option<(StreamId, Option<usize>)>, Malformed> {
    match text.parse() {
        Ok(Status::More(id, max_bytes)) => Ok(Some((id, max_bytes))),
        _ if text.starts_with("more") => Err(Malformed),
        _ => Ok(None),
    }
}

impl FromStr for Status {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        Ok(match words(text)[..] {
            ["more", id] => Self::More(id.parse()?, None),
            ["more", id, max_bytes] => Self::More(id.parse()?, Some(number(max_bytes)?)),
            ["data"] => Self::Data,
            ["last"] => Self::Last,
            ["wait"] => Self::Wait,
            ["done"] => Self::Done,
            ["gone"] => Self::Gone,
            _ => return Err(Malformed),
        })
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::More(id, None) => write!(f, "more {id}"),
            Self::More(id, Some(max_bytes)) => write!(f, "more {id} {max_bytes}"),
            Self::Data => f.write_str("data"),
            Self::Last => f.write_str("last"),
            Self::Wait => f.write_str("wait"),
            Self::Done => f.write_str("done"),
            Self::Gone => f.write_str("gone"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn requests_round_trip(id: u128, received in 0..1_u64 << 40, ahead in 0..16_u64, max_bytes in 1..1_usize << 30) {
            let read = Read { part: received + ahead, received, max_bytes };
            for operation in [Operation::Read(read), Operation::Write(received), Operation::Keep, Operation::Close] {
                let request = Request { id: StreamId(id), operation };
                prop_assert_eq!(request.to_string().parse(), Ok(request));
            }
        }

        #[test]
        fn statuses_and_openings_round_trip(id: u128, max_bytes in prop::option::of(0..1_usize << 30)) {
            let id = StreamId(id);
            for status in [Status::More(id, max_bytes), Status::Data, Status::Last, Status::Wait, Status::Done, Status::Gone] {
                prop_assert_eq!(status.to_string().parse(), Ok(status));
            }
            for kind in [StreamKind::Reply, StreamKind::Tunnel] {
                prop_assert_eq!(Opening { kind, id }.to_string().parse(), Ok(Opening { kind, id }));
            }
        }
    }

    #[test]
    fn malformed_announcement_of_more_is_not_a_complete_reply() {
        let id = StreamId(7);
        assert_eq!(opened(&format!("more {id}")), Ok(Some((id, None))));
        assert_eq!(opened(&format!("open {id}")), Ok(None));
        assert_eq!(opened("more"), Err(Malformed));
        assert_eq!(opened("more undefined"), Err(Malformed));
    }

    #[test]
    fn opening_without_id_is_malformed() {
        assert_eq!("open".parse::<Opening>(), Err(Malformed));
        assert_eq!("open 1".parse::<Opening>(), Err(Malformed));
    }
}
