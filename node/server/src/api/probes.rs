//! The endpoints of the HTTP listener: `/livez`, `/readyz` and `/metrics`.

use axum::{
    Router,
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::get,
};
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::sync::watch;

use crate::health::Readiness;

/// The state of the probe and metrics handlers.
#[derive(Clone)]
pub(crate) struct ProbeState {
    pub(crate) readiness: watch::Receiver<Readiness>,
    pub(crate) metrics: PrometheusHandle,
}

/// Returns the routes of the HTTP listener.
///
/// `/livez` returns 200 whenever the process responds. `/readyz` returns 200 with `ready` or
/// `degraded`, or 503 with one reason per line.
pub(crate) fn router(pages: ProbeState) -> Router {
    Router::new()
        .route("/livez", get(async || "alive\n"))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(pages)
}

async fn readyz(State(pages): State<ProbeState>) -> Response {
    let readiness = pages.readiness.borrow().clone();
    let status = if readiness.is_ready() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, format!("{readiness}\n")).into_response()
}

async fn metrics(State(pages): State<ProbeState>) -> Response {
    let text = pages.metrics.render();
    ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}
