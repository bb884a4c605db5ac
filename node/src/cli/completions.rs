//! `rollcall completions`: prints a completion script for a shell.

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use super::{Cli, CliError, output};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &["rollcall completions bash"];

/// Arguments of `rollcall completions`.
#[derive(Debug, Args)]
pub struct Completions {
    /// Shell to generate the script for
    shell: Shell,
}

impl Completions {
    pub(super) fn run(&self) -> Result<(), CliError> {
        // Generate into a buffer, because clap panics if stdout is closed.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut Cli::command(), "rollcall", &mut script);
        Ok(output::print(String::from_utf8_lossy(&script).trim_end())?)
    }
}
