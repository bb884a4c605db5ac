//! Provides `rollcall` and `rollcall-agent` for the commands that a user pastes.
//!
//! Neither `cargo run` nor the node's download includes the agent's binary. This executable contains
//! the agent, however, and runs it when it is started through a link with the agent's name.

use std::{
    env,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context;
use tempfile::TempDir;

use crate::cli::print_stderr;

const CLI: &str = "rollcall";
const AGENT: &str = "rollcall-agent";

/// A directory that contains both binaries.
pub(super) struct Programs {
    executable: PathBuf,
    directory: PathBuf,
    _links: Option<TempDir>,
}

impl Programs {
    /// Uses the directory of this executable if it has both binaries, and temporary links otherwise.
    pub(super) fn provide() -> anyhow::Result<Self> {
        let executable = env::current_exe().context("cannot find this executable")?;
        let complete = |directory: &&Path| executable.ends_with(CLI) && directory.join(AGENT).is_file();
        if let Some(directory) = executable.parent().filter(complete).map(Path::to_owned) {
            return Ok(Self { executable, directory, _links: None });
        }
        let links = TempDir::with_prefix("rollcall-bin-").context("cannot create a temporary directory")?;
        for link in [CLI, AGENT].map(|name| links.path().join(name)) {
            symlink(&executable, &link).with_context(|| format!("cannot create {}", link.display()))?;
        }
        Ok(Self { executable, directory: links.path().to_owned(), _links: Some(links) })
    }

    /// Returns the shell word that runs the CLI in any directory.
    pub(super) fn cli(&self) -> String {
        quoted(&self.executable)
    }

    /// Returns the shell word that runs the agent in any directory.
    pub(super) fn agent(&self) -> String {
        quoted(&self.directory.join(AGENT))
    }

    /// Returns the shell command that puts both binaries on the `PATH`.
    pub(super) fn export(&self) -> String {
        format!("export PATH={}:\"$PATH\"", quoted(&self.directory))
    }
}

/// Formats `path` as one shell word.
pub(super) fn quoted(path: &Path) -> String {
    shell_words::quote(&path.to_string_lossy()).into_owned()
}

/// Runs the agent to its end if this process was started under the agent's name.
pub(crate) fn run_if_agent() -> Option<ExitCode> {
    Path::new(&env::args_os().next()?).ends_with(AGENT).then(|| {
        rollcall_agent::cli::run_process().unwrap_or_else(|error| {
            print_stderr(&format!("{AGENT}: {error:#}"));
            ExitCode::FAILURE
        })
    })
}
