//! The soak test's workload. Its rates are moderate, so that it can share the machine with other
//! work.

mod calls;
mod commands;
mod devices;
mod events;
mod mqtt;
mod readers;
mod records;
mod restarts;
mod streams;
mod tally;
mod targets;

use std::{sync::Arc, time::Duration};

use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

pub(super) use self::{commands::MAX_COMMAND_BYTES, restarts::restart_node, targets::Targets};
use super::Soak;
pub use tally::ChurnEvent;

/// The typical lifetime of a client that `repeat` runs.
const ROUND: Duration = Duration::from_secs(30);
/// The delay before `repeat` replaces a client.
const ROUND_DELAY: Duration = Duration::from_millis(250);

/// The running device, caller, administrator and reader tasks.
pub(super) struct Churn(JoinSet<()>);

impl Churn {
    /// Spawns all tasks.
    pub(super) fn begin(targets: &Arc<Targets>, soak: &Soak, rng: &mut StdRng) -> Self {
        let mut tasks = JoinSet::new();
        let mut next_rng = || StdRng::seed_from_u64(rng.random());
        for number in 0..soak.devices {
            let device = devices::connect_and_disconnect(Arc::clone(targets), number, soak.stay, next_rng());
            tasks.spawn(device);
        }
        tasks.spawn(devices::pass_by(Arc::clone(targets), next_rng()));
        tasks.spawn(devices::cut_connections(Arc::clone(targets)));
        tasks.spawn(calls::call(Arc::clone(targets), soak.clone()));
        tasks.spawn(calls::broadcast(Arc::clone(targets)));
        tasks.spawn(records::change(Arc::clone(targets)));
        tasks.spawn(readers::read(Arc::clone(targets)));
        tasks.spawn(repeat(Arc::clone(targets), ROUND, commands::send));
        tasks.spawn(repeat(Arc::clone(targets), ROUND * 2, commands::watch));
        tasks.spawn(repeat(Arc::clone(targets), ROUND, events::subscribe));
        tasks.spawn(repeat(Arc::clone(targets), ROUND * 4, streams::serve));
        tasks.spawn(repeat(Arc::clone(targets), ROUND, streams::open));
        tasks.spawn(repeat(Arc::clone(targets), ROUND, mqtt::call));
        for number in 0..mqtt::DEVICES {
            let serve = move |targets, round| mqtt::serve(targets, number, round);
            tasks.spawn(repeat(Arc::clone(targets), rng.random_range(ROUND / 2..ROUND), serve));
        }
        Self(tasks)
    }

    /// Aborts all tasks, which cancels calls in flight and detaches the devices.
    pub(super) async fn end(mut self) {
        self.0.shutdown().await;
    }
}

/// Runs one `client` after another forever, each until it fails or is dropped at the end of its `lifetime`.
/// It receives the number of the round, by which it chooses a node.
///
/// Failures are expected while nodes and devices restart. The tally reveals a client that always fails.
async fn repeat<F>(targets: Arc<Targets>, lifetime: Duration, client: impl Fn(Arc<Targets>, u64) -> F)
where
    F: Future<Output = anyhow::Result<()>>,
{
    for round in 0.. {
        let _ = timeout(lifetime, client(Arc::clone(&targets), round)).await;
        sleep(ROUND_DELAY).await;
    }
}
