//! Finds, installs and starts the third-party servers that serve as baselines.

use std::{net::TcpListener, path::Path};

use anyhow::{Context, bail};
use rollcall_cluster_tests::{Process, wait_until};
use tokio::net::TcpStream;

/// Searches `PATH` and the `sbin` directories for `program`.
pub(crate) fn find(program: &str) -> Option<std::path::PathBuf> {
    let paths = std::env::var_os("PATH")?;
    let sbin = ["/usr/sbin", "/usr/local/sbin"].map(std::path::PathBuf::from);
    let candidates = std::env::split_paths(&paths).chain(sbin).map(|directory| directory.join(program));
    candidates.into_iter().find(|candidate| candidate.is_file())
}

/// Finds `program`. If it is missing and this process runs as root, installs `package` with
/// `apt-get`.
pub(crate) async fn find_or_install(program: &str, package: &str) -> anyhow::Result<std::path::PathBuf> {
    if let Some(path) = find(program) {
        return Ok(path);
    }
    if !rustix::process::geteuid().is_root() {
        bail!("{program} is not installed (apt-get install {package})");
    }
    let mut install = tokio::process::Command::new("apt-get");
    install.args(["install", "-y", package]).env("DEBIAN_FRONTEND", "noninteractive").kill_on_drop(true);
    install.stdout(std::process::Stdio::null()).stderr(std::process::Stdio::null());
    let ended = install.status().await.with_context(|| format!("{program} is not installed"))?;
    if !ended.success() {
        bail!("{program} is not installed, and apt-get cannot install {package}");
    }
    find(program).with_context(|| format!("package {package} does not provide {program}"))
}

/// Starts `program`, with its log file in `directory`.
pub(crate) fn start(
    name: &str,
    program: &Path,
    arguments: &[String],
    directory: &Path,
) -> anyhow::Result<Process> {
    let arguments: Vec<std::ffi::OsString> = arguments.iter().map(Into::into).collect();
    Process::spawn(name, program, &arguments, &directory.join(format!("{name}.log")))
}

/// Returns `count` ports that are currently free on 127.0.0.1.
pub(crate) fn free_ports(count: usize) -> anyhow::Result<Vec<u16>> {
    let reserved: Vec<TcpListener> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    Ok(reserved.iter().map(|one| one.local_addr().map(|addr| addr.port())).collect::<Result<_, _>>()?)
}

/// Waits until `port` accepts connections on 127.0.0.1.
pub(crate) async fn listens(port: u16) -> anyhow::Result<()> {
    let what = format!("port {port} accepts connections");
    wait_until(&what, rollcall_cluster_tests::SPREAD_TIMEOUT, async || {
        TcpStream::connect(("127.0.0.1", port))
            .await
            .map(drop)
            .context("the port is not accepting connections")
    })
    .await
}
