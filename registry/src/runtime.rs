//! The parts of Tokio that a simulated node replaces to stay deterministic: blocking tasks, and the
//! order in which `watch` wakes its receivers.

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::JoinHandle,
};

#[cfg(not(feature = "simulation"))]
pub(crate) use tokio::sync::watch;

#[cfg(feature = "simulation")]
pub(crate) use crate::simulation::watch;

/// Runs `work` on the blocking thread pool. A simulated node runs it on its only thread instead.
pub(crate) fn spawn_blocking<F, T>(work: F) -> JoinHandle<T>
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    #[cfg(feature = "simulation")]
    if crate::simulation::is_on() {
        return tokio::spawn(async move { work() });
    }
    tokio::task::spawn_blocking(work)
}

/// Runs `work`, which may take many milliseconds, on the current thread. On a multi-threaded
/// runtime, the thread's other tasks are moved elsewhere first.
pub(crate) fn blocking<T>(work: impl FnOnce() -> T) -> T {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_on() {
        return work();
    }
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
