//! Runs a node from startup to shutdown. The parent module describes the phases.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures::future::{join_all, join3};
use metrics_exporter_prometheus::PrometheusHandle;
use rollcall_logging::LogGuard;
use rollcall_registry::{LogBounds, MembershipChange, Registrar, Registry, RegistryConfig};
use rollcall_router::{Router, RouterConfig};
use rollcall_transport::{ConnectRate, IdentityLimiter, MemoryBudget, critical_task, incoming};
use tokio::{
    sync::{Semaphore, watch},
    task::JoinHandle,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    Bound,
    auto_rebalance::rebalance_forever,
    checks,
    consensus_runtime::ConsensusRuntime,
    end::{Ended, ServeError},
    event_followers, files,
    gauges::{keep_gauges_of_cluster, keep_gauges_of_fleet, keep_gauges_of_process},
    leave_on_stop::leave_if_configured,
    listener_options,
    listeners::Port,
    policy_upkeep, prestop_socket,
    servers::{Api, Running, serve_api, serve_devices, serve_pages, serve_peers},
    stored_rules, transfers, unsent_replies,
};
use crate::{
    access::{AccessControl, RequestRateLimiter},
    api::{
        grpc::{
            AccessLayer, ClusterApi, DrainSignals, EventRelayApi, LocalDiagnosis, OtherNodes, RolloutSurveyor,
        },
        http::DeniedCallRecorder,
        mqtt::{self, Mqtt},
        probes::ProbeState,
        sekiro::{self, Sekiro},
    },
    calls::{CallRecorder, policy::Policies},
    config::{LeaveOnStop, Settings},
    device_commands::DeviceCommands,
    events::{EventHub, Receipts},
    health::{
        DrainControl, Readiness,
        drain_control::StopRequests,
        readiness::{Progress, update_periodically},
    },
    limits::{
        CLOSE_GRACE, COMMANDS_SETTLE, DIAGNOSIS_SCANS, HTTP1_HANDOVER, UNSENT_REPLIES_POLL,
        UNSENT_REPLIES_STALL,
    },
    logging,
    namespace_usage::NamespaceUsage,
    security::{self, Certificates},
    telemetry::{
        AccessLogFile, CallStats, metric_names,
        traces::{self, Exporting, Traces},
    },
    webhook::{FailingWebhooks, Posting, WebhookTargets},
};

/// Runs a node until it has drained after `stop` is cancelled, is removed from its cluster, or hits
/// a fatal error.
///
/// # Errors
/// Fails if the node cannot start or has to stop.
pub async fn serve(
    settings: Settings,
    metrics: PrometheusHandle,
    stop: CancellationToken,
) -> Result<Ended, ServeError> {
    metric_names::describe(&settings.name, settings.calls.max_timeout);
    rollcall_registry::metrics::describe();
    rollcall_transport::metrics::describe();
    checks::warn_of_file_limit();
    files::grow_descriptor_table();
    checks::warn_of_exposed_files(&settings);
    let certificates = Certificates::load(&settings)?;
    let access = security::access(&settings, certificates.services.clone())?;
    let webhooks = WebhookTargets::load(&settings.webhooks)?;
    let secured = (certificates, access);
    let bound = Bound::bind(&settings.listen)?;
    let consensus = ConsensusRuntime::start()?;
    let mut config = cluster_config(&settings, &bound, &secured.0);
    let is_too_late = settings.bootstrap_expect > 0
        && settings.bootstrap_until.is_some_and(|until| std::time::SystemTime::now() > until);
    if is_too_late {
        config.bootstrap_expect = 0;
    }
    let has_no_way_in = config.join.is_empty() && config.bootstrap_expect == 0;
    let cluster = consensus.run(Registry::start(config)).await?.map_err(ServeError::Start)?;
    if is_too_late && cluster.status().cluster_id.is_none() {
        tracing::warn!(
            "this node has no data, and `bootstrap_until` has passed, so it only joins an existing cluster. If \
             all disks are lost, restore a backup. To start empty, remove that setting, or reinstall the chart"
        );
    }
    if has_no_way_in && cluster.status().cluster_id.is_none() {
        cluster.shutdown().await;
        return Err(ServeError::Nowhere { data_dir: settings.data_dir.display().to_string() });
    }
    tokio::spawn(checks::warn_of_slow_disk(settings.data_dir.clone()));
    tokio::spawn(checks::warn_of_names(settings.join.iter().map(ToString::to_string).collect()));
    let memory = MemoryBudget::new(settings.memory.clients as u64);
    let events = EventHub::new(&settings.name, memory.clone());
    let router =
        Router::new(router_config(&settings, &secured.0, &events, memory), Arc::new(cluster.clone()));
    cluster.observe(router.observer());
    let node = Node::start(settings, metrics, bound, secured, cluster, (router, events, webhooks), stop)?;
    node.run().await
}

