//! `rollcall snapshot save`: backs up a running cluster.

use std::{
    fs::{self, File},
    io::{self, IsTerminal, Write},
    path::{Path, PathBuf},
    time::SystemTime,
};

use clap::Args;
use rollcall_proto::api::{
    SaveSnapshotRequest, SaveSnapshotResponse, SnapshotManifest, cluster_service_client::ClusterServiceClient,
};
use rollcall_proto::storage::SetupDirectory;
use rollcall_registry::backup::{BackupFile, with_setup};
use tempfile::NamedTempFile;
use tonic::Streaming;

use super::{is_piped, print_backup};
use crate::cli::blocking::Blocking;
use crate::cli::{
    CliError, client,
    output::{self, Output},
    progress::{bar, blocking},
    setup::backup::{check_directory, find_directory, read_directory},
};

/// Examples shown in `--help`.
pub(in crate::cli) const EXAMPLES: &[&str] = &[
    "rollcall snapshot save registry.backup --addr http://127.0.0.1:7410 --stale --output json",
    "rollcall snapshot save - | gzip > registry.backup.gz",
    "mkdir -p backups && rollcall snapshot save backups --keep 14",
];

/// Arguments of `rollcall snapshot save`.
#[derive(Debug, Args)]
pub struct Save {
    /// Backup file, directory, or `-` for stdout
    ///
    /// An existing file is replaced only after the new backup is complete and verified. In a
    /// directory, a new file `rollcall-<time>.backup` is created. A backup written to stdout is not
    /// verified: check the copy with `rollcall snapshot inspect`.
    file: PathBuf,
    /// When saving to a directory, keep only this many backups of the cluster, and delete the oldest after the new
    /// one is complete
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    keep: Option<u16>,
    /// Save the contacted node's state without consulting the leader; works without a quorum, but
    /// may miss the latest changes
    #[arg(long)]
    stale: bool,
    /// Save only the registry of a cluster of `rollcall setup`, without the server's settings and keys
    #[arg(long)]
    without_keys: bool,
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
}

impl Save {
    pub(super) async fn run(self) -> Result<(), CliError> {
        if is_piped(&self.file) && io::stdout().is_terminal() {
            return Err(CliError::Usage(
                "a backup cannot be printed to a terminal: redirect the output to a file".to_owned(),
            ));
        }
        let is_directory = self.file.is_dir();
        if self.keep.is_some() && !is_directory {
            return Err(CliError::Usage(format!("--keep: {} is not a directory", self.file.display())));
        }
        let mut client = ClusterServiceClient::new(self.nodes.connect().await?);
        let request = SaveSnapshotRequest { stale: self.stale };
        let mut parts = client.save_snapshot(request).await?.into_inner();
        let manifest = parts.message().await?.and_then(|first| first.manifest).ok_or_else(cut)?;
        let (setup, completeness) = self.setup(&manifest);
        if is_piped(&self.file) {
            let bytes = receive(&mut parts, &manifest, setup, &mut Blocking(io::stdout())).await?;
            output::print_stderr(&format!(
                "saved {} devices at index {}: {bytes} bytes",
                manifest.devices, manifest.index
            ));
            return completeness;
        }
        let target = if is_directory { self.file.join(name_at(SystemTime::now())) } else { self.file };
        let named = target.parent().filter(|path| !path.as_os_str().is_empty());
        let directory = named.unwrap_or(Path::new(".")).to_owned();
        let mut file =
            tempfile::Builder::new().prefix(".rollcall-").suffix(".partial").tempfile_in(&directory)?;
        receive(&mut parts, &manifest, setup, &mut file).await?;
        // An incomplete backup must not displace complete ones.
        let keep = self.keep.filter(|_| completeness.is_ok());
        let saved = blocking(move || {
            let saved = publish(file, &target, &directory)?;
            if let Some(keep) = keep {
                let spared = remove_oldest(&directory, keep.into(), |path| !is_replaced_by(path, &saved))?;
                if spared > 0 {
                    output::print_stderr(&format!(
                        "--keep neither counts nor deletes {spared} of the backups in {}, because they are \
                         damaged, dated in the future or from another cluster",
                        directory.display()
                    ));
                }
            }
            Ok::<_, CliError>(saved)
        })
        .await??;
        print_backup(&saved, self.output.output)?;
        completeness
    }

    /// Returns the server's directory for a cluster of `rollcall setup`, and whether that completes the
    /// backup. The registry is worth saving in any case.
    fn setup(&self, manifest: &SnapshotManifest) -> (Option<SetupDirectory>, Result<(), CliError>) {
        let id = &manifest.setup_id;
        if id.is_empty() {
            return (None, Ok(()));
        }
        let empty = Some(SetupDirectory { id: id.clone(), ..SetupDirectory::default() });
        if self.without_keys {
            return (empty, Ok(()));
        }
        let token_file = self.nodes.target().ok().and_then(|target| target.credentials.files().token);
        let cause = match find_directory(id, token_file.as_deref().and_then(Path::parent)) {
            Some(path) => match read_directory(&path, id.clone()) {
                Ok(setup) => return (Some(setup), check_directory(path)),
                Err(error) => error.to_string(),
            },
            None => "only root on a server can read them".to_owned(),
        };
        let message = format!(
            "the backup lacks the keys of the cluster's CAs, without which no device can connect after a \
             restore ({cause}): run `sudo rollcall snapshot save` on a server, or add --without-keys if you \
             have a copy of its /etc/rollcall"
        );
        (empty, Err(CliError::Usage(message)))
    }
}

