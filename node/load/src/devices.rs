//! Simulated devices: real agents whose handlers have a configurable service time and failure rate,
//! and which can disconnect and reconnect like mobile devices.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use rand::RngCore;
use rollcall_agent::{Access, AgentState, Call, Device, HandlerError, Reply, Site, SiteHandle};
use rollcall_transport::Network;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    device_group::DeviceGroup,
    device_ids::DeviceIds,
    distribution::Sizes,
    limits::{ATTACH_TIMEOUT, CONNECTIONS_PER_SECOND, LEAVE_TIMEOUT, SHOWN},
    report::DeviceFigures,
};

/// The addresses, credentials and ids with which simulated devices connect.
#[derive(Debug, Clone)]
pub struct DeviceEndpoints {
    /// The URLs of the nodes' device listeners.
    pub servers: Vec<String>,
    pub access: Access,
    pub ids: DeviceIds,
}

/// The running simulated devices. Dropping the fleet stops them abruptly; [`Fleet::leave`] detaches
/// them cleanly.
pub struct Fleet {
    connections: JoinSet<()>,
    counts: Arc<Counts>,
    stop: CancellationToken,
    devices: u64,
}

/// Counters shared by all devices.
#[derive(Default)]
struct Counts {
    /// The number of devices that have attached at least once.
    attached: AtomicU64,
    calls: AtomicU64,
    failed: AtomicU64,
    departures: AtomicU64,
    network_losses: AtomicU64,
    /// The most recent reason why a device failed to attach.
    problem: Mutex<Option<String>>,
    /// Whether any device was refused permanently.
    has_stopped: AtomicBool,
}

/// The call handler shared by the devices of a group.
struct Behaviour {
    group: DeviceGroup,
    /// Random bytes from which replies are sliced.
    filler: Bytes,
    counts: Arc<Counts>,
}

/// One connection and its devices.
struct Connection {
    endpoints: Arc<DeviceEndpoints>,
    ids: Vec<String>,
    behaviour: Arc<Behaviour>,
    stop: CancellationToken,
}

impl Fleet {
    /// Starts connecting all devices, at [`CONNECTIONS_PER_SECOND`].
    pub fn start(endpoints: DeviceEndpoints, groups: Vec<DeviceGroup>) -> Self {
        let (endpoints, counts, stop) =
            (Arc::new(endpoints), Arc::<Counts>::default(), CancellationToken::new());
        let mut fleet = Self { connections: JoinSet::new(), counts, stop, devices: 0 };
        for group in groups {
            let mut filler = vec![0; group.reply_size.as_ref().map_or(0, Sizes::largest)];
            rand::rng().fill_bytes(&mut filler);
            let shares: Vec<_> = group.shares().collect();
            let counts = Arc::clone(&fleet.counts);
            let behaviour = Arc::new(Behaviour { group, filler: filler.into(), counts });
            for share in shares {
                let first = fleet.devices + 1;
                fleet.devices += u64::from(share);
                let connection = Connection {
                    endpoints: Arc::clone(&endpoints),
                    ids: (first..=fleet.devices).map(|number| endpoints.ids.id(number)).collect(),
                    behaviour: Arc::clone(&behaviour),
                    stop: fleet.stop.clone(),
                };
                let delay = Duration::from_secs_f64(fleet.connections.len() as f64 / CONNECTIONS_PER_SECOND);
                fleet.connections.spawn(connection.run(delay));
            }
        }
        fleet
    }

    /// Waits until every device has attached, periodically passing the number attached to `show`.
    ///
    /// # Errors
    /// Fails on timeout or if a device is refused permanently. The message includes the most recent
    /// attach error.
    pub async fn attached(&self, show: impl Fn(u64)) -> Result<(), String> {
        let opened = Duration::from_secs_f64(self.connections.len() as f64 / CONNECTIONS_PER_SECOND);
        let attached = || self.counts.attached.load(Relaxed);
        let settled = async {
            while attached() < self.devices && !self.counts.has_stopped.load(Relaxed) {
                sleep(SHOWN / 5).await;
                show(attached());
            }
        };
        // A timeout is reported below, with the number of attached devices.
        let _ = timeout(ATTACH_TIMEOUT + opened, settled).await;
        if attached() == self.devices {
            return Ok(());
        }
        let problem = self.counts.problem.lock().clone();
        let problem =
            problem.unwrap_or_else(|| "the remaining devices received no response from any node".to_owned());
        Err(format!("only {} of {} simulated devices are attached: {problem}", attached(), self.devices))
    }

