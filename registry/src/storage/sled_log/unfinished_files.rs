//! Removes files that sled left incomplete after a crash or a full disk. sled would treat them as
//! complete and report a corrupt log on every later start.
//!
//! - `snap.<LSN>.generating`: sled writes a page table each time it opens, and reads the newest one
//!   on the next start. The previous table remains until the new one is complete and renamed.
//! - `conf`: sled's configuration, which it writes first and never syncs.
//!
//! sled removes incomplete blobs itself, and the log uses none.

use std::{fs, io, path::Path};

use crate::storage::{StorageError, atomic_file};

/// The expected contents of `conf`, including its CRC-32. The log is always opened with these
/// settings.
const SETTINGS: &[u8] = b"segment_size: 524288\nuse_compression: false\nversion: 0.34\nv\x19Q\xc1";

/// Must be called with the data directory locked, before sled opens the log.
pub(super) fn remove(log: &Path) -> Result<(), StorageError> {
    let names = match fs::read_dir(log) {
        Ok(names) => names,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(StorageError::io("list", log)(error)),
    };
    let mut removed = false;
    for name in names {
        let path = name.map_err(StorageError::io("list", log))?.path();
        if is_unfinished(&path)? {
            fs::remove_file(&path).map_err(StorageError::io("remove", &path))?;
            tracing::warn!(path = %path.display(), "removed an incomplete file left by the log engine");
            removed = true;
        }
    }
    if removed { atomic_file::sync_dir(log) } else { Ok(()) }
}

fn is_unfinished(path: &Path) -> Result<bool, StorageError> {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if name != "conf" {
        return Ok(name.starts_with("snap.") && name.ends_with(".generating"));
    }
    let settings = fs::read(path).map_err(StorageError::io("read", path))?;
    // After a power failure, a file may have its full length but contain only zeros.
    let is_cut_short = SETTINGS.starts_with(&settings) && settings.len() < SETTINGS.len();
    Ok(is_cut_short || settings.iter().all(|byte| *byte == 0))
}
