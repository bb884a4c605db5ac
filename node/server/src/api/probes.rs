//! The endpoints of the HTTP listener: `/livez`, `/readyz` and `/metrics`. Also the health check of
//! the other listeners.

use std::{io::Read, net::IpAddr, sync::Arc};

use axum::{
    Extension, Router,
    extract::State,
    http::{
        HeaderMap, StatusCode,
        header::{ACCEPT, CONTENT_ENCODING, CONTENT_TYPE, UPGRADE, VARY},
    },
    response::{IntoResponse, Response},
    routing::get,
};
use flate2::{Compression, read::GzEncoder};
use ipnet::IpNet;
use metrics_exporter_prometheus::PrometheusHandle;
use rollcall_transport::Peer;
use tokio::sync::watch;

use crate::{gzip, health::Readiness};

/// The state of the probe and metrics handlers.
#[derive(Clone)]
pub(crate) struct ProbeState {
    pub(crate) readiness: watch::Receiver<Readiness>,
    pub(crate) metrics: PrometheusHandle,
    /// The public networks that may read the metrics.
    pub(crate) metrics_allow: Arc<[IpNet]>,
}

/// Returns the routes of the HTTP listener.
///
/// `/livez` returns 200 whenever the process responds. `/readyz` returns 200 with `ready` or
/// `degraded`, or 503 with one reason per line. `/metrics` returns 403 to a public address that
/// `metrics_allow` does not list.
pub(crate) fn router(pages: ProbeState) -> Router {
    Router::new()
        .route("/livez", get(async || "alive\n"))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(pages)
}

/// Returns the route of `GET /`, which cloud load balancers check by default on the port that they serve.
/// `page` responds to browsers and WebSocket clients instead.
pub(crate) fn root<R: IntoResponse>(
    readiness: watch::Receiver<Readiness>,
    page: impl Fn() -> Option<R> + Clone + Send + Sync + 'static,
) -> Router {
    let check = async move |headers: HeaderMap| {
        let wants_html =
            headers.get(ACCEPT).and_then(|it| it.to_str().ok()).is_some_and(|it| it.contains("text/html"));
        match page().filter(|_| wants_html || headers.contains_key(UPGRADE)) {
            Some(page) => page.into_response(),
            None if readiness.borrow().is_ready() => "ready\n".into_response(),
            None => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n").into_response(),
        }
    };
    Router::new().route("/", get(check.clone()).options(check))
}

async fn readyz(State(pages): State<ProbeState>) -> Response {
    let readiness = pages.readiness.borrow().clone();
    let status = if readiness.is_ready() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, format!("{readiness}\n")).into_response()
}

async fn metrics(
    State(pages): State<ProbeState>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
) -> Response {
    // This listener does not accept the PROXY protocol, so a client cannot choose its address.
    let from = peer.address.map(|address| address.ip().to_canonical());
    if !from.is_some_and(|from| is_private(from) || pages.metrics_allow.iter().any(|it| it.contains(&from))) {
        let from = from.map(|from| from.to_string()).unwrap_or_default();
        let message = format!("{from} is not a private address: add its network to `metrics_allow`\n");
        return (StatusCode::FORBIDDEN, message).into_response();
    }
    let text = pages.metrics.render();
    let plain = [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8"), (VARY, "accept-encoding")];
    let mut compressed = Vec::new();
    if gzip::is_accepted(&headers)
        && GzEncoder::new(text.as_bytes(), Compression::fast()).read_to_end(&mut compressed).is_ok()
    {
        return (plain, [(CONTENT_ENCODING, "gzip")], compressed).into_response();
    }
    (plain, text).into_response()
}

/// Returns whether `address` is unreachable from the internet. Many Kubernetes clusters give their
/// pods addresses from the shared range, 100.64.0.0/10.
fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(ip) => {
            ip.is_loopback()
                || ip.is_private()
                || ip.is_link_local()
                || matches!(ip.octets(), [100, 64..128, ..])
        }
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use axum::{body::Body, http::Request};
    use metrics_exporter_prometheus::PrometheusBuilder;
    use rollcall_transport::ConnectionBudget;
    use tower::ServiceExt;

    use super::*;

    async fn status(path: &str, from: &str) -> u16 {
        let pages = ProbeState {
            readiness: watch::channel(Readiness::Ready).1,
            metrics: PrometheusBuilder::new().build_recorder().handle(),
            metrics_allow: Arc::new(["192.0.2.0/24".parse().unwrap()]),
        };
        let address = Some(SocketAddr::new(from.parse().unwrap(), 1));
        let budget = ConnectionBudget::default();
        let peer = Peer { address, certificate: None, is_encrypted: false, retires_at: None, budget };
        let request = Request::get(path).extension(peer).body(Body::empty()).unwrap();
        router(pages).oneshot(request).await.unwrap().status().as_u16()
    }

    #[tokio::test]
    async fn metrics_are_served_only_to_private_and_listed_addresses() {
        let allowed = "127.0.0.1 10.1.2.3 172.31.0.1 192.168.0.1 169.254.1.1 100.64.0.1 100.127.255.255 ::1 \
                       fd00:244::1 fe80::1 ::ffff:10.1.2.3 192.0.2.7 ::ffff:192.0.2.7";
        for from in allowed.split(' ') {
            assert_eq!(status("/metrics", from).await, 200, "{from}");
        }
        for from in "203.0.113.7 172.32.0.1 100.63.0.1 100.128.0.1 2001:db8::1 ::ffff:203.0.113.7".split(' ')
        {
            assert_eq!(status("/metrics", from).await, 403, "{from}");
            assert_eq!([status("/livez", from).await, status("/readyz", from).await], [200; 2], "{from}");
        }
    }
}
