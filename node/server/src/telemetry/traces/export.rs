//! Exports spans in batches from a bounded queue. If the collector is unavailable, they are
//! dropped.
//!
//! The batch processor of `opentelemetry_sdk` does not expose how many spans its full queue has dropped,
//! which `rollcall_traces_dropped_total` counts.

use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithTonicConfig};
use opentelemetry_sdk::{
    Resource,
    trace::{SpanData, SpanExporter as _},
};
use rollcall_transport::{Connector, LogRate};
use thiserror::Error;
use tokio::{sync::mpsc, task::JoinHandle, time::timeout};
use tonic::transport::Endpoint;

use super::{Recording, TraceSettings, Traces};
use crate::{
    limits::{TRACE_BATCH, TRACE_EXPORT_INTERVAL, TRACE_EXPORT_TIMEOUT, TRACE_QUEUE},
    telemetry::metric_names::TRACES_DROPPED,
};

/// The trace exporter could not be created.
#[derive(Debug, Error)]
pub enum TraceError {
    /// The endpoint is not a valid URL.
    #[error("otlp_endpoint: `{0}` is not a valid URL")]
    Endpoint(String),
    /// The exporter rejected its configuration.
    #[error("otlp_endpoint: {0}")]
    Exporter(#[from] ExporterBuildError),
}

/// The export task, which runs until all [`Traces`] handles are dropped.
#[derive(Debug)]
pub struct Exporting {
    task: JoinHandle<()>,
}

impl Exporting {
    /// Waits up to `TRACE_EXPORT_TIMEOUT` for the remaining spans. Drop all [`Traces`] first.
    pub async fn finish(self) {
        let abort = self.task.abort_handle();
        if timeout(TRACE_EXPORT_TIMEOUT, self.task).await.is_err() {
            abort.abort();
        }
    }
}

/// Spawns the export task, which connects to the collector on first use. Must be called within a
/// Tokio runtime.
///
/// # Errors
/// Fails if the endpoint is not a valid URL or the exporter cannot be built.
pub fn start(settings: &TraceSettings, node: &str) -> Result<(Traces, Exporting), TraceError> {
    let connector = Connector::system();
    let endpoint = Endpoint::from_shared(connector.url(&settings.endpoint))
        .map_err(|_| TraceError::Endpoint(rollcall_transport::redact_url(&settings.endpoint)))?
        .timeout(TRACE_EXPORT_TIMEOUT);
    let channel = endpoint.connect_with_connector_lazy(connector);
    let mut exporter = SpanExporter::builder().with_tonic().with_channel(channel).build()?;
    let of_node = [
        KeyValue::new("service.instance.id", node.to_owned()),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
    ];
    exporter
        .set_resource(&Resource::builder().with_service_name("rollcall").with_attributes(of_node).build());
    let (spans, receiver) = mpsc::channel(TRACE_QUEUE);
    let task = tokio::spawn(export(exporter, receiver));
    Ok((Traces { recording: Some(Recording { sample: settings.sample, spans }) }, Exporting { task }))
}

async fn export(exporter: SpanExporter, mut spans: mpsc::Receiver<SpanData>) {
    // An unavailable collector fails every batch.
    let warnings = LogRate::every(Duration::from_secs(60));
    loop {
        let mut batch = Vec::with_capacity(TRACE_BATCH);
        if spans.recv_many(&mut batch, TRACE_BATCH).await == 0 {
            return;
        }
        let recorded = batch.len() as u64;
        let exported = timeout(TRACE_EXPORT_TIMEOUT, exporter.export(batch)).await;
        let error = match exported {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some("the request to the collector timed out".to_owned()),
        };
        if let Some(error) = error {
            metrics::counter!(TRACES_DROPPED).increment(recorded);
            if warnings.next().is_some() {
                tracing::warn!(error, spans = recorded, "failed to export traces; dropping spans");
            }
        }
        // Waiting yields larger batches, and fewer requests to an unavailable collector.
        if spans.len() < TRACE_BATCH {
            tokio::time::sleep(TRACE_EXPORT_INTERVAL).await;
        }
    }
}
