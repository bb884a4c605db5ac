//! Tells a filter that a program has left behind, such as `sort` in `exec > >(sort)`, from a daemon.
//!
//! Both keep the program's output open, and both can be silent for long. Only a filter reads from a pipe
//! that the program has closed by exiting. This needs Linux's `/proc`, without which none is found.

use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt},
    path::Path,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{OFlags, fstat},
    process::Pid,
};
use tokio::{process::ChildStdin, task::spawn_blocking};

use super::Group;

/// Identifies the filters of one program.
#[derive(Clone, Copy)]
pub(crate) struct Filters {
    group: Option<Pid>,
    /// The inode of the program's own input, which a daemon may have inherited.
    input: Option<u64>,
}

impl Filters {
    pub(crate) fn of(group: &Group, input: &ChildStdin) -> Self {
        Self { group: group.id(), input: fstat(input).ok().map(|status| status.st_ino) }
    }

    /// Returns whether a filter of the exited program is still running.
    pub(crate) async fn are_running(self) -> bool {
        let search = move || {
            let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten();
            processes.any(|process| {
                group_of(&process.path()).is_some_and(|group| Some(group) == self.group)
                    && self.is_ended_pipe(&process.path().join("fd/0")).unwrap_or(false)
            })
        };
        spawn_blocking(search).await.unwrap_or(false)
    }

    fn is_ended_pipe(self, path: &Path) -> io::Result<bool> {
        let status = fs::metadata(path)?;
        if !status.file_type().is_fifo() || Some(status.ino()) == self.input {
            return Ok(false);
        }
        // A named pipe would not report the end to a new reader, so it is assumed to have ended.
        if fs::read_link(path)?.is_absolute() {
            return Ok(true);
        }
        let pipe =
            OpenOptions::new().read(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed()).open(path)?;
        let mut polled = [PollFd::new(&pipe, PollFlags::IN)];
        poll(&mut polled, Some(&Timespec::default()))?;
        Ok(polled[0].revents().contains(PollFlags::HUP))
    }
}

/// Returns the process group. rustix's `getpgid` does not allow for group 0, which kernel threads have.
fn group_of(process: &Path) -> Option<Pid> {
    let status = fs::read_to_string(process.join("stat")).ok()?;
    Pid::from_raw(status.rsplit_once(") ")?.1.split(' ').nth(2)?.parse().ok()?)
}
