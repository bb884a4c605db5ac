//! A Python with the packages that a test needs.

use std::path::PathBuf;

use tokio::process::Command;

/// Before 1.83 grpcio opens connections without end where they have an age, see `docs/calling/calls.md`.
const NEEDED: &str = "import grpc, grpc_reflection, grpc_status
assert tuple(map(int, grpc.__version__.split('.')[:2])) >= (1, 83)";

/// A Python that has grpcio (1.83 or newer), grpcio-reflection and grpcio-status: the one that `ROLLCALL_PYTHON` names, the one
/// that `.ci/run` installs below `target/ci/python`, or the system's. `None`: the test is to say NOT RUN.
pub async fn python_with_grpc() -> Option<PathBuf> {
    python_with(NEEDED).await
}

/// The first of these Pythons that runs a program without an error, such as one that imports what a test needs.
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
