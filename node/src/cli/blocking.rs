//! Makes standard input and output block, even if another process has made them non-blocking, as rsync does.
//! Clearing that flag instead would affect the other process too.

use std::{
    io::{self, Read, Write},
    os::fd::AsFd,
};

use rustix::event::{PollFd, PollFlags, poll};

/// A reader or writer that waits instead of failing with `WouldBlock`.
pub(super) struct Blocking<T>(pub(super) T);

impl<T: AsFd> Blocking<T> {
    fn retry<R>(
        &mut self,
        ready: PollFlags,
        mut attempt: impl FnMut(&mut T) -> io::Result<R>,
    ) -> io::Result<R> {
        loop {
            match attempt(&mut self.0) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&self.0, ready)], None))?;
                }
                result => return result,
            }
        }
    }
}

impl<T: AsFd + Read> Read for Blocking<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.retry(PollFlags::IN, |source| source.read(buffer))
    }
}

impl<T: AsFd + Write> Write for Blocking<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.retry(PollFlags::OUT, |sink| sink.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.retry(PollFlags::OUT, Write::flush)
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::net::UnixStream, thread};

    use super::*;

    #[test]
    fn all_bytes_cross_non_blocking_descriptors() {
        let (sink, source) = UnixStream::pair().unwrap();
        [&sink, &source].iter().for_each(|end| end.set_nonblocking(true).unwrap());
        let writing = thread::spawn(move || Blocking(sink).write_all(&vec![1; 8 << 20]));
        assert_eq!(io::copy(&mut Blocking(source), &mut io::sink()).unwrap(), 8 << 20);
        writing.join().unwrap().unwrap();
    }
}