fn cluster_config(settings: &Settings, bound: &Bound, certificates: &Certificates) -> RegistryConfig {
    RegistryConfig {
        name: settings.name.clone(),
        data_dir: settings.data_dir.clone(),
        join: settings.join.iter().map(ToString::to_string).collect(),
        bootstrap_expect: settings.bootstrap_expect,
        advertise: bound.advertised(&settings.advertise),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        registration: settings.registration,
        voters: settings.voters,
        never_votes: settings.never_votes,
        ephemeral: settings.replace_lost_disk || settings.leave_on_stop == LeaveOnStop::Always,
        learner_ttl: settings.learner_ttl,
        max_feature_level: settings.max_feature_level,
        log_bounds: LogBounds::default(),
        connector: certificates.connector.clone(),
    }
}

fn router_config(
    settings: &Settings,
    certificates: &Certificates,
    events: &EventHub,
    memory: MemoryBudget,
) -> RouterConfig {
    RouterConfig {
        node_name: settings.name.clone(),
        heartbeat_interval: settings.heartbeat_interval,
        max_heartbeat: settings.max_heartbeat,
        silent_after: settings.silent_after,
        memory,
        reply_memory_bytes: settings.memory.replies,
        resume_window: settings.resume_window,
        max_payload_bytes: settings.calls.max_payload_bytes,
        connects_per_second: *settings.connect_rate.start(),
        connect_rate: Some(ConnectRate::new(settings.connect_rate.clone())),
        devices_per_connection: settings.connections.devices,
        isolation: settings.isolation,
        connector: certificates.connector.clone(),
        events: Some(Arc::new(events.clone())),
        ..RouterConfig::default()
    }
}

/// The ports that start listening once the node has joined.
struct ServicePorts {
    api: Port,
    device: Port,
    mqtt: Option<Port>,
    sekiro: Option<Port>,
}

/// A started node, whose peer and HTTP listeners are already serving.
struct Node {
    settings: Arc<Settings>,
    cluster: Registry,
    router: Router<Registry>,
    events: EventHub,
    receipts: Receipts,
    webhooks: WebhookTargets,
    posting: Posting,
    policies: Policies,
    diagnosis: LocalDiagnosis,
    /// Flushes the access log file when the node stops.
    _access_log: Option<LogGuard>,
    commands: DeviceCommands,
    /// The task that delivers device commands.
    delivery: Vec<Running>,
    certificates: Certificates,
    access: AccessControl,
    ports: Option<ServicePorts>,
    progress: watch::Sender<Progress>,
    readiness: watch::Receiver<Readiness>,
    drain_control: DrainControl,
    others: OtherNodes,
    /// Cancelled to stop accepting devices.
    close_devices: CancellationToken,
    /// Closes API connections when draining starts, and the remaining streams when it ends.
    close_api: DrainSignals,
    /// Cancelled to stop the peer listener and the background tasks.
    close_rest: CancellationToken,
    servers: Vec<Running>,
    peers: Vec<Running>,
    http: JoinHandle<()>,
    traces: Traces,
    exporting: Option<Exporting>,
}

