//! Moves expensive parsing and compression off the async runtime's threads. Blocking those threads
//! would delay other tasks, including the renewal of the node's lease.

use std::{future::pending, panic::resume_unwind, sync::LazyLock, thread::available_parallelism};

use tokio::{
    sync::Semaphore,
    task::{coop::consume_budget, spawn_blocking},
};

use crate::limits::JSON_INLINE_BYTES;

/// The size to pass to [`run`] for work that is always expensive, or whose size is not known in
/// advance.
pub(super) const LARGE: usize = usize::MAX;

/// Limits concurrent jobs to half of the CPUs, which also bounds their working memory.
static JOBS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, |cpus| cpus.get().div_ceil(2))));

/// Runs `work`, whose cost is linear in `bytes`: inline if that is small, or else on a blocking
/// thread.
pub(super) async fn run<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    if bytes <= JSON_INLINE_BYTES {
        // Yield periodically, so that many small jobs from one read buffer do not starve other
        // tasks.
        consume_budget().await;
        return work();
    }
    let permit = JOBS.acquire().await;
    let job = spawn_blocking(move || {
        // The job continues if its caller is cancelled, so the job holds the permit.
        let _permit = permit;
        work()
    });
    match job.await.map_err(|error| error.try_into_panic()) {
        Ok(output) => output,
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime is shutting down, and is about to drop this task.
        Err(Err(_cancelled)) => pending().await,
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[tokio::test]
    async fn only_large_jobs_leave_the_runtime_thread() {
        let thread = || thread::current().id();
        assert_eq!(run(JSON_INLINE_BYTES, thread).await, thread());
        assert_ne!(run(JSON_INLINE_BYTES + 1, thread).await, thread());
    }
}
