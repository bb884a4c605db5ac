//! Fetches remote JSON Web Key Sets and discovery documents in the background.
//!
//! A fetch happens every `KEYS_INTERVAL`, when a token is signed by an unknown key, and when the
//! configured URLs change. Each round fetches all key sets. Unless the URLs change, successful
//! rounds are at least `MIN_KEYS_INTERVAL` apart, so forged tokens cannot flood an issuer. Failed
//! rounds are retried with exponential backoff, and leave the previous keys in use.

use std::{path::PathBuf, time::Duration};

use futures::future::join_all;
use metrics::{counter, gauge};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    control::AccessControl,
    discovery::{Fetched, Remote},
    key_cache::KeyCache,
    rule_files::RuleFiles,
};
use crate::{
    limits::{KEYS_INTERVAL, MAX_KEYS_RETRY, MIN_KEYS_INTERVAL, MIN_KEYS_RETRY},
    telemetry::metric_names::{ISSUERS_FAILING, KEY_FETCHES},
};

impl AccessControl {
    /// Keeps the remote key sets up to date until `stop` is cancelled. New keys take effect before
    /// the requests that wait for them are woken.
    pub(crate) async fn keep_fetching(self, data_dir: PathBuf, stop: CancellationToken) {
        let Some(rules) = self.rules() else { return };
        let cache = KeyCache::within(&data_dir);
        let mut versions = self.versions();
        let mut failures = 0;
        loop {
            let urls = rules.urls();
            self.begin_fetches();
            // Concurrently, so that an issuer that is down does not delay the keys of the others.
            let results = join_all(urls.iter().map(|remote| self.update(rules, remote, &cache))).await;
            let all_fetched = results.into_iter().all(|is_fetched| is_fetched);
            self.notify_keys_fetched();
            let failing = self.failing_issuers();
            for (keys, has_keys) in [("previous", true), ("none", false)] {
                let count = failing.iter().filter(|issuer| issuer.has_keys == has_keys).count();
                gauge!(ISSUERS_FAILING, "keys" => keys).set(count as f64);
            }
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

    /// Fetches from `remote` and applies any new keys. Returns whether the fetch succeeded.
    async fn update(&self, rules: &RuleFiles, remote: &Remote, cache: &KeyCache) -> bool {
        let result = remote.fetch().await;
        let is_fetched = result.is_ok();
        let outcome = if is_fetched { "done" } else { "failed" };
        counter!(KEY_FETCHES, "result" => outcome).increment(1);
        let result = match result {
            Ok(fetched) => {
                cache.save(&remote.source, &fetched).await;
                Ok(fetched)
            }
            Err(problem) => {
                let has_previous = matches!(rules.last_fetch(&remote.source), Some(Ok(_)));
                let saved = if has_previous { None } else { cache.load(&remote.source).await };
                let has_keys = has_previous || saved.is_some();
                let url = rollcall_transport::redact_url(&remote.source.to_string());
                tracing::warn!(url, problem, has_keys, "failed to fetch a JWT key set");
                saved.map(|saved| Fetched { failure: Some(problem.clone()), ..saved }).ok_or(problem)
            }
        };
        if rules.fetched(&remote.source, result) {
            let access = self.clone();
            // The reload reads files. If it panics, the periodic reload tries again.
            let _ = spawn_blocking(move || access.reload()).await;
        }
        is_fetched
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
