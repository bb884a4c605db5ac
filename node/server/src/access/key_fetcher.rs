//! Fetches remote JSON Web Key Sets in the background.
//!
//! A fetch happens every `KEYS_INTERVAL`, when a token is signed by an unknown key, and when the
//! configured URLs change. Each round fetches all key sets. Unless the URLs change, successful
//! rounds are at least `MIN_KEYS_INTERVAL` apart, so forged tokens cannot flood an issuer. Failed
//! rounds are retried with exponential backoff.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use metrics::counter;
use rollcall_transport::{ClientFiles, Connector, Trust};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{control::AccessControl, jwt::usable_keys, rule_files::RemoteKeySet};
use crate::{
    causes::innermost,
    limits::{
        ACCESS_FILE_BYTES, KEYS_FETCH_TIMEOUT, KEYS_INTERVAL, MAX_KEYS_RETRY, MIN_KEYS_INTERVAL,
        MIN_KEYS_RETRY,
    },
    telemetry::metric_names::KEY_FETCHES,
};

impl AccessControl {
    /// Keeps the remote key sets up to date until `stop` is cancelled. New keys take effect before
    /// the requests that wait for them are woken.
    pub(crate) async fn keep_fetching(self, stop: CancellationToken) {
        let Some(rules) = self.rules() else { return };
        let mut versions = self.versions();
        let mut failures = 0;
        loop {
            let urls = rules.urls();
            let mut all_fetched = true;
            for remote in urls.iter() {
                let result = fetch(remote).await;
                let outcome = if result.is_ok() { "done" } else { "failed" };
                counter!(KEY_FETCHES, "result" => outcome).increment(1);
                match result {
                    Ok(keys) if rules.fetched(&remote.url, keys.clone()) => {
                        let access = self.clone();
                        // The reload reads files. If it panics, the periodic reload tries again.
                        let _ = tokio::task::spawn_blocking(move || access.reload()).await;
                    }
                    Ok(_) => {}
                    Err(problem) => {
                        all_fetched = false;
                        tracing::warn!(
                            url = remote.url,
                            problem,
                            "failed to fetch a JWT key set; keeping the previous keys"
                        );
                    }
                }
            }
            self.tell_fetches();
            failures = if all_fetched { 0 } else { failures + 1 };
            let (min_delay, pause) = match failures {
                0 => (MIN_KEYS_INTERVAL, KEYS_INTERVAL),
                failures => (retry_backoff(failures), Duration::ZERO),
            };
            let is_due = async {
                sleep(min_delay).await;
                let _ = timeout(pause, self.key_missed()).await;
            };
            tokio::select! {
                () = stop.cancelled() => return,
                () = is_due => {}
                () = urls_changed(&mut versions, || *rules.urls() != *urls) => {}
            }
        }
    }
}

/// Returns the backoff after `failures` consecutive failed rounds.
fn retry_backoff(failures: u32) -> Duration {
    MIN_KEYS_RETRY.saturating_mul(1 << (failures - 1).min(16)).min(MAX_KEYS_RETRY)
}

/// Waits for a rule change after which `differ` returns true.
async fn urls_changed(versions: &mut tokio::sync::watch::Receiver<u64>, differ: impl Fn() -> bool) {
    while !differ() {
        if versions.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

async fn fetch(remote: &RemoteKeySet) -> Result<Bytes, String> {
    let remote = remote.clone();
    let prepared = tokio::task::spawn_blocking(move || {
        let Some(ca) = remote.ca else { return Ok((remote.url, Connector::system())) };
        let files = ClientFiles { trust: Trust::Authorities(ca), identity: None };
        Connector::with_tls(files).map(|connector| (remote.url, connector)).map_err(|error| error.to_string())
    });
    let (url, connector) = prepared.await.map_err(|error| error.to_string())??;
    let request = async {
        let uri = url.parse().map_err(|_| "the URL is malformed".to_owned())?;
        let client = Client::builder(TokioExecutor::new()).build::<_, Empty<Bytes>>(connector.for_web());
        let response = client.get(uri).await.map_err(|error| innermost(&error))?;
        if !response.status().is_success() {
            return Err(format!("the server responded with {}", response.status()));
        }
        let max_bytes = usize::try_from(ACCESS_FILE_BYTES).unwrap_or(usize::MAX);
        let body = Limited::new(response.into_body(), max_bytes)
            .collect()
            .await
            .map_err(|error| error.to_string())?;
        Ok(body.to_bytes())
    };
    let keys =
        timeout(KEYS_FETCH_TIMEOUT, request).await.map_err(|_| "the request timed out".to_owned())??;
    usable_keys(&keys)?;
    Ok(keys)
}
