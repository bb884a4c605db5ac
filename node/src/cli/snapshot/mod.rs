//! `rollcall snapshot`: backups of the registry.

pub(super) mod inspect;
pub(super) mod restore;
pub(super) mod save;

use std::{fs::File, io, os::fd::AsFd, path::Path, time::SystemTime};

use clap::Subcommand;
use rollcall_registry::backup::{BackupFile, NewCluster};
use serde_json::{Value, json};

use super::{
    CliError,
    output::{self, Format},
};

#[derive(Debug, Subcommand)]
pub enum Snapshot {
    /// Save the registry of a running cluster to a backup file.
    Save(save::Save),
    /// Verify a backup and print a summary; exits with code 4 if it is damaged.
    Inspect(inspect::Inspect),
    /// Create a new cluster from a backup in an empty data directory, without a running node.
    Restore(restore::Restore),
}

impl Snapshot {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::Save(command) => command.run().await,
            Self::Inspect(command) => command.run().await,
            Self::Restore(command) => command.run().await,
        }
    }
}

/// Returns whether `file` is `-`, which stands for stdin or stdout.
pub(super) fn is_piped(file: &Path) -> bool {
    file == Path::new("-")
}

/// Opens a backup file, or stdin for `-`.
pub(super) fn open(path: &Path) -> Result<File, CliError> {
    if is_piped(path) {
        return Ok(File::from(io::stdin().as_fd().try_clone_to_owned()?));
    }
    File::open(path).map_err(|error| CliError::Io(format!("cannot open {}: {error}", path.display())))
}

/// Prints a backup's manifest.
fn print_backup(backup: &BackupFile, form: Format) -> Result<(), CliError> {
    let manifest = backup.manifest();
    let sha256: String = manifest.sha256().iter().map(|byte| format!("{byte:02x}")).collect();
    let setup_files = manifest.setup().map(|setup| setup.files.len());
    let created_at = manifest.created_at().map(rfc3339).unwrap_or_default();
    match form {
        Format::Json => output::print_json(&json!({
            "file": backup.path().display().to_string(),
            "format": manifest.format(),
            "cluster_id": manifest.cluster().to_string(),
            "index": manifest.index().0,
            "term": manifest.term(),
            "voters": manifest.voters(),
            "learners": manifest.learners(),
            "nodes": manifest.nodes(),
            "devices": manifest.devices(),
            "sessions": manifest.sessions(),
            "created_at": created_at,
            "version": manifest.version(),
            "saved_by": manifest.saved_by(),
            "file_bytes": backup.file_bytes(),
            "sha256": sha256,
            "setup_files": setup_files,
        }))?,
        Format::Text => output::print(&output::facts(
            [
                ("file", format!("{}, {} bytes", backup.path().display(), backup.file_bytes())),
                ("cluster", manifest.cluster().to_string()),
                ("index", format!("{} (term {})", manifest.index(), manifest.term())),
                ("voters", manifest.voters().join(", ")),
                ("learners", manifest.learners().join(", ")),
                ("nodes", manifest.nodes().to_string()),
                ("devices", format!("{} known, {} connected", manifest.devices(), manifest.sessions())),
                (
                    "saved",
                    format!("{created_at} by {}, Rollcall {}", manifest.saved_by(), manifest.version()),
                ),
                ("format", manifest.format().to_string()),
                ("sha256", sha256),
            ]
            .into_iter()
            .chain(manifest.setup().map(|setup| match setup.files.len() {
                0 => ("keys", "NOT included".to_owned()),
                files => ("keys", format!("included, with the {files} files of {}", setup.path)),
            })),
        ))?,
    }
    Ok(())
}

fn rfc3339(at: SystemTime) -> String {
    humantime::format_rfc3339_millis(at).to_string()
}

/// Prints a restored or recovered cluster and how to start it.
pub(super) fn print_new_cluster(new: &NewCluster, data_dir: &str, form: Format) -> Result<(), CliError> {
    let archive = new.archive.as_ref().map(|path| path.display().to_string());
    match form {
        Format::Json => output::print_json(&as_json(new, data_dir, archive.as_deref()))?,
        Format::Text => {
            let facts = output::facts([
                ("cluster", new.cluster.to_string()),
                ("founder", format!("{} (node {})", new.name, new.node)),
                ("index", new.index.to_string()),
                ("epochs", format!("above {}", new.epoch_base)),
                ("devices", new.devices.to_string()),
                ("archive", archive.unwrap_or_default()),
            ]);
            output::print(&format!(
                "{facts}\n\nStart it with: rollcall serve --name {} --data-dir {data_dir}\n\
                 Join the other nodes with empty data directories: rollcall serve --join PEER_ADDR ...",
                new.name
            ))?;
        }
    }
    Ok(())
}

fn as_json(new: &NewCluster, data_dir: &str, archive: Option<&str>) -> Value {
    json!({
        "cluster_id": new.cluster.to_string(),
        "name": new.name,
        "node_id": new.node.0,
        "index": new.index.0,
        "epoch_base": new.epoch_base.0,
        "devices": new.devices,
        "data_dir": data_dir,
        "archive": archive,
    })
}
