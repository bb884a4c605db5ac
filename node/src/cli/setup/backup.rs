//! Adds a server's directory to a backup, and restores both on a new machine.
//!
//! Devices trust the private CA, so the registry alone does not bring a cluster back.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{MetadataExt, lchown},
    path::{Path, PathBuf},
};

use clap::Args;
use rollcall_proto::storage::{SetupDirectory, SetupFile};
use rollcall_registry::backup::{BackupFile, RestoreTarget, restore};
use rollcall_server::security::{self, setup_id};

use super::{
    certificates,
    directory::{Directory, PACKAGED, SETTINGS, failed},
    server::{BOOTSTRAP, Server},
};
use crate::cli::{CliError, progress::waiting, snapshot, tls::authority::Authority};

/// Returns the directory of the cluster with the setup `id`: `likely`, or the package's.
pub(in crate::cli) fn find_directory(id: &str, likely: Option<&Path>) -> Option<PathBuf> {
    let mut candidates = likely.into_iter().chain([Path::new(PACKAGED)]);
    candidates
        .find(|path| setup_id(path).is_some_and(|found| found == id))
        .and_then(|it| std::path::absolute(it).ok())
}

/// Reads the files of the directory `path`, but not its subdirectories.
pub(in crate::cli) fn read_directory(path: &Path, id: String) -> Result<SetupDirectory, CliError> {
    let mut files = Vec::new();
    for entry in fs::read_dir(path).map_err(|error| failed("read", path, &error))? {
        let entry = entry?;
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        // Earlier backups may be in the same directory.
        let is_wanted = !name.ends_with(".backup") && !name.ends_with(".partial");
        if let Some(metadata) = path.metadata().ok().filter(|metadata| metadata.is_file() && is_wanted) {
            let contents = fs::read(&path).map_err(|error| failed("read", &path, &error))?.into();
            files.push(SetupFile { name, contents, owner_only: metadata.mode() & 0o044 == 0 });
        }
    }
    files.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(SetupDirectory { id, path: path.display().to_string(), files })
}

/// Fails if a cluster could not be restored with the directory `path`.
pub(in crate::cli) fn check_directory(path: PathBuf) -> Result<(), CliError> {
    let directory = Directory { path };
    for name in ["ca", "peer-ca"].into_iter().filter(|name| directory.has(&format!("{name}-key.pem"))) {
        // The key exists, so this creates nothing.
        Authority::open_or_make(&directory.path, name, "", 0)?;
    }
    security::check_access(&directory.settings()?).map_err(|error| {
        CliError::Usage(format!(
            "a node cannot start with the access rules ({error}): fix them, and try again"
        ))
    })
}

/// Arguments of `rollcall setup restore`.
#[derive(Debug, Args)]
pub struct Restore {
    /// Backup that was saved on a server, or `-` for stdin
    file: PathBuf,
    /// Write the files, but do not start the systemd service
    #[arg(long)]
    no_start: bool,
    #[command(flatten)]
    directory: Directory,
}

impl Restore {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let Self { file: path, no_start, directory } = self;
        let mut file: File = snapshot::open(&path)?;
        if snapshot::is_piped(&path) {
            file =
                waiting("reading", move || snapshot::restore::spool(file, &std::env::temp_dir())).await??;
        }
        let backup = waiting("verifying", move || BackupFile::read(file, &path)).await??;
        let Some(setup) = backup.manifest().setup().filter(|setup| !setup.files.is_empty()) else {
            return Err(CliError::Usage(format!(
                "{} has no settings and keys, because it was not saved on a server of `rollcall setup` by \
                 this version: put a copy of {PACKAGED} in place, and use `rollcall snapshot restore`",
                backup.path().display()
            )));
        };
        directory.check_service(no_start)?;
        if !directory.has(SETTINGS) {
            write_files(&directory, setup)?;
        } else if setup_id(&directory.path).as_ref() != Some(&setup.id) {
            return Err(CliError::Usage(format!(
                "{} belongs to another cluster: to discard that node, stop it, and empty this directory and \
                 its data directory",
                directory.path.display()
            )));
        }
        let settings = directory.settings()?;
        // The certificates in an old backup may have expired.
        certificates::reissue(&directory)?;
        check_directory(directory.path.clone())?;
        let target = RestoreTarget {
            data_dir: settings.data_dir,
            name: settings.name.clone(),
            peer_addr: String::new(),
        };
        waiting("restoring", move || {
            restore(&backup, &target)?;
            let owner = target.data_dir.metadata()?;
            Ok::<_, CliError>(give_to(&target.data_dir, owner.uid(), owner.gid())?)
        })
        .await??;
        Server::restored(settings.advertise.api.host, settings.name, no_start, directory).start().await
    }
}

/// Writes the files of `setup`. The settings come last, because they mark a complete directory.
fn write_files(directory: &Directory, setup: &SetupDirectory) -> Result<(), CliError> {
    if let Some(file) =
        setup.files.iter().find(|file| Path::new(&file.name).file_name() != Some(file.name.as_ref()))
    {
        return Err(CliError::Usage(format!("the backup has a file with the invalid name {:?}", file.name)));
    }
    directory.create()?;
    // Certificates of a public CA that are already in place are newer than those in the backup.
    let is_newer = |name: &str| certificates::Source::Own.files().contains(&name) && directory.has(name);
    for file in setup.files.iter().filter(|file| file.name != SETTINGS && !is_newer(&file.name)) {
        directory.write_bytes(&file.name, &file.contents, file.owner_only)?;
    }
    let settings = setup.files.iter().find(|file| file.name == SETTINGS);
    let text = settings.map(|file| String::from_utf8_lossy(&file.contents)).unwrap_or_default();
    let moved = text.replace(&format!("{}/", setup.path), &format!("{}/", directory.path.display()));
    directory.write(SETTINGS, &moved.replace(BOOTSTRAP, ""))
}

/// Changes the owner of `path` and of everything below it, because root has written the node's data.
fn give_to(path: &Path, user: u32, group: u32) -> io::Result<()> {
    lchown(path, Some(user), Some(group))?;
    if path.symlink_metadata()?.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| give_to(&entry?.path(), user, group))?;
    }
    Ok(())
}
