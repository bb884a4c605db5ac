//! Support for tests that kill, trace or limit a process. The child is this test binary, running a
//! single test.

use std::{
    env,
    io::{self, Write},
    path::PathBuf,
};

/// The environment variable that passes the working directory to the child.
pub(crate) const DIRECTORY: &str = "ROLLCALL_TEST_FOLDER";

/// Returns the directory to use if this is the child process.
pub(crate) fn directory() -> Option<PathBuf> {
    env::var_os(DIRECTORY).map(PathBuf::from)
}

/// Returns the arguments that make the child run only `test`.
pub(crate) fn arguments(test: &str) -> [&str; 3] {
    ["--exact", test, "--nocapture"]
}

/// Prints a line for the parent. Uses a single system call, so that a kill never leaves a partial
/// line and a trace shows the whole line.
pub(crate) fn report(event: &str, number: u64) {
    // The parent may have stopped reading.
    let _ = io::stdout().lock().write_all(format!("{event} {number} .\n").as_bytes());
}

/// Parses a line printed by [`report`].
pub(crate) fn parse_report(line: &str) -> Option<(&str, u64)> {
    let words: Vec<&str> = line.split(' ').collect();
    let [event, number, "."] = words[..] else { return None };
    Some((event, number.parse().ok()?))
}

/// Reports that a test cannot run on this machine. Bypasses libtest's output capture, so that the
/// notice also appears in a successful run.
pub(crate) fn report_not_run(reason: &str) {
    let _ = io::stderr().write_all(format!("NOT RUN: {reason}\n").as_bytes());
}
