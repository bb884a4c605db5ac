//! The global metrics recorder, which the HTTP listener renders for Prometheus.

use std::sync::{Mutex, PoisonError};

use metrics::{SetRecorderError, counter};
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
use rollcall_logging::ErrorCounter;
use thiserror::Error;

use super::{label_escaping::EscapeLabels, metric_names::LOG_LINES_DROPPED};
use crate::limits::{COUNT_BUCKETS, METRICS_UPKEEP, SECONDS_BUCKETS};

/// The metrics recorder could not be installed.
#[derive(Debug, Error)]
#[error("cannot install the metrics recorder: {0}")]
pub struct RecorderError(#[from] BuildError);

/// Installs the global recorder and returns its handle. Later calls return the same handle.
///
/// # Errors
/// Fails if a different recorder is already installed.
pub fn install() -> Result<PrometheusHandle, RecorderError> {
    static INSTALLED: Mutex<Option<PrometheusHandle>> = Mutex::new(None);
    let mut installed = INSTALLED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(handle) = &*installed {
        return Ok(handle.clone());
    }
    let recorder = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), SECONDS_BUCKETS)?
        .set_buckets_for_metric(Matcher::Suffix("_changes".to_owned()), COUNT_BUCKETS)?
        .build_recorder();
    let handle = recorder.handle();
    metrics::set_global_recorder(EscapeLabels(recorder))
        .map_err(|SetRecorderError(EscapeLabels(recorder))| BuildError::from(SetRecorderError(recorder)))?;
    Ok(installed.insert(handle).clone())
}

/// Periodically compacts histograms and updates the count of dropped log lines. Never returns.
pub async fn keep_up(handle: PrometheusHandle, dropped: Option<ErrorCounter>) {
    let mut ticks = tokio::time::interval(METRICS_UPKEEP);
    loop {
        ticks.tick().await;
        handle.run_upkeep();
        if let Some(dropped) = &dropped {
            counter!(LOG_LINES_DROPPED).absolute(dropped.dropped_lines() as u64);
        }
    }
}
