//! The files of a sign-in, in `$XDG_CONFIG_HOME/rollcall/logins`.
//!
//! `ID.token` holds the ID token, `ID.json` the [`Session`], and writers lock `ID.lock`. The context
//! only names the token file.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{FlockOperation, flock},
    io::Errno,
};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep};

use super::{refused, session::Session};
use crate::cli::{
    CliError,
    contexts::{Context, config_directory, replace_file},
    limits::{LOGIN_LOCK_POLL, LOGIN_LOCK_TIMEOUT},
};

#[derive(Clone)]
pub(in crate::cli) struct Store {
    token_file: PathBuf,
}

/// Exclusive access to a [`Store`], across processes.
pub(super) struct Locked<'a> {
    store: &'a Store,
    _lock: File,
}

fn directory() -> Option<PathBuf> {
    Some(config_directory()?.join("logins"))
}

impl Store {
    /// Returns the store for a context. It depends on the addresses too, so that a running command
    /// never reads the token of another cluster that has taken over the name.
    pub(super) fn of_context(name: &str, context: &Context) -> Result<Self, CliError> {
        let directory = directory().ok_or_else(|| {
            CliError::Usage("cannot save a sign-in: set XDG_CONFIG_HOME or HOME".to_owned())
        })?;
        let id = Sha256::digest(format!("{name} {}", context.addr.join(",")));
        Ok(Self { token_file: directory.join(format!("{id:.16x}.token")) })
    }

    /// Returns the store that `path` belongs to, or `None` for an ordinary token file.
    pub(in crate::cli) fn of_token_file(path: &Path) -> Option<Self> {
        (path.parent()? == directory()?).then(|| Self { token_file: path.to_owned() })
    }

    pub(super) fn token_file(&self) -> &Path {
        &self.token_file
    }

    fn session_file(&self) -> PathBuf {
        self.token_file.with_extension("json")
    }

    pub(super) fn read(&self) -> Result<Session, CliError> {
        let path = self.session_file();
        let unusable = |why: String| refused(format!("{why}: run `rollcall login`"));
        let text = rollcall_transport::read_text(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => unusable("you are signed out".to_owned()),
            _ => unusable(format!("cannot read {}: {error}", path.display())),
        })?;
        // The parser's message could quote the refresh token.
        serde_json::from_str(&text).map_err(|_| unusable(format!("{} is damaged", path.display())))
    }

    /// Deletes the tokens, after any renewal in progress.
    pub(in crate::cli) async fn delete(&self) -> Result<(), CliError> {
        self.lock().await?.delete()
    }

    /// Waits for the lock. It is polled, because a blocking wait for a suspended process could not
    /// be abandoned.
    pub(super) async fn lock(&self) -> Result<Locked<'_>, CliError> {
        let path = self.token_file.with_extension("lock");
        let failed = |error: io::Error| CliError::Io(format!("cannot lock {}: {error}", path.display()));
        DirBuilder::new().recursive(true).mode(0o700).create(path.with_file_name("")).map_err(failed)?;
        let file = File::options().create(true).append(true).mode(0o600).open(&path).map_err(failed)?;
        let deadline = Instant::now() + LOGIN_LOCK_TIMEOUT;
        while Instant::now() < deadline {
            match flock(&file, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => return Ok(Locked { store: self, _lock: file }),
                Err(Errno::WOULDBLOCK) => sleep(LOGIN_LOCK_POLL).await,
                Err(error) => return Err(failed(error.into())),
            }
        }
        Err(failed(io::Error::other(
            "another rollcall process is suspended, or is waiting for the identity provider",
        )))
    }
}

impl Locked<'_> {
    /// Saves `session` and any new ID token. The token is written first, so that a process which
    /// reads a fresh session without the lock also reads a fresh token.
    pub(super) fn save(&self, session: &Session, id_token: Option<&str>) -> Result<(), CliError> {
        let write = |path: &Path, text: &str| {
            replace_file(path, text)
                .map_err(|error| CliError::Io(format!("cannot write {}: {error}", path.display())))
        };
        if let Some(token) = id_token {
            write(&self.store.token_file, token)?;
        }
        write(&self.store.session_file(), &serde_json::to_string(session).map_err(io::Error::other)?)
    }

    /// Deletes the tokens. The lock file stays, because another process may be waiting for it.
    pub(super) fn delete(self) -> Result<(), CliError> {
        for path in [&self.store.session_file(), &self.store.token_file] {
            if let Err(error) = fs::remove_file(path)
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(CliError::Io(format!("cannot delete {}: {error}", path.display())));
            }
        }
        Ok(())
    }
}
