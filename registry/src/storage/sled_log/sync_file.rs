//! Abstracts the log's fsync, so that tests can count syncs and make them fail.

use std::{fs::File, io};

use crate::faults::{self, Failpoint};

pub(super) trait SyncFile: Send {
    /// Makes all data written to the file durable, regardless of which handle wrote it.
    fn sync_data(&mut self) -> io::Result<()>;
}

impl SyncFile for File {
    fn sync_data(&mut self) -> io::Result<()> {
        faults::before_sync()?;
        if faults::is_on(Failpoint::SyncsSkipped) {
            return Ok(());
        }
        File::sync_data(self)
    }
}
