//! The simulated environment of a node's process: clock, random numbers, disk and network.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use rollcall_registry::{
    clock::BootInstant,
    faults::Failpoint,
    simulation::{ResponseFuture, SimulatedMachine},
    storage::MemoryDisk,
};
use tokio::time::Instant;
use tonic::body::Body;

use crate::{network::Network, rng::SeededRng, scenario::Mutation};

/// The environment of one process.
pub(crate) struct NodeEnvironment {
    pub(crate) machine: usize,
    pub(crate) network: Network,
    pub(crate) disk: MemoryDisk,
    pub(crate) rng: RefCell<SeededRng>,
    pub(crate) mutation: Mutation,
    /// The machine's clock at the start of the process.
    pub(crate) booted: Duration,
    /// The start of the process on the runtime's clock.
    pub(crate) begun: Cell<Option<Instant>>,
}

impl NodeEnvironment {
    /// Returns the time since the process started, on the machine's clock.
    pub(crate) fn age(&self) -> Duration {
        let now = Instant::now();
        let begun = self.begun.get().unwrap_or_else(|| {
            self.begun.set(Some(now));
            now
        });
        now - begun
    }
}

impl SimulatedMachine for NodeEnvironment {
    fn now(&self) -> BootInstant {
        BootInstant::default() + self.booted + self.age()
    }

    fn random(&self) -> u64 {
        self.rng.borrow_mut().next_u64()
    }

    fn disk(&self) -> MemoryDisk {
        self.disk.clone()
    }

    fn is_failpoint_on(&self, protection: Failpoint) -> bool {
        self.mutation.failpoint() == Some(protection)
    }

    fn call(&self, address: &str, request: http::Request<Body>) -> ResponseFuture {
        self.network.call(self.machine, address, request)
    }
}
