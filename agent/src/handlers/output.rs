//! Captures the output of a child process, whose background processes may keep the pipe open.

use std::{
    io::{self, ErrorKind},
    os::fd::AsFd,
    time::Duration,
};

use rustix::io::{Errno, ioctl_fionread, read};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    time::timeout,
};

use crate::limits;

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

/// The state of a pipe after the child process has exited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// All writers have closed the pipe.
    Closed,
    /// A background process still has the pipe open. Holds a byte that it has just written, if the
    /// check for the end of the pipe has consumed one.
    Open(Option<u8>),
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

    /// Reads, without blocking, the output still buffered in the pipe after the process has exited.
    pub(super) fn read_rest(&mut self, pipe: impl AsFd) -> io::Result<End> {
        let mut part = vec![0; PART_BYTES];
        let mut waiting = ioctl_fionread(&pipe)?;
        while waiting > 0 {
            let length = usize::try_from(waiting).unwrap_or(PART_BYTES).min(PART_BYTES);
            let length = read(&pipe, &mut part[..length])?;
            self.add(&part[..length])?;
            waiting = waiting.saturating_sub(length as u64);
        }
        match read(&pipe, &mut part[..1]) {
            Ok(0) => Ok(End::Closed),
            Ok(_) => Ok(End::Open(Some(part[0]))),
            Err(Errno::AGAIN) => Ok(End::Open(None)),
            Err(error) => Err(error.into()),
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

/// Returns `first` and the further output of background processes, provided that they close `pipe`
/// within `limit` and without a long pause. That tells a filter such as `tee`, which is finishing
/// the reply, from a daemon, whose output is not part of it.
pub(super) async fn read_late(
    first: Option<u8>,
    pipe: impl AsyncRead + Unpin,
    limit: Duration,
) -> Option<Vec<u8>> {
    let mut late = Vec::from_iter(first);
    let mut pipe = pipe.take(limits::PAYLOAD_BYTES);
    let until_closed = async {
        while timeout(limits::LATE_OUTPUT_PAUSE, pipe.read_buf(&mut late)).await.ok()?.ok()? > 0 {}
        Some(())
    };
    timeout(limit, until_closed).await.ok()??;
    (pipe.limit() > 0).then_some(late)
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncWriteExt, duplex, repeat},
        time::sleep,
    };

    use super::*;

    /// Returns the late output of a process that writes `count` bytes, each after `pause_ms`.
    async fn late_output(count: usize, pause_ms: u64) -> Option<Vec<u8>> {
        let (mut writer, reader) = duplex(count);
        tokio::spawn(async move {
            for _ in 0..count {
                sleep(Duration::from_millis(pause_ms)).await;
                let _ = writer.write_u8(b'x').await;
            }
        });
        read_late(Some(b'>'), reader, limits::LATE_OUTPUT).await
    }

    #[tokio::test(start_paused = true)]
    async fn late_output_of_a_filter_is_kept_and_that_of_a_daemon_is_not() {
        assert_eq!(late_output(5, 100).await.as_deref(), Some(&b">xxxxx"[..]));
        assert_eq!(late_output(1, 1_000).await, None, "a quiet daemon");
        assert_eq!(late_output(1_000, 100).await, None, "a daemon that logs");
        assert!(read_late(None, repeat(0), limits::LATE_OUTPUT).await.is_none(), "endless output");
    }
}
