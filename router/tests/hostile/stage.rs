//! The fuzzing environment: a router on one thread with a paused clock and an in-memory registry,
//! plus a well-behaved device that must be served throughout.

use std::{
    cell::Cell,
    panic,
    sync::{Arc, Once, Weak},
    time::Duration,
};

use rollcall_router::{Call, Failure, Reply, Router, RouterConfig};
use tokio::{
    runtime::Builder,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::script::Script;
use crate::testbed::{Cluster, agent::Agent, call, call_to, registrar::FakeRegistrar};

/// ID of the well-behaved device, which the fuzzed agents and peers never use.
pub(crate) const BYSTANDER: &str = "bystander";
/// Maximum number of steps per run. Longer runs reach no new states.
pub(crate) const STEPS: usize = 300;
/// Maximum number of calls per run.
const CALLS: usize = 64;
/// Longer than any deadline, resume window or sweep interval in the environment.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const HEARTBEAT: Duration = Duration::from_secs(1);

static WATCH: Once = Once::new();

thread_local! {
    /// Set by the panic hook, because a panic in a spawned task would otherwise go unnoticed.
    static PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// One node, with its well-behaved device and the calls made so far.
pub(crate) struct FuzzEnvironment {
    pub(crate) cluster: Cluster,
    calls: Vec<JoinHandle<Result<Reply, Failure>>>,
}

/// Runs `scenario` in a fresh environment and returns its result. Checks that no state has leaked.
pub(crate) fn play<T>(scenario: impl AsyncFnOnce(&mut FuzzEnvironment) -> T) -> T {
    WATCH.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            PANICKED.set(true);
            previous_hook(panic);
        }));
    });
    let runtime = Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .expect("failed to build the runtime");
    let (output, registry) = runtime.block_on(async {
        let mut stage = FuzzEnvironment::set().await;
        let output = scenario(&mut stage).await;
        (output, stage.clear().await)
    });
    drop(runtime);
    assert!(registry.upgrade().is_none(), "router state leaked after shutdown");
    assert!(!PANICKED.get(), "a task panicked");
    output
}

impl FuzzEnvironment {
    async fn set() -> Self {
        let cluster = Cluster::with(1, |config| {
            config.heartbeat_interval = HEARTBEAT;
            config.resume_window = RouterConfig::min_resume_window(HEARTBEAT);
            config.max_payload_bytes = 200_000;
            config.devices_per_connection = 4;
            config.links_per_peer = 1;
        });
        let cluster = cluster.await;
        drop(Agent::attached(cluster.router(1), BYSTANDER, 4).await.echo());
        Self { cluster, calls: Vec::new() }
    }

    pub(crate) fn router(&self) -> &Router<FakeRegistrar> {
        self.cluster.router(1)
    }

    /// Starts a call to a named device or to a group, as `script` decides.
    pub(crate) fn call(&mut self, script: &mut Script<'_>) {
        let sent = match script.one_of(3) {
            0 => call(),
            _ => call_to(&script.name()),
        };
        let call = Call {
            payload: script.payload(),
            idempotent: script.flag(),
            request_id: format!("r-{}", script.one_of(4)).into(),
            affinity_key: script.flag().then(|| script.name()),
            deadline: Instant::now() + script.pause().max(Duration::from_millis(50)),
            ..sent
        };
        if self.calls.len() < CALLS {
            let router = self.router().clone();
            self.calls.push(tokio::spawn(async move { router.invoke(call).await }));
        }
    }

    /// Checks, after the fuzzed parties have disconnected, that every call has ended, that nothing
    /// is pending, and that the well-behaved device is still served.
    async fn clear(self) -> Weak<FakeRegistrar> {
        let Self { cluster, calls } = self;
        for call in calls {
            let ended = timeout(SETTLE_TIMEOUT, call).await.expect("every call should end");
            drop(ended.expect("call task should not panic"));
        }
        let (router, until) = (cluster.router(1), Instant::now() + SETTLE_TIMEOUT);
        let left = || (router.device_count(), router.device_calls(), router.calls_in_flight());
        while left() != (1, 0, 0) {
            assert!(
                Instant::now() < until,
                "leaked state (devices, device calls, calls in flight): {:?}",
                left()
            );
            sleep(Duration::from_millis(100)).await;
        }
        let reply =
            router.invoke(call_to(BYSTANDER)).await.expect("well-behaved device should still be served");
        assert_eq!(reply.device_id, BYSTANDER);
        // Drain the router to break the reference cycles between sessions and their connections.
        router.drain(Duration::ZERO).await;
        Arc::downgrade(&cluster.nodes[0].registrar)
    }
}
