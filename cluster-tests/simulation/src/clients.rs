//! The registry workload: clients on all machines open, close and read sessions, and record their
//! observations for the linearizability check.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rollcall_cluster_tests::{
    history::{Observation, OwnershipRecord},
    invariants::Violation,
};
use rollcall_registry::{
    ChangeError, Opened, Registrar, Registry,
    commands::OpenSession,
    model::{
        ids::{AttachNumber, DeviceKey, Epoch, InstanceId},
        profile::Profile,
    },
    view::Route,
};

use crate::{
    applied_log::AppliedLog,
    limits::{CLIENT_PAUSE, DEVICES, MACHINES},
    machine::Machine,
    network::Network,
    rng::SeededRng,
    trace::Trace,
};

/// How long a read waits for the local replica to reach the read index.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The namespace of the clients' devices, which have no connections.
const NAMESPACE: &str = "unconnected";

/// Returns the key of the client device with the index `device`.
pub(crate) fn key_of(device: usize) -> DeviceKey {
    DeviceKey::new(NAMESPACE, &format!("d{device}"))
}

/// Returns `true` if `device` belongs to the registry workload.
pub(crate) fn is_opened_by_clients(device: &DeviceKey) -> bool {
    device.namespace == NAMESPACE
}

/// The combined observations of all clients.
#[derive(Default)]
struct ClientHistory {
    observations: Vec<OwnershipRecord>,
    /// Pending opens: the client's number, the device and the start time.
    opening: Vec<(u64, String, Duration)>,
    /// The epoch of each device's newest acknowledged session.
    newest: [Option<Epoch>; DEVICES],
    acknowledged: Vec<(DeviceKey, Opened)>,
    /// Sessions that a client has closed.
    closing: BTreeSet<(DeviceKey, Epoch)>,
    /// For each machine, the number of the latest client that opened a session through it.
    probed: [u64; MACHINES],
}

/// The clients of a run.
pub(crate) struct Clients {
    history: Arc<Mutex<ClientHistory>>,
    rng: SeededRng,
    network: Network,
    applied_log: AppliedLog,
    trace: Trace,
    next: Duration,
    count: u64,
}

/// A client, which sends one request.
struct Client {
    history: Arc<Mutex<ClientHistory>>,
    network: Network,
    trace: Trace,
    machine: usize,
    /// The client's number, which is also the attach number.
    number: u64,
    device: usize,
}

impl Clients {
    pub(crate) fn new(rng: SeededRng, network: Network, applied_log: AppliedLog, trace: Trace) -> Self {
        Self { history: Arc::default(), rng, network, applied_log, trace, next: Duration::ZERO, count: 0 }
    }

    /// Starts the clients that are due. The random choices do not depend on the cluster's state.
    pub(crate) fn step(&mut self, now: Duration, machines: &[Machine]) {
        if self.next > now {
            return;
        }
        self.next = now + self.rng.duration(Duration::from_millis(1), CLIENT_PAUSE);
        let (machine, device, what) = (self.rng.below(MACHINES), self.rng.below(DEVICES), self.rng.below(10));
        let client = self.client(machine, device);
        match what {
            0..5 => drop(machines[machine].spawn(|node| client.open(node.registry))),
            5..7 => drop(machines[machine].spawn(|node| client.close(node.registry))),
            _ => drop(machines[machine].spawn(|node| client.read(node.registry))),
        }
    }

    /// Opens a session to check that `machine` can commit changes. Returns the client's number.
    pub(crate) fn probe(&mut self, machine: usize, machines: &[Machine]) -> u64 {
        let client = self.client(machine, machine % DEVICES);
        let number = client.number;
        drop(machines[machine].spawn(|node| client.open(node.registry)));
        number
    }

    /// Returns `true` if the client numbered `probe`, or a later one, has opened a session through
    /// `machine`.
    pub(crate) fn answered(&self, machine: usize, probe: u64) -> bool {
        self.history.lock().probed[machine] >= probe
    }

    fn client(&mut self, machine: usize, device: usize) -> Client {
        self.count += 1;
        Client {
            history: Arc::clone(&self.history),
            network: self.network.clone(),
            trace: self.trace.clone(),
            machine,
            number: self.count,
            device,
        }
    }

