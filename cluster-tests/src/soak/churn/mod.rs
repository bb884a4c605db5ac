//! The soak test's workload. Its rates are moderate, so that it can share the machine with other
//! work.

mod calls;
mod devices;
mod readers;
mod records;
mod restarts;
mod tally;
mod targets;

use std::sync::Arc;

use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::task::JoinSet;

pub(super) use self::{restarts::restart_node, targets::Targets};
use super::Soak;
pub use tally::ChurnEvent;

/// The running device, caller, administrator and reader tasks.
pub(super) struct Churn(JoinSet<()>);

impl Churn {
    /// Spawns all tasks.
    pub(super) fn begin(targets: &Arc<Targets>, soak: &Soak, rng: &mut StdRng) -> Self {
        let mut tasks = JoinSet::new();
        let mut next_rng = || StdRng::seed_from_u64(rng.random());
        for number in 0..soak.devices {
            let device = devices::come_and_go(Arc::clone(targets), number, soak.stay, next_rng());
            tasks.spawn(device);
        }
        tasks.spawn(devices::pass_by(Arc::clone(targets), next_rng()));
        tasks.spawn(devices::cut_connections(Arc::clone(targets)));
        tasks.spawn(calls::call(Arc::clone(targets), soak.clone()));
        tasks.spawn(calls::broadcast(Arc::clone(targets)));
        tasks.spawn(records::change(Arc::clone(targets)));
        tasks.spawn(readers::read(Arc::clone(targets)));
        Self(tasks)
    }

    /// Aborts all tasks, which cancels calls in flight and detaches the devices.
    pub(super) async fn end(mut self) {
        self.0.shutdown().await;
    }
}
