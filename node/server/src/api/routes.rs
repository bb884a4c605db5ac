//! The axum routes for callers. On the API port, they serve the Connect protocol, calls over WebSocket
//! and the console.

use std::sync::Arc;

use axum::{
    Router,
    extract::Request,
    middleware::from_fn_with_state,
    routing::{any, post},
};
use http::StatusCode;
use tokio::sync::watch;

use super::{
    browsers, console,
    grpc::{
        connect::{Connect, GrpcServices},
        invoke_socket::{self, InvokeSocket},
    },
    http::{CallRoute, call_route},
    login, openapi, probes, request_socket, websocket,
};
use crate::{access::AccessControl, config::Settings, health::Readiness, limits::MESSAGE_OVERHEAD_BYTES};

/// The dependencies of the routes.
pub(crate) struct ApiRoutes {
    /// The gRPC services, for requests that are translated into gRPC.
    pub(crate) grpc: GrpcServices,
    pub(crate) calls: Arc<CallRoute>,
    pub(crate) access: AccessControl,
    pub(crate) settings: Arc<Settings>,
    pub(crate) readiness: watch::Receiver<Readiness>,
}

/// Builds the router for all requests that are neither gRPC nor HTTP calls.
pub(crate) fn routes(api: ApiRoutes) -> Router {
    let socket = InvokeSocket {
        grpc: api.grpc.clone(),
        origins: api.access.origins().clone(),
        request_timeout: api.settings.connections.request_timeout,
        message_bytes: api.settings.calls.max_payload_bytes + MESSAGE_OVERHEAD_BYTES,
    };
    let connect = Connect {
        grpc: api.grpc,
        max_payload_bytes: api.settings.calls.max_payload_bytes,
        request_timeout: api.settings.connections.request_timeout,
    };
    // Only these methods are unsafe to repeat.
    let unrepeatable = Router::new()
        .route("/rollcall.v1.InvokeService/Broadcast", post(Connect::serve))
        .route("/rollcall.v1.CommandService/ResumeRollout", post(Connect::serve))
        .route("/rollcall.v1.StreamService/StreamReply", post(Connect::serve))
        .with_state(connect.clone())
        .merge(http_calls(api.calls));
    let console = if api.settings.console { console::routes(api.access.clone()) } else { Router::new() };
    Router::new()
        .route(call_route::PATH, any(call_route::only_post))
        .route(invoke_socket::PATH, any(InvokeSocket::serve).with_state(socket))
        .fallback(Connect::serve)
        .with_state(connect)
        .merge(request_socket::routes(unrepeatable, api.access.origins().clone()))
        .merge(console)
        .merge(probes::root(api.readiness, move || api.settings.console.then(console::redirect)))
        .merge(login::routes(api.access.clone()))
        .merge(openapi::routes())
        .layer(from_fn_with_state(api.access.origins().clone(), browsers::inform))
}

fn http_calls(calls: Arc<CallRoute>) -> Router {
    let serve = move |request: Request| async move { calls.serve(request).await };
    Router::new().route(call_route::PATH, post(serve))
}

/// Builds the routes on the device port that browsers need for a device's calls: the CORS preflight, and
/// the WebSocket for requests. Also adds the health check.
pub(crate) fn device_calls(
    calls: Arc<CallRoute>,
    access: &AccessControl,
    readiness: watch::Receiver<Readiness>,
) -> Router {
    let hint = any(async || (StatusCode::NOT_FOUND, websocket::OTHER_PATHS));
    Router::new()
        .route(call_route::PATH, hint)
        .route_layer(from_fn_with_state(access.origins().clone(), browsers::inform))
        .merge(request_socket::routes(http_calls(calls), access.origins().clone()))
        .merge(probes::root(readiness, || Some((StatusCode::NOT_FOUND, websocket::OTHER_PATHS))))
}
