//! The differences between Linux and macOS.

use std::{
    fs,
    process::{Command, Stdio},
};

use tokio::signal::unix::SignalKind;

/// Returns whether this process ignores `signal`, as it does with SIGHUP under `nohup`.
pub(crate) fn ignores(signal: SignalKind) -> bool {
    let number = signal.as_raw_value();
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.map_or_else(|| child_survives(number), |mask| (mask >> (number - 1)) & 1 == 1)
}

/// Has a child process, which inherits ignored signals, send `signal` to itself. Without `/proc`, the
/// alternative is `sigaction`, which has no safe interface.
fn child_survives(signal: i32) -> bool {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &format!("kill -{signal} $$")]).stdin(Stdio::null());
    shell.output().is_ok_and(|output| output.status.success())
}
