//! Finds a Python interpreter that has the packages a test requires.

use std::path::{Path, PathBuf};

use tokio::process::Command;

use crate::host::tools::{installed, tool};

/// Before 1.83, grpcio opens connections endlessly if the server limits connection age. See
/// `docs/calling/calls.md`.
const NEEDED: &str = "import grpc, grpc_reflection, grpc_status
assert tuple(map(int, grpc.__version__.split('.')[:2])) >= (1, 83)";

/// Finds an interpreter with grpcio 1.83 or newer, grpcio-reflection and grpcio-status. If this
/// returns `None`, the test should report NOT RUN.
pub async fn python_with_grpc() -> Option<PathBuf> {
    python_with(NEEDED).await
}

/// Finds an interpreter that has the requirements of the package in `agent/python`, and the
/// comma-separated `modules`.
pub async fn python_for_package(modules: &str) -> Option<PathBuf> {
    python_with(&format!(
        "import websockets, {modules}\nassert int(websockets.__version__.split('.')[0]) >= 15"
    ))
    .await
}

/// Returns the first interpreter that runs `program` successfully. The candidates are
/// `ROLLCALL_PYTHON`, the one that `.ci/run` installs in `target/ci/python`, and `python3`.
///
/// The installed one is restricted to the packages that `program` imports and their requirements,
/// so `program` must name everything that the test uses.
pub async fn python_with(program: &str) -> Option<PathBuf> {
    let named = std::env::var_os("ROLLCALL_PYTHON").map(PathBuf::from);
    let installed = installed("python/bin/python");
    for python in [named, installed.clone(), tool("python3")].into_iter().flatten() {
        let has_all = Command::new(&python).args(["-c", program]).output().await;
        if has_all.is_ok_and(|ran| ran.status.success()) {
            return Some(if Some(&python) == installed.as_ref() {
                restricted(&python, program).await
            } else {
                python
            });
        }
    }
    None
}

/// Returns a view of the virtual environment of `python` with only the packages that `program` needs.
#[allow(clippy::panic, reason = "a broken installation must fail the test instead of skipping it")]
async fn restricted(python: &Path, program: &str) -> PathBuf {
    const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python/restrict.py");
    const VIEWS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/tmp/python");
    match Command::new(python).args([SCRIPT, VIEWS, program]).output().await {
        Ok(ran) if ran.status.success() => String::from_utf8_lossy(&ran.stdout).trim_end().into(),
        failed => panic!("{SCRIPT} failed: {failed:?}"),
    }
}
