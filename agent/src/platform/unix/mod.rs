//! Linux and macOS.

mod filters;
pub(crate) mod first_process;
mod process;
pub(crate) mod program;

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt,
    path::Path,
    process::{Command, ExitCode},
};

use tokio::signal::unix::{SignalKind, signal};

pub(crate) use self::{
    filters::Filters,
    process::{Group, read_rest},
};

/// The part of `--help` that applies only to this system.
pub(crate) const HELP: &str = "";

/// Runs this process as a container's init process, if it is one. Returns `None` if the agent is to
/// run in the foreground, which includes a failure to spawn the child.
pub(crate) fn supervise() -> Option<ExitCode> {
    first_process::is_first_process().then(first_process::run_as_child)?.ok()
}

/// Catches requests to stop from now on. The future resolves to the name of the first.
pub(crate) fn stop_signal() -> io::Result<impl Future<Output = &'static str>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        }
    })
}

pub(crate) fn create_key_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Makes the directory entry of `file` in `directory` durable.
pub(crate) fn sync_entry(directory: &Path, _file: &str) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

pub(crate) fn hostname() -> Result<String, String> {
    Ok(rustix::system::uname().nodename().to_string_lossy().into_owned())
}

/// Returns the unique ID of the machine whose file system starts at `root`.
pub(crate) fn machine_id(root: &Path) -> Result<String, String> {
    if cfg!(target_os = "macos") {
        return platform_uuid().ok_or_else(|| "ioreg reports no IOPlatformUUID".to_owned());
    }
    let id = fs::read_to_string(root.join("etc/machine-id")).unwrap_or_default();
    let id = Some(id.trim_end_matches('\0').trim().to_owned()).filter(|id| id.len() == 32);
    id.ok_or_else(|| "/etc/machine-id is missing or not initialized; run systemd-machine-id-setup".to_owned())
}

fn platform_uuid() -> Option<String> {
    let output =
        Command::new("/usr/sbin/ioreg").args(["-rd1", "-c", "IOPlatformExpertDevice"]).output().ok()?;
    let properties = String::from_utf8_lossy(&output.stdout);
    Some(properties.split_once("\"IOPlatformUUID\"")?.1.split('"').nth(1)?.to_owned())
}