impl Node {
    fn start(
        settings: Settings,
        metrics: PrometheusHandle,
        bound: Bound,
        (certificates, access): (Certificates, AccessControl),
        cluster: Registry,
        (router, events, webhooks): (Router<Registry>, EventHub, WebhookTargets),
        stop: CancellationToken,
    ) -> Result<Self, ServeError> {
        let (progress, progressed) = watch::channel(Progress::default());
        let (readiness_sender, readiness) = watch::channel(Readiness::NotReady(vec!["starting".to_owned()]));
        let close_rest = CancellationToken::new();
        tokio::spawn(critical_task(update_periodically(
            cluster.clone(),
            router.clone(),
            certificates.connector.clone(),
            progressed,
            readiness_sender,
            close_rest.clone(),
        )));
        let mut background = vec![
            tokio::spawn(keep_gauges_of_cluster(cluster.clone())),
            tokio::spawn(keep_gauges_of_fleet(cluster.view().clone())),
            tokio::spawn(keep_gauges_of_process(settings.data_dir.clone())),
            event_followers::start(events.clone(), &cluster, &router, &certificates.connector),
        ];
        let policies = Policies::new(cluster.view().clone(), settings.calls);
        let commands = DeviceCommands::new(&cluster, policies.clone(), access.clone());
        let usage = NamespaceUsage {
            view: cluster.view().clone(),
            commands: commands.clone(),
            events: events.clone(),
            policies: policies.clone(),
        };
        background.push(tokio::spawn(usage.update_gauges()));
        let upkeep =
            policy_upkeep::keep_up(policies.clone(), cluster.clone(), certificates.connector.clone());
        background.push(tokio::spawn(critical_task(upkeep)));
        let (zoned, zone) = (cluster.clone(), settings.zone.clone());
        background.push(tokio::spawn(async move { zoned.record_zone(&zone).await }));
        if let Some(per_second) = settings.rebalance {
            background.push(tokio::spawn(rebalance_forever(cluster.clone(), router.clone(), per_second)));
        }
        let access_log =
            settings.access_log_file.as_deref().map(|path| AccessLogFile::open(path, &settings.name));
        let (access_log, access_log_guard) = access_log.transpose()?.unzip();
        let diagnosis = LocalDiagnosis {
            cluster: cluster.clone(),
            router: router.clone(),
            calls: CallStats::new(settings.access_log, access_log),
            policies: policies.clone(),
            webhooks: FailingWebhooks::default(),
            scans: Arc::new(Semaphore::new(DIAGNOSIS_SCANS)),
        };
        let Bound { api, device, peer, http, mqtt, sekiro, prestop } = bound;
        tracing::info!(
            api = %api.address, device = %device.address, peer = %peer.address, http = %http.address,
            mqtt = mqtt.as_ref().map(|port| tracing::field::display(port.address)),
            sekiro = sekiro.as_ref().map(|port| tracing::field::display(port.address)),
            name = settings.name, "ports are bound"
        );
        let (traces, exporting) = match &settings.traces {
            None => (Traces::default(), None),
            Some(to) => {
                traces::start(to, &settings.name).map(|(traces, exporting)| (traces, Some(exporting)))?
            }
        };
        let settings = Arc::new(settings);
        let drain_control = DrainControl {
            cluster: cluster.clone(),
            progress: progress.clone(),
            stop,
            connector: certificates.connector.clone(),
            requests: StopRequests::default(),
            voters_least: match settings.leave_on_stop {
                LeaveOnStop::Always => settings.bootstrap_expect,
                LeaveOnStop::Never | LeaveOnStop::Learners => 0,
            },
            leave_on_stop: settings.leave_on_stop,
        };
        background.push(tokio::spawn(prestop_socket::serve(prestop, drain_control.clone())));
        let stop_background = close_rest.clone();
        tokio::spawn(async move {
            stop_background.cancelled().await;
            background.iter().for_each(JoinHandle::abort);
        });
        let metrics_allow = settings.security.metrics_allow.as_slice().into();
        let pages = ProbeState { readiness: readiness.clone(), metrics, metrics_allow };
        let (closing, close_api) = (close_rest.clone(), DrainSignals::default());
        certificates.clone().keep_fresh(access.clone(), settings.data_dir.clone(), closing.clone())?;
        access.know_devices(cluster.view().clone());
        let http = incoming(http.listen()?, "pages", listener_options::for_http(&settings, &certificates))?;
        let http = serve_pages(http, pages, settings.connections);
        let others = OtherNodes::new(cluster.clone(), certificates.connector.clone());
        // Peers query each other's status through the same service that callers use.
        let cluster_api = ClusterApi {
            access: access.clone(),
            calls: diagnosis.calls.clone(),
            cluster: cluster.clone(),
            router: router.clone(),
            readiness: readiness.clone(),
            drain_control: drain_control.clone(),
            drained: close_api.drained.clone(),
            settings: Arc::clone(&settings),
            others: others.clone(),
        };
        let peer = incoming(peer.listen()?, "peers", listener_options::for_peers(&settings, &certificates))?;
        let connector = certificates.connector.clone();
        let posting = Posting::start(
            webhooks.clone(),
            diagnosis.webhooks.clone(),
            settings.name.clone(),
            events.clone(),
            cluster.clone(),
            connector.clone(),
        );
        let relay = EventRelayApi {
            cluster: cluster.clone(),
            hub: events.clone(),
            connector,
            posting: posting.clone(),
        };
        let receipts = Receipts::default();
        let peers = vec![serve_peers(
            peer,
            diagnosis.clone(),
            (close_api.streams.clone(), receipts.clone()),
            (cluster_api, policies.clone(), relay),
            &settings.connections,
            closing,
        )];
        Ok(Self {
            settings,
            cluster,
            router,
            events,
            receipts,
            webhooks,
            posting,
            policies,
            diagnosis,
            _access_log: access_log_guard,
            commands,
            delivery: Vec::new(),
            certificates,
            access,
            ports: Some(ServicePorts { api, device, mqtt, sekiro }),
            progress,
            readiness,
            drain_control,
            others,
            close_devices: CancellationToken::new(),
            close_api,
            close_rest,
            servers: Vec::new(),
            peers,
            http,
            traces,
            exporting,
        })
    }

