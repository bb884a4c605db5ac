//! Windows.

mod install;
mod process;
pub(crate) mod program;
mod service;

use std::{
    fs::{self, OpenOptions},
    io,
    path::Path,
};

use tokio::signal::windows::{ctrl_break, ctrl_c};

pub(crate) use self::{
    process::{Filters, Group, read_rest},
    service::supervise,
};

/// The part of `--help` that applies only to this system.
pub(crate) const HELP: &str =
    "\n\nTo run the agent as a Windows service, see `rollcall-agent service --help`.";

/// Catches requests to stop from now on. The future resolves to the name of the first.
pub(crate) fn stop_signal() -> io::Result<impl Future<Output = &'static str>> {
    let mut interrupt = ctrl_c()?;
    let mut terminate = ctrl_break()?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => "Ctrl-C",
            _ = terminate.recv() => "Ctrl-Break",
        }
    })
}

/// The directory inherits its permissions. `service install` restricts them.
pub(crate) fn create_key_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

/// Makes the directory entry of `file` in `directory` durable. Flushing a file includes its metadata.
pub(crate) fn sync_entry(directory: &Path, file: &str) -> io::Result<()> {
    OpenOptions::new().write(true).open(directory.join(file))?.sync_all()
}

/// Returns the DNS host name in capitals. `COMPUTERNAME` is the same, but cut to 15 characters.
pub(crate) fn hostname() -> Result<String, String> {
    let key = windows_registry::LOCAL_MACHINE.open(r"SYSTEM\CurrentControlSet\Services\Tcpip\Parameters");
    let name = key.and_then(|key| key.get_string("Hostname"));
    name.map(|name| name.to_uppercase())
        .map_err(|error| format!("cannot read Hostname from the registry: {error}"))
}

/// Returns the unique ID of this installation of Windows.
pub(crate) fn machine_id(_root: &Path) -> Result<String, String> {
    let key = windows_registry::LOCAL_MACHINE.open(r"SOFTWARE\Microsoft\Cryptography");
    key.and_then(|key| key.get_string("MachineGuid"))
        .map_err(|error| format!("cannot read MachineGuid from the registry: {error}"))
}
