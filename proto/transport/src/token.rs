//! A bearer token that is reloaded when its file changes.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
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
    /// Whether the last check failed, so that a missing file is logged once.
    is_failing: AtomicBool,
}

impl Token {
    pub(crate) fn load(path: PathBuf) -> Result<Self, TlsError> {
        Ok(Self {
            file: Reloading::load(TokenFile(path))?,
            since: Instant::now(),
            last_read_ms: AtomicU64::new(0),
            is_failing: AtomicBool::new(false),
        })
    }

    /// Returns the `authorization` header, after reading the file unless that happened within
    /// `TOKEN_REREAD`. The read blocks, because a request after an idle period must not carry a
    /// token that has been replaced meanwhile.
    pub(crate) fn header(&self) -> HeaderValue {
        let now_ms = u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        let age_ms = now_ms.saturating_sub(self.last_read_ms.load(Ordering::Acquire));
        if u128::from(age_ms) >= limits::TOKEN_REREAD.as_millis() {
            self.refresh();
            self.last_read_ms.store(now_ms, Ordering::Release);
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
        let refreshed = self.file.refresh();
        let was_failing = self.is_failing.swap(refreshed.is_err(), Ordering::Relaxed);
        match refreshed {
            Ok(Reloaded::Unchanged) => {}
            Ok(Reloaded::Changed) => tracing::debug!("reloaded the token"),
            Err(_) if was_failing => {}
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_files::TestFiles;

    #[test]
    fn first_request_after_a_renewal_carries_the_new_token() {
        let files = TestFiles::new();
        let token = Token::load(files.write("token", "old")).unwrap();
        files.write("token", "new");
        std::thread::sleep(2 * limits::TOKEN_REREAD);
        assert_eq!(token.header(), "Bearer new");
    }
}
