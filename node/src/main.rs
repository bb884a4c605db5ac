//! The `rollcall` binary. All logic lives in the library, so that it is compiled only once.

use std::process::ExitCode;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    rollcall_cli::cli::run_process()
}
