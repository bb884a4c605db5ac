//! Assembles the services, middleware and connection limits of each listener.

use std::sync::Arc;

use axum::Router as Routes;
use http::HeaderMap;
use rollcall_proto::{
    FILE_DESCRIPTOR_SET,
    api::{
        cluster_service_server::ClusterServiceServer, command_service_server::CommandServiceServer,
        diagnosis_service_server::DiagnosisServiceServer, registry_service_server::RegistryServiceServer,
        stream_service_server::StreamServiceServer,
    },
    peer::{
        event_relay_service_server::EventRelayServiceServer,
        invitation_service_server::InvitationServiceServer, status_service_server::StatusServiceServer,
        usage_service_server::UsageServiceServer,
    },
};
use rollcall_registry::{Registrar, Registry};
use rollcall_router::{
    LINK_METHOD, Router, TransportKind,
    limits::{LINK_FRAME_BYTES, UNSENT_BYTES},
};
use rollcall_transport::{Incoming, Peer, critical_task};
use tokio::{sync::watch, task::JoinHandle};
use tokio_util::sync::CancellationToken;
use tonic::service::{InterceptorLayer, Routes as GrpcRoutes};
use tonic_health::pb::health_server::HealthServer;
use tower::Layer;

use crate::{
    api::{
        Port,
        grpc::{
            ATTACH, AccessLayer, ClusterApi, CommandApi, DeadlineLayer, DeviceApi, DiagnosisApi,
            DrainSignals, EnrolRoute, EventApi, EventRelayApi, HealthApi, INVOKE, INVOKE_STREAM,
            InvitationApi, InvokeApi, InvokeServer, LocalDiagnosis, OtherNodes, ReadTimeoutLayer,
            RegistryApi, RequestLayer, RouteExplainer, SingleMethod, StatusApi, StreamApi, UnaryCallLayer,
            UnaryCalls, UnreadResponsesLayer, UsageApi, connect, reflection,
        },
        http::CallRoute,
        probes::{self, ProbeState},
        routes::{self, ApiRoutes},
        websocket::WebSocketDevices,
    },
    calls::{CallOptions, CallRecorder, CallService, OpenStreams, policy::Policies},
    config::{ConnectionLimits, Settings},
    device_commands::DeviceCommands,
    devices::DeviceBridge,
    events::{EventHub, Receipts},
    health::{DrainControl, Readiness},
    limits::{
        CONNECTION_WINDOW_BYTES, DEVICE_FRAME_BYTES, DEVICE_STREAMS, FRAME_BYTES, HTTP1_IDLE_TIMEOUT,
        KEEPALIVE_INTERVAL, MESSAGE_OVERHEAD_BYTES, PAGE_STREAMS, RELAY_LIST_BYTES, STREAM_WINDOW_BYTES,
        UNAUTHENTICATED_MESSAGE_BYTES,
    },
    listener::{self, ServerOptions, serve},
    namespace_usage::NamespaceUsage,
    security::{PeerNames, is_misdirected},
    telemetry::{GrpcMetricsLayer, traces::Traces},
    webhook::WebhookTargets,
};

/// The only public API method that is also served on the peer listener.
const GET_CLUSTER: &str = "/rollcall.v1.ClusterService/GetCluster";

/// The task of a running server.
pub(super) type Running = JoinHandle<()>;

/// The dependencies of the API server.
pub(super) struct Api {
    pub(super) cluster: Registry,
    pub(super) router: Router<Registry>,
    pub(super) events: EventHub,
    pub(super) webhooks: WebhookTargets,
    pub(super) policies: Policies,
    pub(super) recorder: CallRecorder,
    pub(super) diagnosis: LocalDiagnosis,
    pub(super) commands: DeviceCommands,
    pub(super) settings: Arc<Settings>,
    pub(super) traces: Traces,
    pub(super) drain_control: DrainControl,
    pub(super) readiness: watch::Receiver<Readiness>,
    /// The client for querying other nodes.
    pub(super) others: OtherNodes,
    /// Closes connections when draining starts, and the remaining streams when it ends.
    pub(super) closing: DrainSignals,
    pub(super) access: AccessLayer,
}