    /// Joins the cluster, serves until asked to stop, and then drains. A fatal error skips the
    /// drain.
    async fn run(mut self) -> Result<Ended, ServeError> {
        let (cluster, stop) = (self.cluster.clone(), self.drain_control.stop.clone());
        let api = self.ports.as_ref().map(|ports| ports.api.address);
        let events = self.events.clone();
        let posting = self.posting.clone();
        let ended = tokio::select! {
            joined = self.join_and_serve() => match joined {
                Ok(never) => match never {},
                Err(error) => Err(error),
            },
            reason = cluster.fatal() => Err(self.stopped_by(reason.to_string())),
            () = stop.cancelled() => Ok(Ended::Stopped),
        };
        let grace = if ended.is_ok() { self.settings.drain_grace } else { Duration::ZERO };
        let mut deadline = Instant::now() + grace;
        if ended.is_ok() {
            Box::pin(self.drain(api)).await;
            // The replies of calls that have outlasted the grace period need time too.
            if Instant::now() > deadline + CLOSE_GRACE {
                deadline = Instant::now() + grace.min(UNSENT_REPLIES_STALL);
            }
        }
        // Leave some time for events even if calls have used the whole grace period.
        let events_deadline = || deadline.max(Instant::now() + CLOSE_GRACE);
        if ended.is_ok() {
            event_followers::hand_over(&events, &cluster, &posting, events_deadline()).await;
            // Commit the last device command results while the node is still a member.
            close(std::mem::take(&mut self.delivery), COMMANDS_SETTLE).await;
            // Boxed because the future of a membership change is large.
            Box::pin(leave_if_configured(&self.cluster, self.settings.leave_on_stop)).await;
            Box::pin(self.drain_control.release_votes()).await;
            logging::silence_raft();
        }
        self.leave().await;
        // The last node of a cluster publishes its own disconnect events after it has left.
        let _ = timeout_at(events_deadline(), events.published()).await;
        posting.finish(events_deadline()).await;
        if let Some(api) = api {
            let _ = timeout_at(deadline, unsent_replies::delivered(api)).await;
        }
        match ended {
            // A removal is not a failure. If the node is restarted, it waits to be admitted.
            Err(_) if cluster.was_removed() => Ok(Ended::Removed(cluster.fatal().await.to_string())),
            ended => ended,
        }
    }

    /// Wraps a fatal error. If the node has not joined yet, the error means that the cluster
    /// refused the node.
    fn stopped_by(&self, reason: String) -> ServeError {
        if self.progress.borrow().joined { ServeError::Fatal(reason) } else { ServeError::Join(reason) }
    }

