//! The simulated network between machines. Requests and responses are streams of parts, each
//! delivered after a random delay.
//!
//! As in HTTP/2, the parts of a stream arrive in order or not at all. A part that a partition
//! blocks is either retransmitted when the partition heals, or it breaks the stream, which both
//! ends detect after the keepalive timeout.

mod body;
mod client;
mod core;
mod server;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use rollcall_registry::simulation::ResponseFuture;
use tonic::{body::Body, service::Routes};

use self::core::Core;
use crate::{rng::SeededRng, trace::Trace};

pub(crate) use self::core::{Cut, LinkState};

/// The network. Clones share it.
#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<Core>>);

impl Network {
    pub(crate) fn new(rng: SeededRng, trace: Trace) -> Self {
        Self(Arc::new(Mutex::new(Core::new(rng, trace))))
    }

    /// Returns the peer address of `machine`.
    pub(crate) fn address(machine: usize) -> String {
        format!("machine{machine}:1")
    }

    /// Returns the current simulated time.
    pub(crate) fn now(&self) -> Duration {
        self.0.lock().now
    }

    /// Delivers all messages that have arrived.
    pub(crate) fn advance(&self, now: Duration) {
        let mut core = self.0.lock();
        core.now = now;
        while let Some(packet) = core.pop() {
            core.deliver(packet);
        }
    }

    /// Returns the arrival time of the next message.
    pub(crate) fn next(&self) -> Option<Duration> {
        self.0.lock().next()
    }

    /// Changes the link from one machine to another.
    pub(crate) fn set(&self, from: usize, to: usize, link: LinkState) {
        self.0.lock().set(from, to, link);
    }

    /// Returns the number of messages blocked by partitions.
    pub(crate) fn cut_messages(&self) -> u64 {
        self.0.lock().cut_messages
    }

    /// Ends the streams of a machine that has crashed.
    pub(crate) fn crashed(&self, machine: usize, kind: CrashKind) {
        self.0.lock().crashed(machine, kind);
    }

    /// Serves requests to a machine until its runtime is dropped. Call it within that runtime.
    pub(crate) fn serve(&self, machine: usize, routes: Routes) {
        let incoming = self.0.lock().listen(machine);
        tokio::spawn(server::serve(self.clone(), incoming, routes));
    }

    /// Sends a request.
    pub(crate) fn call(&self, from: usize, address: &str, request: http::Request<Body>) -> ResponseFuture {
        client::call(self, from, address, request)
    }
}

/// The kind of a crash, which determines how peers detect it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CrashKind {
    /// The process died, and the operating system resets its connections.
    Process,
    /// The machine died, and its connections time out.
    Machine,
}
