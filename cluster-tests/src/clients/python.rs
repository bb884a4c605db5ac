//! Finds a Python interpreter that has the packages a test requires.

use std::path::PathBuf;

use tokio::process::Command;

/// Before 1.83, grpcio opens connections endlessly if the server limits connection age. See
/// `docs/calling/calls.md`.
const NEEDED: &str = "import grpc, grpc_reflection, grpc_status
assert tuple(map(int, grpc.__version__.split('.')[:2])) >= (1, 83)";

/// Finds an interpreter with grpcio 1.83 or newer, grpcio-reflection and grpcio-status. If this
/// returns `None`, the test should report NOT RUN.
pub async fn python_with_grpc() -> Option<PathBuf> {
    python_with(NEEDED).await
}

/// Returns the first interpreter that runs `program` successfully. The candidates are
/// `ROLLCALL_PYTHON`, the one that `.ci/run` installs in `target/ci/python`, and `python3`.
pub async fn python_with(program: &str) -> Option<PathBuf> {
    let named = std::env::var_os("ROLLCALL_PYTHON").map(PathBuf::from);
    let installed = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/ci/python/bin/python");
    for python in named.into_iter().chain([installed.into(), "python3".into()]) {
        let has_all = Command::new(&python).args(["-c", program]).output().await;
        if has_all.is_ok_and(|ran| ran.status.success()) {
            return Some(python);
        }
    }
    None
}
