//! The kinds of attack and the names of their figures in the report.

use clap::ValueEnum;

/// A kind of attack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// Streams that are reset as soon as they are opened.
    Resets,
    /// A flood of HTTP/2 PING frames.
    Pings,
    /// A flood of HTTP/2 SETTINGS frames.
    Settings,
    /// A flood of empty DATA frames.
    EmptyFrames,
    /// An endless sequence of CONTINUATION frames.
    Continuations,
    /// Small header blocks that decompress to a large size.
    HeaderBombs,
    /// Headers sent one byte at a time.
    SlowHeaders,
    /// Request bodies sent one byte at a time.
    SlowBodies,
    /// Connections that never complete the TLS handshake.
    HalfOpen,
    /// Messages whose length prefix declares 4 GiB.
    Oversized,
    /// Requests for large replies that the client never reads.
    SlowReaders,
    /// Tokens with an invalid signature.
    BadTokens,
    /// TLS handshakes on the peer port without a node certificate.
    Strangers,
    /// Frames from a device that never reads the responses.
    DeviceFrames,
}

/// The names of the figures reported for one attack.
#[derive(Debug)]
pub(super) struct Attack {
    pub(super) kind: Kind,
    /// Latency of legitimate calls before the attack.
    pub(super) before: &'static str,
    /// Latency of legitimate calls during the attack.
    pub(super) during: &'static str,
    /// Volume of the attack.
    pub(super) sent: &'static str,
    /// Unit of `sent`.
    pub(super) unit: &'static str,
}

macro_rules! attack {
    ($kind:ident, $name:literal, $unit:literal) => {
        Attack {
            kind: Kind::$kind,
            before: concat!("calls before ", $name, ", p99"),
            during: concat!("calls during ", $name, ", p99"),
            sent: concat!("  ", $name),
            unit: $unit,
        }
    };
}

/// All attacks, in the order in which they are measured.
pub(super) const ATTACKS: [Attack; 14] = [
    attack!(Resets, "rapid resets", "streams/s"),
    attack!(Pings, "pings", "frames/s"),
    attack!(Settings, "settings", "frames/s"),
    attack!(EmptyFrames, "empty frames", "frames/s"),
    attack!(Continuations, "endless headers", "frames/s"),
    attack!(HeaderBombs, "header bombs", "requests/s"),
    attack!(SlowHeaders, "slow headers", "bytes/s, one a connection"),
    attack!(SlowBodies, "slow bodies", "bytes/s, one a connection"),
    attack!(HalfOpen, "half-open handshakes", "connections"),
    attack!(Oversized, "oversized messages", "requests/s"),
    attack!(SlowReaders, "answers of 500 KB unread", "requests/s"),
    attack!(BadTokens, "bad tokens", "requests/s"),
    attack!(Strangers, "strangers at the peer port", "handshakes/s"),
    attack!(DeviceFrames, "frames of a deaf device", "frames/s"),
];
