//! Captures the output of a child process, within a size limit.

use std::io::{self, ErrorKind};

use tokio::{
    io::{AsyncRead, AsyncReadExt},
    time::timeout,
};

use crate::{limits, platform::Filters};

/// The size of one read, a fraction of a pipe's buffer.
const PART_BYTES: usize = 16 * 1024;

/// The output captured from a pipe.
#[derive(Debug)]
pub(super) enum Output {
    /// All output, up to the payload size limit.
    Whole(Vec<u8>),
    /// Only the last `STDERR_TAIL_BYTES` bytes.
    Tail(Vec<u8>),
}

impl Output {
    /// Reads until all writers have closed the pipe. Cancel safe: bytes already read remain in
    /// `self`.
    pub(super) async fn read(&mut self, pipe: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
        let mut part = vec![0; PART_BYTES];
        loop {
            match pipe.read(&mut part).await? {
                0 => return Ok(()),
                length => self.add(&part[..length])?,
            }
        }
    }

    /// Like [`Self::read`], but also ends once the pipe has been silent for [`limits::OUTPUT_SILENCE`],
    /// and none of the `filters` is running.
    pub(super) async fn read_until_silent(
        &mut self,
        pipe: &mut (impl AsyncRead + Unpin),
        filters: Filters,
        has_read: &mut bool,
    ) -> io::Result<()> {
        let mut part = vec![0; PART_BYTES];
        loop {
            match timeout(limits::OUTPUT_SILENCE, pipe.read(&mut part)).await {
                Ok(Ok(0)) => return Ok(()),
                Ok(length) => {
                    *has_read = true;
                    self.add(&part[..length?])?;
                }
                Err(_) if filters.are_running().await => {}
                Err(_) => return Ok(()),
            }
        }
    }

    /// Appends `part`. Fails as soon as `Whole` exceeds the payload size limit, to bound memory
    /// use.
    pub(super) fn add(&mut self, part: &[u8]) -> io::Result<()> {
        match self {
            Self::Whole(all) if (all.len() + part.len()) as u64 > limits::PAYLOAD_BYTES => {
                let problem = format!("the output exceeds the limit of {} bytes", limits::PAYLOAD_BYTES);
                return Err(io::Error::new(ErrorKind::FileTooLarge, problem));
            }
            Self::Whole(all) => all.extend_from_slice(part),
            Self::Tail(tail) => {
                tail.extend_from_slice(part);
                let mut surplus = tail.len().saturating_sub(limits::STDERR_TAIL_BYTES);
                // Do not start in the middle of a UTF-8 sequence.
                while surplus > 0 && tail.get(surplus).is_some_and(|byte| byte & 0xc0 == 0x80) {
                    surplus += 1;
                }
                tail.drain(..surplus);
            }
        }
        Ok(())
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        match self {
            Self::Whole(bytes) | Self::Tail(bytes) => bytes,
        }
    }
}
