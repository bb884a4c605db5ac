//! The `rollcall-agent` binary.

use std::process::ExitCode;

fn main() -> anyhow::Result<ExitCode> {
    rollcall_agent::cli::run_process()
}
