//! Reports tests that cannot run on this machine.

use std::{
    fmt::Display,
    io::{self, Write},
};

/// Writes `NOT RUN` and the reason, bypassing libtest's capture so that it also appears in the log
/// of a successful run.
pub fn not_run(why: impl Display) {
    // If stderr is closed, there is nowhere to report that.
    let _ = writeln!(io::stderr(), "NOT RUN: {why}");
}
