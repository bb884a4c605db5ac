//! A bearer token that is reloaded when its file changes.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use http::HeaderValue;

use crate::{ReloadSource, Reloaded, Reloading, TlsError, limits, text::token_in};

/// The path of a file that contains only a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TokenFile(PathBuf);

#[derive(Debug)]
pub(crate) struct Token {
    file: Reloading<TokenFile>,
    since: Instant,
    /// When the file was last checked, in milliseconds after `since`.
    last_read_ms: AtomicU64,
}

impl Token {
    pub(crate) fn load(path: PathBuf) -> Result<Self, TlsError> {
        Ok(Self {
            file: Reloading::load(TokenFile(path))?,
            since: Instant::now(),
            last_read_ms: AtomicU64::new(0),
        })
    }

    /// Returns the cached `authorization` header, and starts a background reload at most once per
    /// `CLIENT_REREAD`.
    pub(crate) fn header(self: &Arc<Self>) -> HeaderValue {
        let now_ms = u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        let last_read_ms = self.last_read_ms.load(Ordering::Relaxed);
        let due = u128::from(now_ms.saturating_sub(last_read_ms)) >= limits::CLIENT_REREAD.as_millis();
        let mine = || {
            self.last_read_ms
                .compare_exchange(last_read_ms, now_ms, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
        };
        if due && mine() {
            let token = Arc::clone(self);
            tokio::task::spawn_blocking(move || token.refresh());
        }
        HeaderValue::clone(&self.file.current())
    }

    /// Reloads the file before returning the `authorization` header. Intended for long-lived
    /// streams, such as a device's.
    pub(crate) async fn fresh_header(self: &Arc<Self>) -> HeaderValue {
        let token = Arc::clone(self);
        let _ = tokio::task::spawn_blocking(move || token.refresh()).await;
        HeaderValue::clone(&self.file.current())
    }

    fn refresh(&self) {
        match self.file.refresh() {
            Ok(Reloaded::Unchanged) => {}
            Ok(Reloaded::Changed) => tracing::debug!("reloaded the token"),
            Err(error) => tracing::warn!(%error, "failed to reload the token; keeping the previous one"),
        }
    }
}

impl ReloadSource for TokenFile {
    type Value = HeaderValue;
    type Error = TlsError;

    fn files(&self) -> Vec<PathBuf> {
        vec![self.0.clone()]
    }

    fn parse(&self, contents: &[Vec<u8>]) -> Result<HeaderValue, TlsError> {
        let malformed = |problem: &str| TlsError::Malformed {
            path: self.0.clone(),
            wanted: "token",
            problem: problem.to_owned(),
        };
        let token = token_in(contents.first().map(Vec::as_slice).unwrap_or_default()).map_err(malformed)?;
        let mut value = HeaderValue::from_str(&format!("Bearer {token}"))
            .map_err(|_| malformed("the token contains characters other than printable ASCII"))?;
        value.set_sensitive(true);
        Ok(value)
    }

    fn unreadable(path: PathBuf, cause: io::Error) -> TlsError {
        TlsError::Unreadable { path, cause }
    }
}
