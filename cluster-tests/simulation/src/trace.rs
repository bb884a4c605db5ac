//! The trace: a line for each event of a run. It is always hashed, and kept as text on request.

use std::{
    fmt::{self, Write},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;

/// FNV-1a, 64 bits.
struct Hash(u64);

impl Write for Hash {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0 =
            text.bytes().fold(self.0, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
        Ok(())
    }
}

struct Lines {
    hash: Hash,
    count: u64,
    /// The text of the lines, if requested.
    kept: Option<Vec<String>>,
    /// While [`Trace::in_order`] runs, collects the lines that it will sort.
    unordered: Option<Vec<String>>,
}

/// The trace of a run. Clones share one trace.
#[derive(Clone)]
pub(crate) struct Trace(Arc<Mutex<Lines>>);

impl Trace {
    pub(crate) fn new(keeps: Option<Vec<String>>) -> Self {
        let hash = Hash(0xcbf2_9ce4_8422_2325);
        Self(Arc::new(Mutex::new(Lines { hash, count: 0, kept: keeps, unordered: None })))
    }

    pub(crate) fn record(&self, at: Duration, what: fmt::Arguments<'_>) {
        let mut lines = self.0.lock();
        if let Some(unordered) = &mut lines.unordered {
            return unordered.push(what.to_string());
        }
        lines.count += 1;
        // Writing to a hash does not fail.
        let _ = writeln!(lines.hash, "{} {what}", at.as_micros());
        if let Some(kept) = &mut lines.kept {
            kept.push(format!("{:>10.3} {what}", at.as_secs_f64()));
        }
    }

    /// Runs `act` and sorts the lines that it records. Use this for events whose order is not
    /// determined by the seed.
    pub(crate) fn in_order<T>(&self, at: Duration, act: impl FnOnce() -> T) -> T {
        self.0.lock().unordered = Some(Vec::new());
        let done = act();
        let mut lines = self.0.lock().unordered.take().unwrap_or_default();
        lines.sort_unstable();
        lines.iter().for_each(|line| self.record(at, format_args!("{line}")));
        done
    }

    /// Returns the hash and the number of lines.
    pub(crate) fn hash(&self) -> (u64, u64) {
        let lines = self.0.lock();
        (lines.hash.0, lines.count)
    }

    pub(crate) fn take(&self) -> Vec<String> {
        self.0.lock().kept.take().unwrap_or_default()
    }
}