    async fn join_and_serve(&mut self) -> Result<std::convert::Infallible, ServeError> {
        self.cluster.join().await.map_err(|error| ServeError::Join(error.to_string()))?;
        stored_rules::follow(self.cluster.view().clone(), self.access.clone(), self.close_rest.clone()).await;
        event_followers::prepare(&self.events, &self.cluster, &self.posting).await;
        if let Some(ServicePorts { api, device, mqtt, sekiro }) = self.ports.take() {
            let transferred = Arc::default();
            let options = listener_options::for_callers_and_devices(
                &self.settings,
                &self.certificates,
                &self.router,
                &transferred,
            );
            let reporting = transfers::report(transferred, self.cluster.clone());
            tokio::spawn(self.close_rest.clone().run_until_cancelled_owned(reporting));
            let api = incoming(api.listen()?, "services", options.callers)?;
            let device = incoming(device.listen()?, "devices", options.devices)?;
            let listen =
                |port: Port| Ok::<_, ServeError>(incoming(port.listen()?, "sekiro", options.sekiro)?);
            let sekiro = sekiro.map(listen).transpose()?;
            let requires_tls = options.mqtt.tls.is_some();
            let listen = |port: Port| Ok::<_, ServeError>(incoming(port.listen()?, "mqtt", options.mqtt)?);
            let mqtt = mqtt.map(listen).transpose()?;
            let owners = IdentityLimiter::new(self.settings.connections.of_identity);
            let requests = RequestRateLimiter::new(self.settings.rates.caller_per_second);
            let recorder = CallRecorder::new(self.diagnosis.calls.clone(), self.cluster.view().clone());
            let access = AccessLayer::new(self.access.clone(), owners, requests)
                .reporting_to(Arc::new(DeniedCallRecorder(recorder.clone())));
            let services = Api {
                recorder: recorder.clone(),
                diagnosis: self.diagnosis.clone(),
                cluster: self.cluster.clone(),
                router: self.router.clone(),
                events: self.events.clone(),
                webhooks: self.webhooks.clone(),
                policies: self.policies.clone(),
                commands: self.commands.clone(),
                settings: Arc::clone(&self.settings),
                traces: std::mem::take(&mut self.traces),
                drain_control: self.drain_control.clone(),
                readiness: self.readiness.clone(),
                others: self.others.clone(),
                closing: self.close_api.clone(),
                access: access.clone(),
            };
            let (serving, calls) = serve_api(api, services);
            self.servers.push(serving);
            if let Some(sekiro) = sekiro {
                let services = Sekiro {
                    calls: calls.clone(),
                    router: self.router.clone(),
                    view: self.cluster.view().clone(),
                    admission: access.admission().clone(),
                    settings: Arc::clone(&self.settings),
                    stop: self.close_devices.clone(),
                };
                self.servers.push(tokio::spawn(critical_task(sekiro::serve(sekiro, services))));
            }
            let others = self.others.clone();
            let mqtt_service = Arc::new(Mqtt {
                calls: calls.clone(),
                router: self.router.clone(),
                admission: access.admission().clone(),
                commands: self.commands.clone(),
                settings: Arc::clone(&self.settings),
                requires_tls,
                clone_watches: mqtt::CloneWatches::until(self.close_devices.clone()),
                receipts: self.receipts.clone(),
                take_receipts: Box::new(move |device| Box::pin(others.clone().take_receipts(device))),
                reply_memory: self.router.memory().part(self.settings.memory.replies as u64),
            });
            if let Some(mqtt) = mqtt {
                let serving = mqtt::serve(mqtt, Arc::clone(&mqtt_service), self.close_devices.clone());
                self.servers.push(tokio::spawn(critical_task(serving)));
            }
            self.servers.push(serve_devices(
                device,
                (self.router.clone(), self.cluster.clone(), calls),
                &self.settings,
                access,
                mqtt_service.routes(),
                self.readiness.clone(),
                self.close_devices.clone(),
            ));
            let surveyor = RolloutSurveyor {
                cluster: self.cluster.clone(),
                router: self.router.clone(),
                others: self.others.clone(),
                commands: self.commands.clone(),
            };
            tokio::spawn(self.close_devices.clone().run_until_cancelled_owned(critical_task(surveyor.run())));
            self.delivery.push(self.commands.deliver(
                self.router.clone(),
                self.settings.calls,
                recorder,
                self.close_devices.clone(),
            ));
        }
        self.progress.send_modify(|progress| progress.joined = true);
        tracing::info!("joined the cluster; serving callers and devices");
        checks::warn_of_clocks(&self.cluster, &self.certificates.connector).await;
        std::future::pending().await
    }