    /// Returns all observations. Pending opens are included, because they may still take effect.
    pub(crate) fn observations(&self) -> Vec<OwnershipRecord> {
        let (history, to) = (self.history.lock(), self.network.now());
        let opening = history.opening.iter().map(|(_, device, from)| OwnershipRecord {
            device_id: device.clone(),
            from: *from,
            to,
            observation: Observation::MaybeOpened,
        });
        history.observations.iter().cloned().chain(opening).collect()
    }

    /// Returns violations for acknowledged sessions that are in no replica's log, and for sessions
    /// that were closed without a client's request.
    pub(crate) fn violations(&self) -> Vec<Violation> {
        let history = self.history.lock();
        let lost = history
            .acknowledged
            .iter()
            .filter(|(device, opened)| !self.applied_log.opened(opened.index, device, opened.epoch));
        let lost = lost.map(|(device, opened)| {
            let what = format!("{device}: {opened:?} was acknowledged, but is in no replica's log");
            Violation::of("acknowledged_opens_kept", what)
        });
        // Skip unacknowledged sessions, because a node closes them itself if the client has gone
        // away.
        let acknowledged_sessions =
            history.acknowledged.iter().map(|(device, opened)| (device.clone(), opened.epoch));
        let closed = self.applied_log.closed();
        let unasked = acknowledged_sessions
            .filter(|session| closed.contains(session) && !history.closing.contains(session));
        let unasked = unasked.map(|(device, epoch)| {
            let what =
                format!("{device}: the session with epoch {epoch} was closed without a client request");
            Violation::of("closes_end_what_they_name", what)
        });
        lost.chain(unasked).collect()
    }
}

impl Client {
    fn key(&self) -> DeviceKey {
        key_of(self.device)
    }

    async fn open(self, registry: Registry) {
        let (device, from) = (self.key(), self.network.now());
        self.history.lock().opening.push((self.number, device.device.to_string(), from));
        let open = OpenSession {
            // Each device has two instances, which supersede each other's sessions.
            instance: InstanceId(self.number % 2 + 1),
            attach_number: AttachNumber(self.number),
            profile: Arc::new(Profile::new(["sign"], [("site", "a")], ["echo"], 1)),
            remote_addr: "192.0.2.1:1".into(),
            only_if: None,
        };
        let opened = registry.open(device.clone(), open).await;
        self.trace(format_args!("open {device}: {opened:?}"));
        let mut history = self.history.lock();
        history.opening.retain(|(number, ..)| *number != self.number);
        let observation = match opened {
            Ok(opened) => {
                history.newest[self.device] = history.newest[self.device].max(Some(opened.epoch));
                history.probed[self.machine] = history.probed[self.machine].max(self.number);
                history.acknowledged.push((device, opened));
                Observation::Opened(opened.epoch.0)
            }
            Err(
                ChangeError::Unknown { .. }
                | ChangeError::NoLeader { .. }
                | ChangeError::Lapsed
                | ChangeError::Stopping,
            ) => Observation::MaybeOpened,
            Err(ChangeError::QueueFull { .. } | ChangeError::Refused(_) | ChangeError::TooLarge { .. }) => {
                return;
            }
        };
        self.observed(&mut history, from, observation);
    }

    /// Closes the newest acknowledged session. If that session has since been replaced, the close
    /// must have no effect.
    async fn close(self, registry: Registry) {
        let mut history = self.history.lock();
        if let Some(epoch) = history.newest[self.device] {
            history.closing.insert((self.key(), epoch));
            registry.close(self.key(), epoch, Default::default());
        }
    }

    async fn read(self, registry: Registry) {
        let (device, from) = (self.key(), self.network.now());
        let read = async {
            let index = registry.read_index().await?;
            registry.wait_applied(index, READ_TIMEOUT).await?;
            Ok::<_, rollcall_registry::ReadError>(registry.view().route(&device.namespace, &device.device))
        };
        if let Ok(route) = read.await {
            let epoch = match route {
                Route::Held { session, .. } => Some(session.epoch.0),
                Route::NotConnected | Route::Disabled { .. } => None,
            };
            self.trace(format_args!("read {device}: {epoch:?}"));
            self.observed(&mut self.history.lock(), from, Observation::Read(epoch));
        }
    }

    fn observed(&self, history: &mut ClientHistory, from: Duration, observation: Observation) {
        let (device_id, to) = (format!("d{}", self.device), self.network.now());
        history.observations.push(OwnershipRecord { device_id, from, to, observation });
    }

    fn trace(&self, what: std::fmt::Arguments<'_>) {
        self.trace
            .record(self.network.now(), format_args!("client {} at {}: {what}", self.number, self.machine));
    }
}
