//! A dedicated runtime for Raft, leases and probes.
//!
//! Tokio has no task priorities, and a heartbeat passes through several tasks. On a runtime that is
//! saturated with calls, it would wait for a full round of them at each step, and the node would lose
//! its leadership or its lease. The operating system schedules these mostly idle threads promptly,
//! even under a CPU limit.

use std::io;

use tokio::runtime::{Builder, Runtime};

use crate::limits::CONSENSUS_THREADS;

/// Stops its tasks when dropped.
pub(super) struct ConsensusRuntime(Option<Runtime>);

impl ConsensusRuntime {
    pub(super) fn start() -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(CONSENSUS_THREADS).thread_name("consensus").enable_all();
        Ok(Self(Some(builder.build()?)))
    }

    /// Runs `future` on this runtime, so that the tasks that it spawns run there too.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> io::Result<T> {
        let runtime = self.0.as_ref().ok_or(io::ErrorKind::NotFound)?;
        Ok(runtime.spawn(future).await?)
    }
}

impl Drop for ConsensusRuntime {
    fn drop(&mut self) {
        // Dropping a runtime would block, which a task of another runtime must not do.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