    /// Stops accepting devices and callers, sends the connected ones to other nodes, waits for
    /// calls in flight, and closes the sessions.
    async fn drain(&self, api: Option<SocketAddr>) {
        self.progress.send_modify(|progress| progress.draining = true);
        tracing::info!(
            grace_s = self.settings.drain_grace.as_secs_f64(),
            "draining: sending devices and callers to other nodes"
        );
        let grace = self.settings.drain_grace;
        let DrainSignals { streams, last_requests, .. } = &self.close_api;
        let held = self.has_successor().then(|| last_requests.hold());
        let await_last_requests = async {
            if let (Some(_held), Some(api)) = (held, api) {
                self.await_last_requests(api).await;
            }
        };
        self.close_devices.cancel();
        self.close_api.draining.cancel();
        let drained = self.router.drain_with(grace, self.settings.calls.drain_overtime, || {
            streams.is_empty() && !last_requests.are_expected()
        });
        tokio::pin!(drained);
        // Announce concurrently, so that a leaderless cluster delays neither the drain nor the
        // exit.
        tokio::select! {
            () = &mut drained => return,
            _ = join3(self.announce_drain(), streams.cut_within(grace), await_last_requests) => {}
        }
        drained.await;
    }

    /// Resolves when callers are unlikely to reuse their HTTP/1.1 connections. A response that began
    /// before the drain has not announced the close, so the idle time counts from the last one's end.
    async fn await_last_requests(&self, api: SocketAddr) {
        while !self.close_api.streams.is_empty() {
            sleep(UNSENT_REPLIES_POLL).await;
        }
        unsent_replies::delivered(api).await;
        sleep(HTTP1_HANDOVER.min(self.settings.drain_grace / 2)).await;
    }

    /// Returns `true` if another node can take over this node's callers.
    fn has_successor(&self) -> bool {
        let me = self.cluster.node();
        self.cluster.view().nodes().iter().any(|node| node.id != me && node.up && !node.draining)
    }

    /// Announces the drain to the cluster, and transfers leadership early so that the cluster
    /// avoids an election when this node stops.
    async fn announce_drain(&self) {
        Box::pin(self.cluster.start_draining()).await;
        let status = self.cluster.status();
        if status.leader != Some(status.node) || status.voters.len() < 2 {
            return;
        }
        // Boxed because the future of a membership change is large.
        let handed =
            Box::pin(self.cluster.change_membership(&MembershipChange::TransferLeadership(None))).await;
        match handed {
            Ok(changed) => tracing::info!(to = %changed.node, "transferred leadership"),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "failed to transfer leadership; the other nodes will elect a leader when this node stops"
                )
            }
        }
    }

    async fn leave(self) {
        self.delivery.iter().for_each(JoinHandle::abort);
        self.close_devices.cancel();
        self.close_api.draining.cancel();
        self.close_api.drained.cancel();
        self.close_api.streams.cut();
        close(self.servers, CLOSE_GRACE).await;
        self.cluster.shutdown().await;
        self.close_rest.cancel();
        close(self.peers, CLOSE_GRACE).await;
        self.http.abort();
        drop(self.traces);
        if let Some(exporting) = self.exporting {
            exporting.finish().await;
        }
        tracing::info!("the node has stopped");
    }
}

/// Waits up to `grace` for the servers to finish, then aborts those that are still running.
async fn close(servers: Vec<Running>, grace: Duration) {
    let handles: Vec<_> = servers.iter().map(|server| server.abort_handle()).collect();
    if timeout(grace, join_all(servers)).await.is_err() {
        handles.iter().for_each(|handle| handle.abort());
    }
}
