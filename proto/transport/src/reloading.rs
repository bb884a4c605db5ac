//! A value that is parsed from files and can be reloaded when they change.
//!
//! Changes are detected by hashing the contents. If the new contents are invalid, the previous
//! value stays in use.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::{limits, text::read_file};

/// A set of files and the parser for their contents.
pub trait ReloadSource: Send + Sync + 'static {
    type Value: Send + Sync + 'static;
    type Error;

    /// Returns the paths, in the order in which [`Self::parse`] expects their contents.
    fn files(&self) -> Vec<PathBuf>;

    /// Parses the contents of the files.
    ///
    /// # Errors
    ///
    /// Fails if the contents are invalid.
    fn parse(&self, contents: &[Vec<u8>]) -> Result<Self::Value, Self::Error>;

    /// Applies additional checks before a reloaded value replaces a working one.
    ///
    /// # Errors
    ///
    /// Fails if the current value should be kept.
    fn check_change(&self, _new: &Self::Value) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Creates the error for an unreadable file.
    fn unreadable(path: PathBuf, cause: io::Error) -> Self::Error;
}

/// The result of [`Reloading::refresh`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reloaded {
    /// The files have not changed since the last check, whether they are valid or not.
    Unchanged,
    /// The new value is in use.
    Changed,
}

/// The current value of a [`ReloadSource`].
#[derive(Debug)]
pub struct Reloading<S: ReloadSource> {
    source: S,
    current: ArcSwap<S::Value>,
    last_read: Mutex<LastRead>,
}

/// The state of the files at the last check.
#[derive(Debug)]
struct LastRead {
    digest: [u8; 32],
    /// True if the contents were rejected. They are reported once but parsed again on every check,
    /// because a certificate may become valid later.
    are_invalid: bool,
}

impl<S: ReloadSource> Reloading<S> {
    /// Loads the initial value.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or invalid.
    pub fn load(source: S) -> Result<Self, S::Error> {
        let contents = read_all::<S>(&source)?;
        let current = ArcSwap::from_pointee(source.parse(&contents)?);
        let last_read = Mutex::new(LastRead { digest: digest(&contents), are_invalid: false });
        Ok(Self { source, current, last_read })
    }

    pub fn current(&self) -> Arc<S::Value> {
        self.current.load_full()
    }

    pub fn source(&self) -> &S {
        &self.source
    }

    /// Returns whether the files were invalid when they were last read.
    pub fn has_invalid_files(&self) -> bool {
        self.last_read.lock().are_invalid
    }

    /// Reads the files and replaces the value if they have changed. This performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails, keeping the previous value, if the files are unreadable or invalid. The same invalid
    /// contents are reported only once.
    pub fn refresh(&self) -> Result<Reloaded, S::Error> {
        // Read under the lock, so that a concurrent reload cannot install older contents last.
        let mut last_read = self.last_read.lock();
        let contents = read_all::<S>(&self.source)?;
        let digest = digest(&contents);
        let are_new = last_read.digest != digest;
        if !are_new && !last_read.are_invalid {
            return Ok(Reloaded::Unchanged);
        }
        let parsed =
            self.source.parse(&contents).and_then(|new| self.source.check_change(&new).map(|()| new));
        *last_read = LastRead { digest, are_invalid: parsed.is_err() };
        match parsed {
            Ok(new) => {
                self.current.store(Arc::new(new));
                Ok(Reloaded::Changed)
            }
            Err(error) if are_new => Err(error),
            Err(_) => Ok(Reloaded::Unchanged),
        }
    }
}

fn read_all<S: ReloadSource>(source: &S) -> Result<Vec<Vec<u8>>, S::Error> {
    let read = |path: PathBuf| read(&path).map_err(|cause| S::unreadable(path, cause));
    source.files().into_iter().map(read).collect()
}

/// Reads a file of up to `FILE_BYTES`, converting it to UTF-8 if it has a byte-order mark.
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    read_file(path, limits::FILE_BYTES)
}

fn digest(contents: &[Vec<u8>]) -> [u8; 32] {
    let mut hash = Sha256::new();
    for content in contents {
        hash.update((content.len() as u64).to_be_bytes());
        hash.update(content);
    }
    hash.finalize().into()
}

#[cfg(test)]
mod tests {
    use std::{fs, thread};

    use super::*;

    struct Number(PathBuf);

    impl ReloadSource for Number {
        type Value = u32;
        type Error = String;

        fn files(&self) -> Vec<PathBuf> {
            vec![self.0.clone()]
        }

        fn parse(&self, contents: &[Vec<u8>]) -> Result<u32, String> {
            String::from_utf8_lossy(&contents[0]).trim().parse().map_err(|_| "no number".to_owned())
        }

        fn unreadable(path: PathBuf, cause: io::Error) -> String {
            format!("{}: {cause}", path.display())
        }
    }

    #[test]
    fn invalid_change_keeps_old_value_and_is_reported_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("number");
        fs::write(&path, "1").unwrap();
        let reloading = Reloading::load(Number(path.clone())).unwrap();
        assert_eq!(reloading.refresh(), Ok(Reloaded::Unchanged));
        fs::write(&path, "one").unwrap();
        assert_eq!(reloading.refresh(), Err("no number".to_owned()));
        assert_eq!(reloading.refresh(), Ok(Reloaded::Unchanged), "error should be reported only once");
        assert_eq!(*reloading.current(), 1);
        fs::remove_file(&path).unwrap();
        assert!(reloading.refresh().is_err());
        fs::write(&path, "2").unwrap();
        assert_eq!(reloading.refresh(), Ok(Reloaded::Changed));
        assert_eq!(*reloading.current(), 2);
    }

    #[test]
    fn concurrent_reloads_never_restore_older_contents() {
        const LAST: u32 = 300;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("number");
        fs::write(&path, "0").unwrap();
        let reloading = Reloading::load(Number(path.clone())).unwrap();
        let reload_until_last = || {
            let mut seen = 0;
            while seen < LAST {
                reloading.refresh().unwrap();
                let current = *reloading.current();
                assert!(current >= seen, "the value went back from {seen} to {current}");
                seen = current;
            }
        };
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(reload_until_last);
            }
            let next = directory.path().join("next");
            for number in 1..=LAST {
                fs::write(&next, number.to_string()).unwrap();
                fs::rename(&next, &path).unwrap();
                reloading.refresh().unwrap();
            }
        });
    }

    #[test]
    fn oversized_file_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("number");
        fs::write(&path, vec![b'1'; limits::FILE_BYTES as usize + 1]).unwrap();
        assert!(Reloading::load(Number(path)).is_err());
    }
}
