//! `rollcall snapshot restore`: creates a new cluster from a backup.

use std::{
    fs::{self, File},
    io::{self, Seek},
    path::{Path, PathBuf},
};

use clap::Args;
use rollcall_proto::storage::SetupDirectory;
use rollcall_registry::backup::{BackupFile, RestoreTarget, restore, restore_at_next_start};

use super::{is_piped, open, print_new_cluster};
use crate::cli::{
    CliError,
    output::Output,
    progress::{reading, waiting},
    setup::backup::find_directory,
};

/// Examples shown in `--help`.
pub(in crate::cli) const EXAMPLES: &[&str] = &[
    "rollcall snapshot save registry.backup && rollcall snapshot restore registry.backup --data-dir restored --name n1 --peer-addr h1:7402",
];

/// Arguments of `rollcall snapshot restore`.
#[derive(Debug, Args)]
pub struct Restore {
    /// Backup file, or `-` for stdin
    file: PathBuf,
    /// Data directory of the new cluster's first node; must be empty or not exist
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Restore at the node's next start, archiving its old data then; the directory may still be in
    /// use
    #[arg(long)]
    at_next_start: bool,
    /// Name of the first node, as given to `rollcall serve`
    #[arg(long)]
    name: String,
    /// Peer address of the first node [default: taken from its settings at startup]
    #[arg(long, value_name = "HOST:PORT", default_value = "", hide_default_value = true)]
    peer_addr: String,
    /// Restore only the registry of a cluster of `rollcall setup`, although this machine lacks its CAs
    #[arg(long)]
    without_keys: bool,
    #[command(flatten)]
    output: Output,
}

impl Restore {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let data_dir = self.data_dir.display().to_string();
        let place = RestoreTarget { data_dir: self.data_dir, name: self.name, peer_addr: self.peer_addr };
        let mut file = open(&self.file)?;
        if is_piped(&self.file) {
            let directory = place.data_dir.clone();
            file = waiting("reading", move || spool(file, &directory)).await??;
        }
        let (backup, make) =
            (file.try_clone()?, if self.at_next_start { restore_at_next_start } else { restore });
        let restored = reading(&file, move || {
            let backup = BackupFile::read(backup, &self.file)?;
            let lacks_keys = |setup: &SetupDirectory| find_directory(&setup.id, Some(Path::new(&setup.path))).is_none();
            if !self.without_keys && backup.manifest().setup().is_some_and(lacks_keys) {
                return Err(CliError::Usage(
                    "this machine lacks the cluster's CAs, without which no device can connect: run `rollcall \
                     setup restore`, or add --without-keys to restore only the registry"
                        .to_owned(),
                ));
            }
            Ok(make(&backup, &place)?)
        })
        .await?;
        print_new_cluster(&restored?, &data_dir, self.output.output)
    }
}

/// Copies a pipe to an anonymous temporary file, because a backup is read twice. The file is
/// created in the data directory, which may be the only writable location. Blocks.
pub(in crate::cli) fn spool(mut pipe: File, directory: &Path) -> io::Result<File> {
    fs::create_dir_all(directory)?;
    let mut file = tempfile::tempfile_in(directory)?;
    io::copy(&mut pipe, &mut file)?;
    file.rewind()?;
    Ok(file)
}
