//! `rollcall snapshot inspect`: verifies a backup and prints a summary of it.

use std::path::PathBuf;

use clap::Args;
use rollcall_registry::backup::BackupFile;

use super::{open, print_backup};
use crate::cli::{CliError, output::Output, progress::reading};

/// Examples shown in `--help`.
pub(in crate::cli) const EXAMPLES: &[&str] =
    &["rollcall snapshot save registry.backup && rollcall snapshot inspect registry.backup"];

/// Arguments of `rollcall snapshot inspect`.
#[derive(Debug, Args)]
pub struct Inspect {
    /// Backup file, or `-` for stdin
    file: PathBuf,
    #[command(flatten)]
    output: Output,
}

impl Inspect {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let file = open(&self.file)?;
        let backup = reading(&file.try_clone()?, move || BackupFile::read(file, &self.file)).await??;
        print_backup(&backup, self.output.output)
    }
}