/// Spawns the API server, which runs until the node drains and its connections have closed. Also
/// returns the call service, for other listeners to share.
pub(super) fn serve_api(incoming: Incoming, api: Api) -> (Running, CallService) {
    let (calls, max_age) = (api.settings.calls, api.settings.max_connection_age);
    let message_bytes = calls.max_payload_bytes + MESSAGE_OVERHEAD_BYTES;
    let limits = api.settings.connections;
    let options = CallOptions {
        policies: api.policies.clone(),
        limits: calls,
        rates: api.settings.rates,
        recorder: api.recorder,
        traces: api.traces,
        drained: api.closing.drained.clone(),
        streams: api.closing.streams.clone(),
    };
    let calls = CallService::new(api.router.clone(), api.cluster.view().clone(), options);
    let invoke = InvokeApi::new(calls.clone(), api.closing.clone());
    let cluster = ClusterApi {
        access: api.access.admission().control().clone(),
        cluster: api.cluster.clone(),
        router: api.router.clone(),
        calls: api.diagnosis.calls.clone(),
        readiness: api.readiness.clone(),
        drain_control: api.drain_control,
        drained: api.closing.drained.clone(),
        settings: Arc::clone(&api.settings),
        others: api.others.clone(),
    };
    let usage = NamespaceUsage {
        view: api.cluster.view().clone(),
        commands: api.commands.clone(),
        events: api.events.clone(),
        policies: api.policies.clone(),
    };
    let commands =
        CommandApi::new(api.cluster.clone(), api.router.clone(), api.commands, api.closing.clone());
    let routes = RouteExplainer {
        cluster: api.cluster.clone(),
        router: api.router.clone(),
        others: api.others.clone(),
        calls: calls.clone(),
        access: api.access.admission().control().clone(),
    };
    let diagnosis =
        DiagnosisApi { local: api.diagnosis, others: api.others.clone(), cluster: cluster.clone() };
    let mut services = GrpcRoutes::builder();
    services
        .add_service(InvokeServer::new(invoke, message_bytes))
        .add_service(
            StreamServiceServer::new(StreamApi {
                calls: calls.clone(),
                cluster: api.cluster.clone(),
                others: api.others.clone(),
            })
            .max_decoding_message_size(message_bytes),
        )
        .add_service(
            InvitationServiceServer::new(InvitationApi::new(api.cluster.clone()))
                .max_decoding_message_size(UNAUTHENTICATED_MESSAGE_BYTES),
        )
        .add_service(EventApi::new(api.events, api.cluster.clone(), api.router.clone(), api.closing.clone()))
        .add_service(RegistryServiceServer::new(RegistryApi::new(
            api.cluster,
            api.router,
            api.others,
            api.webhooks,
            usage,
            routes,
            api.closing.clone(),
        )))
        .add_service(DiagnosisServiceServer::new(diagnosis))
        .add_service(CommandServiceServer::new(commands))
        .add_service(ClusterServiceServer::new(cluster))
        .add_service(
            HealthServer::new(HealthApi::new(api.readiness.clone()))
                .max_decoding_message_size(UNAUTHENTICATED_MESSAGE_BYTES),
        );
    reflection::add_to(&mut services);
    let metrics = GrpcMetricsLayer::new(
        FILE_DESCRIPTOR_SET,
        &[
            "rollcall.v1.InvokeService",
            "rollcall.v1.StreamService",
            "rollcall.v1.RegistryService",
            "rollcall.v1.CommandService",
            "rollcall.v1.ClusterService",
            "rollcall.v1.EventService",
            "rollcall.v1.DiagnosisService",
        ],
    );
    let unary_calls = UnaryCallLayer::new(UnaryCalls {
        calls: calls.clone(),
        admission: api.access.admission().clone(),
        metrics: metrics.method(INVOKE),
        request_timeout: limits.request_timeout,
        message_bytes,
    });
    let layers = (
        metrics,
        UnreadResponsesLayer,
        DeadlineLayer,
        api.access.clone(),
        ReadTimeoutLayer::new(limits.request_timeout),
        RequestLayer::new(message_bytes),
    );
    let grpc = layers.layer(services.routes().prepare());
    let by_http = Arc::new(CallRoute::new(calls.clone(), api.access.admission().clone(), &api.settings));
    let routes = routes::routes(ApiRoutes {
        grpc: connect::grpc_services(grpc.clone()),
        calls: Arc::clone(&by_http),
        access: api.access.admission().control().clone(),
        settings: api.settings,
        readiness: api.readiness,
    });
    let options = ServerOptions {
        limits,
        streams: Some(limits.streams),
        frame_bytes: FRAME_BYTES,
        unsent_bytes: None,
        stream_window_bytes: STREAM_WINDOW_BYTES,
        keepalive: KEEPALIVE_INTERVAL,
        inline: &[INVOKE, INVOKE_STREAM],
        idle: HTTP1_IDLE_TIMEOUT,
        retirement: Some(listener::Retirement { max_age }),
    };
    let port = Port::new(unary_calls.layer(grpc), routes).with_calls(Arc::clone(&by_http));
    let DrainSignals { draining, last_requests, .. } = api.closing;
    let serving = listener::serve_with_fast_path(incoming, port, by_http, options, draining, last_requests);
    (tokio::spawn(critical_task(serving)), calls)
}

