//! Opens the log: verifies it, makes its files durable, and starts the writer thread.

use std::{
    fs::File,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant},
};

use fs4::fs_std::FileExt;
use parking_lot::{Mutex, RwLock};

use super::{
    SledLog,
    check::{CheckedLog, check},
    disk::{Disk, WriteBatch},
    fault::Fault,
    segments::Segments,
    shared::{CommittedEntry, Shared},
    sync_file::SyncFile,
    unfinished_files,
    watermark::{Acknowledged, Watermark},
    window::Window,
    writer::Writer,
};
use crate::{
    limits,
    metrics::STORAGE_FSYNC_SECONDS,
    storage::{DataDir, StorageError, atomic_file, data_dir, keyspaces},
};

/// Opens the log. `wrap` supplies the [`SyncFile`] for the data file, so that tests can substitute
/// a fake.
pub(super) fn open(
    dir: &DataDir,
    wrap: impl FnOnce(File) -> Box<dyn SyncFile>,
) -> Result<SledLog, StorageError> {
    let path = dir.log_path();
    data_dir::create_inside(&path)?;
    let watermark = Watermark::open(&dir.mark_path())?;
    let (db, tree, checked) = catch_damage(dir, || open_and_check(dir, &path, watermark.acknowledged()))?;
    let data_path = path.join("db");
    let data_file = File::open(&data_path).map_err(StorageError::io("open", &data_path))?;
    make_durable(dir, &path)?;

    let removals = Arc::new(RwLock::new(()));
    let written = Acknowledged { sequence: checked.sequence, next_index: checked.state.next_index() };
    let disk = Disk {
        tree: tree.clone(),
        data_file: wrap(data_file),
        data_path,
        watermark,
        removals: Arc::clone(&removals),
        fsync_seconds: metrics::histogram!(STORAGE_FSYNC_SECONDS),
        segments: Segments::new(db),
        written,
        first: checked.first,
        // The previous process may have exited before deleting all purged chunks.
        sweep_upto: checked.begins,
        added: 0,
        batch: WriteBatch::default(),
    };
    start(dir, tree, removals, disk, checked)
}

fn start(
    dir: &DataDir,
    tree: sled::Tree,
    removals: Arc<RwLock<()>>,
    mut disk: Disk,
    checked: CheckedLog,
) -> Result<SledLog, StorageError> {
    disk.cut(&checked.torn)?;
    // Some recovered entries may exist only in the page cache. Sync them before this process relies
    // on them.
    disk.sync()?;
    let shared = Arc::new(Shared {
        dir: dir.clone(),
        tree,
        removals,
        window: RwLock::new(Window::new(checked.state, checked.first, checked.sizes)),
        vote: RwLock::new(checked.vote),
        committed: Mutex::new(CommittedEntry::stored(checked.committed)),
        fault: Fault::default(),
        writing_since: Mutex::default(),
    });
    let (sender, requests) = mpsc::channel();
    let writer = Writer::new(disk, requests, Arc::clone(&shared));
    let ending = Arc::clone(&shared);
    thread::Builder::new()
        .name("rollcall-log".to_owned())
        .spawn(move || match catch_unwind(AssertUnwindSafe(|| writer.run())) {
            Ok(Some(reply)) => {
                drop(ending);
                reply.send();
            }
            Ok(None) => {}
            Err(_panic) => {
                drop(ending.fault.set(StorageError::Engine("the log's writer panicked".to_owned())))
            }
        })
        .map_err(StorageError::io("start the writer of", dir.path()))?;
    Ok(SledLog::new(shared, sender))
}

fn open_and_check(
    dir: &DataDir,
    path: &Path,
    acknowledged: Acknowledged,
) -> Result<(sled::Db, sled::Tree, CheckedLog), StorageError> {
    wait_for_release(&path.join("db"));
    unfinished_files::remove(path)?;
    let db = sled::Config::default()
        .path(path)
        .cache_capacity(limits::LOG_CACHE_BYTES)
        // sled's background thread would move pages without the fsyncs that `segments` explains.
        .flush_every_ms(None)
        .open()?;
    let tree = db.open_tree(keyspaces::TREE)?;
    let checked = check(dir, &tree, acknowledged)?;
    Ok((db, tree, checked))
}

/// Waits until sled's lock on its data file is released. sled's threads hold that lock briefly
/// after the last handle is dropped. No other process can be holding it, because this process has
/// locked the data directory.
pub(super) fn wait_for_release(data_path: &Path) {
    let deadline = Instant::now() + limits::LOG_RELEASE_WAIT;
    while let Ok(file) = File::open(data_path) {
        // Dropping the file releases the lock again. Leave other errors for sled to report.
        if !matches!(file.try_lock_exclusive(), Ok(false)) || Instant::now() >= deadline {
            return;
        }
        thread::sleep(Duration::from_millis(5));
    }
}

/// Reports a sled error or panic during `open` as corruption, because sled may fail in either way
/// when it cannot parse its files.
fn catch_damage<T>(dir: &DataDir, open: impl FnOnce() -> Result<T, StorageError>) -> Result<T, StorageError> {
    match catch_unwind(AssertUnwindSafe(open)) {
        Ok(Err(StorageError::Engine(detail))) => {
            Err(dir.damaged("the log", format!("the storage engine reported: {detail}")))
        }
        Ok(result) => result,
        Err(_panic) => {
            Err(dir.damaged("the log", "the storage engine panicked (see stderr for details)".to_owned()))
        }
    }
}

/// Syncs sled's configuration file and the directory entries, which sled does not do itself.
fn make_durable(dir: &DataDir, path: &Path) -> Result<(), StorageError> {
    let settings = path.join("conf");
    File::open(&settings).and_then(|file| file.sync_all()).map_err(StorageError::io("sync", &settings))?;
    atomic_file::sync_dir(path)?;
    atomic_file::sync_dir(dir.path())
}
