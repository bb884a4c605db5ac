//! The simulated devices that connect to the nodes' routers and execute calls.

mod connections;
mod device;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use rollcall_cluster_tests::history::Journal;

use self::{
    connections::{Connections, HangUp, ToDevice},
    device::{Device, DeviceContext},
};
use crate::{
    faults::DeviceFault,
    limits::CONNECTED,
    machine::Machine,
    network::CrashKind,
    rng::SeededRng,
    scenario::{FaultMode, Mutation, Scenario},
    trace::Trace,
};

pub(crate) use self::device::{ACTION, GROUP, name};

/// Statistics that only the devices can observe.
#[derive(Default)]
pub(crate) struct DeviceStats {
    /// The number of sessions that were resumed on another connection.
    pub(crate) resumed: u64,
    /// The capacity scope of each execution, in the order of the journal.
    pub(crate) capacity_scopes: Vec<u64>,
    /// Calls that finished after their connection had broken. Their results are identified by the
    /// call's token, because its tag is valid only on the original connection.
    pub(crate) late: BTreeSet<String>,
}

/// The devices of a run.
pub(crate) struct Devices {
    devices: Vec<Device>,
    connections: Connections,
    journal: Arc<Journal>,
    rng: SeededRng,
    pub(crate) stats: DeviceStats,
    trace: Trace,
}

impl Devices {
    pub(crate) fn new(scenario: &Scenario, journal: Arc<Journal>, trace: Trace) -> Self {
        let seed = scenario.seed;
        // Under random faults, devices stay on a node without a lease, so that its fencing is tested.
        let follows_advice =
            scenario.faults == FaultMode::Partial && scenario.mutation != Mutation::DevicesStay;
        Self {
            devices: (0..CONNECTED)
                .map(|number| Device::new(number, scenario.heartbeat(), follows_advice))
                .collect(),
            connections: Connections::new(SeededRng::of(seed, 7)),
            journal,
            rng: SeededRng::of(seed, 8),
            stats: DeviceStats::default(),
            trace,
        }
    }

    /// Returns the epoch of the device's session, if it is attached.
    pub(crate) fn epoch(&self, device: usize) -> Option<u64> {
        self.devices[device].epoch()
    }

    /// Returns the arrival time of the next frame.
    pub(crate) fn next(&self) -> Option<Duration> {
        self.connections.next()
    }

    /// Delivers frames, completes handlers and reconnects devices.
    pub(crate) fn step(&mut self, now: Duration, machines: &[Machine]) {
        let received = self.connections.advance(now);
        self.each(now, |devices, context| {
            for (connection, message) in received {
                // A device ignores frames on connections that it has abandoned.
                let Some(device) = devices.iter_mut().find(|device| device.has(connection)) else { continue };
                match message {
                    ToDevice::Frame(frame) => device.receive(frame, context),
                    ToDevice::Ended => device.hang_up(HangUp::Reset, context),
                }
            }
            devices.iter_mut().for_each(|device| device.step(machines, context));
        });
    }

    /// Applies a fault to a device.
    pub(crate) fn inject(&mut self, device: usize, fault: DeviceFault, now: Duration) {
        self.each(now, |devices, context| match fault {
            DeviceFault::Disconnect => devices[device].hang_up(HangUp::Reset, context),
            DeviceFault::Move => devices[device].hang_up(HangUp::Silent, context),
            DeviceFault::MoveTo(machine) => devices[device].move_to(machine, context),
            DeviceFault::Restart => devices[device].restart(context),
            DeviceFault::Detach => devices[device].detach(context),
        });
    }

    /// Ends the connections to a machine that has crashed.
    pub(crate) fn crashed(&self, machine: usize, kind: CrashKind) {
        self.connections.crashed(machine, kind);
    }

    fn each(&mut self, now: Duration, act: impl FnOnce(&mut [Device], &mut DeviceContext<'_>)) {
        let Self { devices, connections, journal, rng, stats, trace } = self;
        act(devices, &mut DeviceContext { now, connections, journal, rng, stats, trace });
    }
}
