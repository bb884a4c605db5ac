//! A verifying reader for snapshot bodies.

use std::{
    fs::File,
    io::{self, BufReader, Read},
    os::unix::fs::FileExt,
    sync::Arc,
};

use super::{SnapshotFile, head::Head};

/// An independent read position in a shared file.
#[derive(Debug)]
pub(super) struct Cursor {
    file: Arc<File>,
    at: u64,
}

impl Cursor {
    /// Creates a cursor at the start of the file.
    pub(super) fn new(file: &Arc<File>) -> Self {
        Self { file: Arc::clone(file), at: 0 }
    }
}

impl Read for Cursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(buffer, self.at)?;
        self.at += length as u64;
        Ok(length)
    }
}

/// Reads a snapshot's body. The read at the end of the file fails if the length or checksum does
/// not match the header.
#[derive(Debug)]
pub struct SnapshotReader {
    file: BufReader<Cursor>,
    snapshot: SnapshotFile,
    read: Head,
}

impl SnapshotReader {
    pub(super) fn new(file: BufReader<Cursor>, snapshot: SnapshotFile) -> Self {
        Self { file, snapshot, read: Head { body_bytes: 0, checksum: 0 } }
    }

    fn check(&self) -> io::Result<usize> {
        if self.read == self.snapshot.head {
            return Ok(0);
        }
        Err(self.snapshot.damaged("its length or checksum is wrong".to_owned()).into())
    }
}

impl Read for SnapshotReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read(buffer)?;
        if length == 0 && !buffer.is_empty() {
            return self.check();
        }
        self.read.body_bytes += length as u64;
        self.read.checksum = crc32c::crc32c_append(self.read.checksum, &buffer[..length]);
        Ok(length)
    }
}
