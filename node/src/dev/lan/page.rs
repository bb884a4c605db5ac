//! Serves the page that turns a phone's browser into a device, and the JavaScript package.
//!
//! The files contain no secret. The page reads the token from the fragment of its link, which
//! browsers do not send.

use axum::{Router, extract::Path, response::IntoResponse, routing::get};
use http::{StatusCode, header};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto::Builder,
    service::TowerToHyperService,
};
use include_dir::{Dir, include_dir};
use serde_json::Value;
use tokio::{net::TcpStream, time::timeout};

use crate::dev::{layout::Layout, limits};

static PACKAGE: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../agent/js/src");

const JAVASCRIPT: &str = "text/javascript; charset=utf-8";
const CONTENT_SECURITY_POLICY: &str = "default-src 'self'; connect-src 'self' ws:; frame-ancestors 'none'";

pub(super) fn routes(layout: &Layout) -> Router {
    let ports: Value = layout.nodes.iter().map(|node| node.device).collect();
    let ports = ports.to_string();
    let fixed = |kind: &'static str, body: &'static str| get(move || async move { file(kind, body) });
    Router::new()
        .route("/", fixed("text/html; charset=utf-8", include_str!("../../../phone/index.html")))
        .route("/style.css", fixed("text/css; charset=utf-8", include_str!("../../../phone/style.css")))
        .route("/main.js", fixed(JAVASCRIPT, include_str!("../../../phone/main.js")))
        .route("/ports.json", get(move || async move { file("application/json", ports) }))
        .route("/agent/js/src/{*name}", get(package_file))
}

/// Serves a module. There are dozens, so browsers may cache them for the length of a trial.
async fn package_file(Path(name): Path<String>) -> impl IntoResponse {
    let headers = [(header::CONTENT_TYPE, JAVASCRIPT), (header::CACHE_CONTROL, "max-age=600")];
    PACKAGE.get_file(name).map(|found| (headers, found.contents())).ok_or(StatusCode::NOT_FOUND)
}

fn file(kind: &'static str, body: impl IntoResponse) -> impl IntoResponse {
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (headers, body)
}

pub(super) async fn serve(client: TcpStream, routes: Router) {
    let server = Builder::new(TokioExecutor::new()).http1_only();
    let connection = server.serve_connection(TokioIo::new(client), TowerToHyperService::new(routes));
    tokio::pin!(connection);
    if timeout(limits::PAGE_CONNECTION_AGE, connection.as_mut()).await.is_err() {
        // Let a response finish, because browsers do not retry a truncated module.
        connection.as_mut().graceful_shutdown();
        let _ = timeout(limits::PAGE_CONNECTION_AGE, connection).await;
    }
}