/// Spawns the device server, which runs until `stop` is cancelled and its connections have closed.
pub(super) fn serve_devices(
    incoming: Incoming,
    (router, cluster, calls): (Router<Registry>, Registry, CallService),
    settings: &Settings,
    access: AccessLayer,
    mqtt: Routes,
    readiness: watch::Receiver<Readiness>,
    stop: CancellationToken,
) -> Running {
    let (limits, message_bytes) =
        (&settings.connections, settings.calls.max_payload_bytes + MESSAGE_OVERHEAD_BYTES);
    let bridge = |heartbeat| DeviceBridge::new(router.clone(), limits.devices, heartbeat);
    let devices = bridge(settings.websocket_heartbeat).with_transport(TransportKind::WebSocket);
    let (admission, request_timeout) = (access.admission().clone(), limits.request_timeout);
    let enrol = EnrolRoute { cluster: cluster.clone(), admission: admission.clone(), request_timeout };
    let callers = admission.clone().for_device_calls();
    let by_http = Arc::new(CallRoute::new(calls.clone(), callers.clone(), settings));
    let from_browsers = routes::device_calls(Arc::clone(&by_http), admission.control(), readiness);
    let routes = WebSocketDevices { devices, admission, message_bytes }
        .routes()
        .merge(enrol.routes())
        .merge(mqtt)
        .merge(from_browsers);
    let devices = bridge(settings.heartbeat_interval);
    let devices = DeviceApi::new(devices, cluster, message_bytes);
    let metrics = GrpcMetricsLayer::new(FILE_DESCRIPTOR_SET, &["rollcall.device.v1.DeviceService"]);
    let unary_calls = UnaryCallLayer::new(UnaryCalls {
        calls,
        admission: callers,
        metrics: GrpcMetricsLayer::new(FILE_DESCRIPTOR_SET, &["rollcall.v1.InvokeService"]).method(INVOKE),
        request_timeout,
        message_bytes,
    });
    let grpc = (metrics, DeadlineLayer, access).layer(GrpcRoutes::new(devices).prepare());
    let options = ServerOptions {
        limits: *limits,
        streams: Some(DEVICE_STREAMS),
        frame_bytes: DEVICE_FRAME_BYTES,
        unsent_bytes: Some(UNSENT_BYTES),
        // A device's stream is read continuously, so a large window costs no memory.
        stream_window_bytes: CONNECTION_WINDOW_BYTES,
        keepalive: settings.device_keepalive(),
        inline: &[ATTACH],
        idle: HTTP1_IDLE_TIMEOUT,
        retirement: None,
    };
    let port = Port::new(unary_calls.layer(grpc), routes).with_calls(by_http);
    tokio::spawn(critical_task(serve(incoming, port, options, stop)))
}

