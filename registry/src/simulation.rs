//! Hooks for deterministic simulation, which replace a node's clock, random numbers, disk and peer
//! channels.
//!
//! They are compiled only with the `simulation` feature, and are active only while [`run_in`] is
//! running on the current thread. The rest of a simulated registry is production code. The
//! simulator itself is in `cluster-tests/simulation`.

mod peer_channel;
pub mod watch;

use std::{
    cell::RefCell,
    future::Future,
    hash::{BuildHasher, DefaultHasher, Hasher},
    pin::Pin,
    rc::Rc,
};

use rand::{
    Rng, SeedableRng,
    distr::{Distribution, StandardUniform},
    rngs::StdRng,
};
use tonic::{body::Body, codegen::http};

pub use peer_channel::{ChannelError, PeerChannel};

use crate::{
    clock::BootInstant,
    faults::Failpoint,
    storage::{MemoryDisk, MemoryLog},
};

/// The pending response to a peer request.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Result<http::Response<Body>, ChannelError>> + Send>>;

/// A hasher builder with a fixed seed in a simulated node, which makes map iteration order
/// reproducible. Outside a simulation the seed is random.
#[derive(Debug, Clone)]
pub struct RandomState {
    seed: u64,
}

impl Default for RandomState {
    fn default() -> Self {
        Self { seed: if is_on() { 0 } else { rand::random() } }
    }
}

impl BuildHasher for RandomState {
    type Hasher = DefaultHasher;

    fn build_hasher(&self) -> DefaultHasher {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.seed);
        hasher
    }
}

/// The environment that the simulator provides to one node.
pub trait SimulatedMachine {
    /// Returns the simulated time.
    fn now(&self) -> BootInstant;
    /// Returns the next seeded random number.
    fn random(&self) -> u64;
    /// Returns the disk that stores the node's log.
    fn disk(&self) -> MemoryDisk;
    /// Sends a request to the peer at `address`. Called from within the node's runtime.
    fn call(&self, address: &str, request: http::Request<Body>) -> ResponseFuture;
    /// Returns whether `failpoint` is on for this node.
    fn is_failpoint_on(&self, failpoint: Failpoint) -> bool;
}

thread_local! {
    static MACHINE: RefCell<Option<Rc<dyn SimulatedMachine>>> = const { RefCell::new(None) };
}

/// Calls `run` with `machine` as the current thread's environment. Must not be nested.
pub fn run_in<T>(machine: Rc<dyn SimulatedMachine>, run: impl FnOnce() -> T) -> T {
    MACHINE.set(Some(machine));
    let done = run();
    MACHINE.set(None);
    done
}

/// Returns the current thread's simulated machine, if any.
fn machine() -> Option<Rc<dyn SimulatedMachine>> {
    MACHINE.with_borrow(Clone::clone)
}

/// Returns whether the current thread is running a simulated node.
pub fn is_on() -> bool {
    MACHINE.with_borrow(Option::is_some)
}

/// Returns the simulated time, or `None` outside a simulation.
pub(crate) fn now() -> Option<BootInstant> {
    machine().map(|machine| machine.now())
}

/// Returns a seeded random value, or `None` outside a simulation.
pub(crate) fn random<T>() -> Option<T>
where
    StandardUniform: Distribution<T>,
{
    machine().map(|machine| StdRng::seed_from_u64(machine.random()).random())
}

/// Returns whether `failpoint` is on, or `None` outside a simulation.
pub(crate) fn is_failpoint_on(failpoint: Failpoint) -> Option<bool> {
    machine().map(|machine| machine.is_failpoint_on(failpoint))
}

/// Opens the log on the simulated disk, or returns `None` outside a simulation.
pub(crate) fn log() -> Option<MemoryLog> {
    machine().map(|machine| MemoryLog::open(&machine.disk()))
}
