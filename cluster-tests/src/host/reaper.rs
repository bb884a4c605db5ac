//! A shell process that cleans up after the test process exits.
//!
//! Destructors are not enough: shared clusters live in statics, and the test process may be killed.
//! When its pipe from the test process closes, the reaper kills the registered processes by id and
//! removes the registered directories, network namespaces and links.

use std::{
    io::Write,
    os::unix::process::CommandExt,
    path::Path,
    process::{ChildStdin, Command, Stdio},
    sync::OnceLock,
};

use parking_lot::Mutex;

const SCRIPT: &str = r#"
pids=; folders=; namespaces=; links=
newline='
'
while read -r word what; do
  case $word in
    watch) pids="$pids $what" ;;
    forget)
      rest=
      for pid in $pids; do [ "$pid" = "$what" ] || rest="$rest $pid"; done
      pids=$rest ;;
    namespace) namespaces="$namespaces $what" ;;
    link) links="$links $what" ;;
    discard) folders="$folders$what$newline" ;;
    keep)
      rest=; IFS=$newline
      for folder in $folders; do [ "$folder" = "$what" ] || rest="$rest$folder$newline"; done
      unset IFS; folders=$rest ;;
  esac
done
for pid in $pids; do kill -9 "$pid" 2>/dev/null; done
for namespace in $namespaces; do ip netns delete "$namespace" 2>/dev/null; done
for link in $links; do ip link delete "$link" 2>/dev/null; done
IFS=$newline
for folder in $folders; do rm -rf "$folder"; done
"#;

/// Registers a process to be killed when the test process exits.
pub(crate) fn watch(pid: u32) {
    send_command(&format!("watch {pid}"));
}

/// Unregisters a process that has exited, because its id may be reused.
pub(crate) fn forget(pid: u32) {
    send_command(&format!("forget {pid}"));
}

/// Registers a network namespace for deletion at exit. The name must be unique to this process.
pub(crate) fn forget_namespace(name: &str) {
    send_command(&format!("namespace {name}"));
}

/// Registers a network link for deletion at exit. The name must be unique to this process.
pub(crate) fn unlink(name: &str) {
    send_command(&format!("link {name}"));
}

/// Registers a directory for removal at exit.
pub(crate) fn discard(directory: &Path) {
    send_command(&format!("discard {}", directory.display()));
}

/// Cancels the removal of a directory.
pub(crate) fn keep(directory: &Path) {
    send_command(&format!("keep {}", directory.display()));
}

fn send_command(line: &str) {
    static REAPER: OnceLock<Option<Mutex<ChildStdin>>> = OnceLock::new();
    match REAPER.get_or_init(start) {
        Some(pipe) if writeln!(pipe.lock(), "{line}").is_ok() => {}
        Some(_) | None => eprintln!("the cleanup process is not running; ignoring {line:?}"),
    }
}

/// Starts the reaper in a separate process group, so that Ctrl-C does not kill it before it has
/// cleaned up.
fn start() -> Option<Mutex<ChildStdin>> {
    let mut command = Command::new("sh");
    command.args(["-c", SCRIPT]).process_group(0);
    // The script needs `ip` only after a test has found it.
    let path = [std::env::var_os("PATH").unwrap_or_default(), super::tools::search_path()];
    command.env("PATH", path.join(":".as_ref()));
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().ok().and_then(|mut shell| shell.stdin.take()).map(Mutex::new)
}