impl listener::PeerCheck for PeerNames {
    fn admits(&self, peer: &Peer) -> bool {
        peer.certificate.as_ref().is_none_or(|certificate| self.cluster.check_peer(certificate).is_ok())
    }

    fn is_misdirected(&self, headers: &HeaderMap) -> bool {
        is_misdirected(&self.cluster, headers)
    }
}

/// Spawns the peer server, which runs until `stop` is cancelled and its connections have closed.
pub(super) fn serve_peers(
    incoming: Incoming,
    diagnosis: LocalDiagnosis,
    (streams, receipts): (OpenStreams, Receipts),
    (cluster_api, policies, relay): (ClusterApi, Policies, EventRelayApi),
    limits: &ConnectionLimits,
    stop: CancellationToken,
) -> Running {
    let cluster = diagnosis.cluster.clone();
    let routes = cluster.peer_routes().add_service(diagnosis.router.link_service());
    let status = StatusApi { local: diagnosis, streams, cluster: cluster_api.clone(), receipts };
    let routes = routes.add_service(StatusServiceServer::new(status));
    let usage = UsageApi { cluster: cluster.clone(), policies };
    let routes = routes.add_service(UsageServiceServer::new(usage));
    let relay = EventRelayServiceServer::new(relay).max_decoding_message_size(RELAY_LIST_BYTES);
    let routes = routes.add_service(relay);
    // Expose only this method. A node's certificate must not grant administrative access.
    let routes = routes.add_service(SingleMethod::new(ClusterServiceServer::new(cluster_api), GET_CLUSTER));
    let names = PeerNames { cluster };
    let layers = (InterceptorLayer::new(names.clone()), ReadTimeoutLayer::new(limits.request_timeout));
    let grpc = layers.layer(routes.prepare());
    let options = ServerOptions {
        limits: *limits,
        streams: None,
        frame_bytes: LINK_FRAME_BYTES,
        unsent_bytes: Some(UNSENT_BYTES),
        stream_window_bytes: STREAM_WINDOW_BYTES,
        keepalive: KEEPALIVE_INTERVAL,
        inline: &[LINK_METHOD],
        idle: HTTP1_IDLE_TIMEOUT,
        retirement: None,
    };
    let port = Port::new(grpc, Routes::new());
    let peers = listener::Peers { consensus: names.cluster.runtime().clone(), check: Arc::new(names) };
    tokio::spawn(critical_task(listener::serve_peers(incoming, port, options, stop, peers)))
}

/// Spawns the server for health probes and metrics, which runs until it is aborted.
pub(super) fn serve_pages(incoming: Incoming, pages: ProbeState, limits: ConnectionLimits) -> Running {
    // Use a short idle timeout, or connections leaked by scrapers would exhaust the per-address
    // connection limit.
    let idle = limits.request_timeout;
    let options = ServerOptions {
        limits,
        streams: Some(PAGE_STREAMS),
        frame_bytes: FRAME_BYTES,
        unsent_bytes: None,
        stream_window_bytes: STREAM_WINDOW_BYTES,
        keepalive: KEEPALIVE_INTERVAL,
        inline: &[],
        idle,
        retirement: None,
    };
    tokio::spawn(critical_task(serve(incoming, probes::router(pages), options, CancellationToken::new())))
}