fn cut() -> CliError {
    CliError::Io("the connection ended before the backup was complete: try again".to_owned())
}

/// Writes the parts that follow `manifest` to `file`, adding `setup`. Returns the file's length.
async fn receive(
    parts: &mut Streaming<SaveSnapshotResponse>,
    manifest: &SnapshotManifest,
    mut setup: Option<SetupDirectory>,
    file: &mut impl Write,
) -> Result<usize, CliError> {
    let progress = bar("saving", manifest.file_bytes);
    let mut received = 0;
    let mut written = 0;
    while let Some(SaveSnapshotResponse { mut data, .. }) = parts.message().await? {
        received += data.len() as u64;
        if let Some(setup) = setup.take() {
            let failed = format!("cannot add {} to the backup", setup.path);
            data =
                with_setup(&data, setup).map_err(|error| CliError::Io(format!("{failed}: {error}")))?.into();
        }
        file.write_all(&data)?;
        written += data.len();
        progress.set_position(received);
    }
    file.flush()?;
    progress.finish_and_clear();
    if received == manifest.file_bytes { Ok(written) } else { Err(cut()) }
}

/// Verifies the backup as `inspect` does, then durably renames it to `target`. Blocks.
fn publish(file: NamedTempFile, target: &Path, directory: &Path) -> Result<BackupFile, CliError> {
    file.as_file().sync_all()?;
    let checked = BackupFile::open(file.path())?;
    file.persist(target).map_err(|error| CliError::Io(error.to_string()))?;
    File::open(directory)?.sync_all()?;
    Ok(checked.moved_to(target))
}

/// Returns the file name for a backup taken at `time`. The names sort chronologically.
fn name_at(time: SystemTime) -> String {
    let time = humantime::format_rfc3339_seconds(time).to_string().replace(['-', ':'], "");
    format!("rollcall-{time}.backup")
}

/// Returns whether the backup at `path` is `saved`, or an intact predecessor of it. That of another cluster is
/// none, because this cluster may have started empty in its place.
fn is_replaced_by(path: &Path, saved: &BackupFile) -> bool {
    path.file_name() <= saved.path().file_name()
        && BackupFile::open(path).is_ok_and(|it| it.manifest().cluster() == saved.manifest().cluster())
}

/// Deletes all but the newest `keep` backups named by [`name_at`]. Other files are left alone, and so are
/// the spared backups, whose number is returned.
fn remove_oldest(
    directory: &Path,
    keep: usize,
    is_spared: impl Fn(&Path) -> bool,
) -> Result<usize, CliError> {
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'T' || byte == b'Z');
    let is_ours = |name: &str| {
        let time = name.strip_prefix("rollcall-").and_then(|rest| rest.strip_suffix(".backup"));
        time.is_some_and(|time| time.len() == "20260131T000000Z".len() && digits(time))
    };
    let names = fs::read_dir(directory)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let (spared, mut backups): (Vec<String>, _) =
        names.filter(|name| is_ours(name)).partition(|name| is_spared(&directory.join(name)));
    backups.sort_unstable();
    for oldest in &backups[..backups.len().saturating_sub(keep)] {
        fs::remove_file(directory.join(oldest))?;
    }
    Ok(spared.len())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn retention_removes_only_oldest_backups() {
        let directory = tempfile::tempdir().expect("failed to create a temporary directory");
        let day = |number: u64| name_at(SystemTime::UNIX_EPOCH + Duration::from_secs(number * 86_400));
        assert_eq!(day(0), "rollcall-19700101T000000Z.backup");
        let others = ["rollcall-before-upgrade.backup".to_owned(), "notes".to_owned()];
        for name in (0..5).map(day).chain(others.clone()) {
            File::create(directory.path().join(name)).expect("failed to create a test file");
        }
        let spared = remove_oldest(directory.path(), 2, |path| path.ends_with(day(1)));
        assert_eq!(spared.expect("failed to remove the oldest backups"), 1);
        let left = fs::read_dir(directory.path()).expect("failed to list the directory");
        let mut left: Vec<String> = left
            .map(|entry| {
                entry
                    .expect("failed to read a directory entry")
                    .file_name()
                    .into_string()
                    .expect("file name should be valid UTF-8")
            })
            .collect();
        left.sort_unstable();
        let mut expected = [vec![day(1), day(3), day(4)], others.to_vec()].concat();
        expected.sort_unstable();
        assert_eq!(left, expected);
        remove_oldest(directory.path(), 9, |_| false).expect("pruning should succeed with nothing to remove");
    }
}
