//! Interprets fuzz input as a sequence of decisions. Every input is valid, because reading past the
//! end yields zeros.

use std::time::Duration;

use bytes::Bytes;

/// Boundary values that tend to overflow sums, sizes and counts.
const BOUNDARY_VALUES: [u64; 8] = [
    u64::MAX,
    u64::MAX - 1,
    i64::MAX as u64,
    1 << 63,
    u32::MAX as u64,
    1 << 32,
    16 * 1024 * 1024 + 1,
    65_537,
];
/// Payload lengths around the chunk size and above the router's payload limit.
const LENGTHS: [usize; 6] = [0, 1, 100, 65_536, 65_537, 300_000];
static ZEROS: [u8; 300_000] = [0; 300_000];

/// The unconsumed fuzz input.
pub(crate) struct Script<'a>(&'a [u8]);

impl<'a> Script<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Returns `true` if the input is exhausted.
    pub(crate) fn is_over(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn byte(&mut self) -> u8 {
        self.0.split_off_first().copied().unwrap_or_default()
    }

    pub(crate) fn flag(&mut self) -> bool {
        self.byte() % 2 == 1
    }

    /// Returns `true` for 1 in 32 byte values. Invalid frames must be rare, or the router would
    /// close the connection early in every run.
    pub(crate) fn rarely(&mut self) -> bool {
        self.byte() >= 248
    }

    /// Returns a number in `0..count`.
    pub(crate) fn one_of(&mut self, count: usize) -> usize {
        usize::from(self.byte()) % count.max(1)
    }

    /// Returns a step in `0..32`, and a flag from the same byte.
    pub(crate) fn step(&mut self) -> (u8, bool) {
        let byte = self.byte();
        (byte % 32, byte >= 128)
    }

    /// Returns a small number or, occasionally, a boundary value.
    pub(crate) fn number(&mut self) -> u64 {
        match self.byte() {
            byte @ 0..=239 => u64::from(byte % 20),
            byte => BOUNDARY_VALUES[usize::from(byte) % BOUNDARY_VALUES.len()],
        }
    }

    /// Returns a number in `1..=count` or, rarely, an arbitrary one.
    pub(crate) fn usual(&mut self, count: usize) -> u64 {
        if self.rarely() { self.number() } else { self.one_of(count) as u64 + 1 }
    }

    /// Returns one of two names, so that collisions are common, or rarely an invalid name.
    pub(crate) fn name(&mut self) -> String {
        match self.byte() {
            0..=119 => "a".to_owned(),
            120..=247 => "b".to_owned(),
            248..=251 => String::new(),
            _ => "n".repeat(129),
        }
    }

    /// Returns a payload of zeros.
    pub(crate) fn payload(&mut self) -> Bytes {
        Bytes::from_static(&ZEROS[..LENGTHS[self.one_of(LENGTHS.len())]])
    }

    /// Returns the length to declare for `payload`, which may be wrong.
    pub(crate) fn declared_length(&mut self, payload: &Bytes) -> u64 {
        let length = payload.len() as u64;
        match self.byte() {
            0..=149 => length,
            150..=239 => length.saturating_add(self.payload().len() as u64),
            _ => self.number(),
        }
    }

    /// Returns a protobuf duration, which may be invalid.
    pub(crate) fn declared_duration(&mut self) -> Option<prost_types::Duration> {
        let (seconds, nanos) = (self.number() as i64, self.number() as i32);
        Some(prost_types::Duration { seconds, nanos })
    }

    /// Returns a delay between one millisecond and four seconds.
    pub(crate) fn pause(&mut self) -> Duration {
        Duration::from_millis(1 << self.one_of(13))
    }

    /// Returns a length-prefixed slice of the raw input.
    pub(crate) fn raw(&mut self) -> &'a [u8] {
        let length = usize::from(self.byte()).min(self.0.len());
        let (raw, rest) = self.0.split_at(length);
        self.0 = rest;
        raw
    }
}
