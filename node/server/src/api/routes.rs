//! The axum routes for callers. On the API port, they serve the Connect protocol, calls over WebSocket
//! and the console.

use std::sync::Arc;

use axum::{Router, middleware::from_fn_with_state, routing::any};
use http::StatusCode;

use super::{
    browsers, console,
    grpc::{
        connect::{Connect, GrpcServices},
        invoke_socket::{self, InvokeSocket},
    },
    http::call_route,
    login, openapi, websocket,
};
use crate::{access::AccessControl, config::Settings, limits::MESSAGE_OVERHEAD_BYTES};

/// The dependencies of the routes.
pub(crate) struct ApiRoutes {
    /// The gRPC services, for requests that are translated into gRPC.
    pub(crate) grpc: GrpcServices,
    pub(crate) access: AccessControl,
    pub(crate) settings: Arc<Settings>,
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
    let console = if api.settings.console { console::routes(api.access.clone()) } else { Router::new() };
    Router::new()
        .route(call_route::PATH, any(call_route::only_post))
        .route(invoke_socket::PATH, any(InvokeSocket::serve).with_state(socket))
        .fallback(Connect::serve)
        .with_state(connect)
        .merge(console)
        .merge(login::routes(api.access.clone()))
        .merge(openapi::routes())
        .layer(from_fn_with_state(api.access.origins().clone(), browsers::inform))
}

/// Builds the route that responds to the CORS preflight of a device's call on the device port.
pub(crate) fn device_call_preflight(access: &AccessControl) -> Router {
    let hint = any(async || (StatusCode::NOT_FOUND, websocket::OTHER_PATHS));
    Router::new()
        .route(call_route::PATH, hint)
        .route_layer(from_fn_with_state(access.origins().clone(), browsers::inform))
}
