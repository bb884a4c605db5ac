//! Reports tests that cannot run on this machine.

use std::{
    fmt::Display,
    io::{self, Write},
};

/// Writes `NOT RUN` and the reason, bypassing libtest's capture so that it also appears in the log
/// of a successful run.
pub fn not_run(why: impl Display) {
    // libtest names each test's thread after the test.
    let thread = std::thread::current();
    let line = format!("NOT RUN: {why} ({})\n", thread.name().unwrap_or("unknown test"));
    // If stderr is closed, there is nowhere to report that.
    let _ = io::stderr().write_all(line.as_bytes());
}