    /// Returns the devices' statistics so far.
    pub fn figures(&self) -> DeviceFigures {
        DeviceFigures {
            devices: self.devices,
            connections: self.connections.len() as u64,
            calls: self.counts.calls.load(Relaxed),
            failed: self.counts.failed.load(Relaxed),
            departures: self.counts.departures.load(Relaxed),
            network_losses: self.counts.network_losses.load(Relaxed),
        }
    }

    /// Detaches all devices.
    pub async fn leave(mut self) {
        self.stop.cancel();
        // Connections that have not detached by the timeout are dropped.
        let _ = timeout(LEAVE_TIMEOUT, async { while self.connections.join_next().await.is_some() {} }).await;
    }
}

impl Connection {
    async fn run(self, delay: Duration) {
        let (stopped, network) = (self.stop.clone(), Network::default());
        let Behaviour { group, counts, .. } = &*self.behaviour;
        let begin = async {
            sleep(delay).await;
            let site = self.start(&network);
            self.count_attached(&site).await;
            site
        };
        let Some(mut site) = stopped.run_until_cancelled(begin).await else { return };
        while let Some(online) = &group.online {
            if stopped.run_until_cancelled(sleep(online.draw(rand::random()))).await.is_none() {
                break;
            }
            counts.departures.fetch_add(1, Relaxed);
            let left = if with_probability(group.network_loss_percent) {
                counts.network_losses.fetch_add(1, Relaxed);
                network.lose();
                Some(site)
            } else {
                // Dropping the connection's handle cancels the devices' calls and detaches them.
                drop(site);
                None
            };
            let offline = group.offline.as_ref();
            let offline = offline.map_or(Duration::ZERO, |offline| offline.draw(rand::random()));
            if stopped.run_until_cancelled(sleep(offline)).await.is_none() {
                return;
            }
            network.restore();
            site = left.unwrap_or_else(|| self.start(&network));
        }
        stopped.cancelled().await;
        site.shutdown_within(LEAVE_TIMEOUT / 2).await;
    }

    fn start(&self, network: &Network) -> SiteHandle {
        let DeviceEndpoints { servers, access, .. } = &*self.endpoints;
        let site = Site::builder(servers.iter().cloned())
            .access(access.clone().with_network(network.clone()))
            .agent_name(concat!("rollcall-bench/", env!("CARGO_PKG_VERSION")));
        self.ids.iter().fold(site, |site, id| site.device(self.device(id))).start()
    }

    fn device(&self, id: &str) -> Device {
        let group = &self.behaviour.group;
        let device =
            Device::new(id).namespace(&*group.namespace).group(&*group.group).capacity(group.capacity);
        group.actions.iter().fold(device, |device, action| {
            let behaviour = Arc::clone(&self.behaviour);
            device.action(action.as_str(), move |call: Call| {
                let behaviour = Arc::clone(&behaviour);
                async move { behaviour.answer(call).await }
            })
        })
    }

    /// Waits until each device has either attached or been refused permanently, and updates the
    /// counters.
    async fn count_attached(&self, site: &SiteHandle) {
        let counts = &self.behaviour.counts;
        for id in &self.ids {
            let Some(mut state) = site.state(&self.behaviour.group.namespace, id) else { continue };
            let settled = state.wait_for(|state| {
                if let Some(problem) = problem_of(state) {
                    *counts.problem.lock() = Some(format!("{id}: {problem}"));
                }
                state.is_attached() || state.stopped().is_some()
            });
            if settled.await.is_ok_and(|state| state.is_attached()) {
                counts.attached.fetch_add(1, Relaxed);
            } else {
                counts.has_stopped.store(true, Relaxed);
            }
        }
    }
}

/// Describes why a device is not attached, if its state gives a reason.
pub fn problem_of(state: &AgentState) -> Option<String> {
    match state {
        AgentState::Refused { message, .. } => Some(message.clone()),
        AgentState::Waiting { why, .. } => Some(why.clone()),
        AgentState::Stopped(reason) => Some(reason.to_string()),
        _ => None,
    }
}

/// Returns `true` with a probability of `percent` percent.
fn with_probability(percent: f64) -> bool {
    rand::random::<f64>() * 100.0 < percent
}

impl Behaviour {
    async fn answer(&self, call: Call) -> Result<Reply, HandlerError> {
        self.counts.calls.fetch_add(1, Relaxed);
        if let Some(service_time) = &self.group.service_time {
            sleep(service_time.draw(rand::random())).await;
        }
        if with_probability(self.group.fail_percent) {
            self.counts.failed.fetch_add(1, Relaxed);
            return Err(HandlerError::new("a simulated failure"));
        }
        Ok(match &self.group.reply_size {
            Some(sizes) => {
                Reply::from(self.filler.slice(..sizes.draw(rand::random()).min(self.filler.len())))
            }
            None => Reply::from(call.payload).content_type(call.content_type),
        })
    }
}
