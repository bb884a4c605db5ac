//! Load loops for tests and benchmarks.
//!
//! In a closed loop, each caller starts its next call when the previous one has ended, so a slow
//! server gets fewer calls. In an open loop, calls start on a schedule regardless of earlier ones.
//! Open loops use the same pacing as `rollcall bench`.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::Context;
pub use rollcall_pacing::{pace, schedule::Schedule};
use tokio::{task::JoinSet, time::sleep};

/// Spawns `call(number, due)` whenever a call of `schedule` is due.
///
/// Returns all calls as soon as the last one has started. Dropping them cancels those in flight.
pub async fn open_loop<F>(
    schedule: Schedule,
    mut call: impl FnMut(usize, Instant) -> F,
) -> io::Result<JoinSet<F::Output>>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let begun = Instant::now();
    let mut due_calls = pace::start(schedule, begun)?;
    let mut calls = JoinSet::new();
    while let Some(due) = due_calls.recv().await {
        calls.spawn(call(calls.len(), begun + due));
    }
    Ok(calls)
}

/// A source of calls.
pub trait Caller: Send + 'static {
    /// Makes one call, and returns the number of operations that it counts as.
    fn call(&mut self) -> impl Future<Output = anyhow::Result<u64>> + Send;
}

/// Callers that each make one call after another. A caller stops at its first error.
///
/// Dropping the loop cancels the calls in flight.
#[derive(Debug, Default)]
pub struct ClosedLoop {
    stopped: Arc<AtomicBool>,
    operations: Arc<AtomicU64>,
    tasks: JoinSet<anyhow::Result<u64>>,
}

impl ClosedLoop {
    /// Adds a caller.
    pub fn spawn(&mut self, mut caller: impl Caller) {
        let stopped = Arc::clone(&self.stopped);
        let operations = Arc::clone(&self.operations);
        self.tasks.spawn(async move {
            let mut calls = 0;
            while !stopped.load(Relaxed) {
                let done = caller.call().await.with_context(|| format!("after {calls} calls"))?;
                operations.fetch_add(done, Relaxed);
                calls += 1;
            }
            Ok(calls)
        });
    }

    /// Adds a caller that runs `call(0)`, `call(1)` and so on, and waits for `delay` after each
    /// call.
    pub fn spawn_fn<F>(&mut self, delay: Duration, call: impl FnMut(u64) -> F + Send + 'static)
    where
        F: Future<Output = anyhow::Result<()>> + Send,
    {
        self.spawn(FnCaller { call, number: 0, delay });
    }

    /// Adds a task that runs its own loop. The task must exit once the stop flag passed to it is
    /// set.
    pub fn spawn_task<F>(&mut self, task: impl FnOnce(Arc<AtomicBool>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let task = task(Arc::clone(&self.stopped));
        self.tasks.spawn(async move {
            task.await;
            Ok(0)
        });
    }

    /// The operations that all callers have completed so far.
    pub fn operations(&self) -> u64 {
        self.operations.load(Relaxed)
    }

    /// Waits for the calls in flight, and returns the number of calls of each caller, in no
    /// particular order.
    ///
    /// # Errors
    /// Returns the first error of any caller.
    pub async fn stop(self) -> anyhow::Result<Vec<u64>> {
        self.stopped.store(true, Relaxed);
        self.tasks.join_all().await.into_iter().collect()
    }
}

struct FnCaller<C> {
    call: C,
    number: u64,
    delay: Duration,
}

impl<C, F> Caller for FnCaller<C>
where
    C: FnMut(u64) -> F + Send + 'static,
    F: Future<Output = anyhow::Result<()>> + Send,
{
    async fn call(&mut self) -> anyhow::Result<u64> {
        (self.call)(self.number).await?;
        self.number += 1;
        if !self.delay.is_zero() {
            sleep(self.delay).await;
        }
        Ok(1)
    }
}

#[cfg(test)]
mod tests {
    use anyhow::ensure;
    use tokio::sync::Barrier;

    use super::*;

    const DELAY: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn open_loop_does_not_wait_for_earlier_calls() -> anyhow::Result<()> {
        let all_started = Arc::new(Barrier::new(3));
        let call = |number, _due| {
            let all_started = Arc::clone(&all_started);
            async move {
                all_started.wait().await;
                number
            }
        };
        let schedule = Schedule::constant(100.0, Duration::from_millis(25));
        let mut numbers = open_loop(schedule, call).await?.join_all().await;
        numbers.sort_unstable();
        assert_eq!(numbers, [0, 1, 2]);
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn closed_loop_finishes_in_flight_calls_on_stop() -> anyhow::Result<()> {
        let mut callers = ClosedLoop::default();
        callers.spawn_fn(Duration::ZERO, async |_| {
            sleep(10 * DELAY).await;
            Ok(())
        });
        sleep(25 * DELAY).await;
        assert_eq!(callers.operations(), 2);
        assert_eq!(callers.stop().await?, [3]);
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn closed_loop_reports_failed_call() {
        let mut callers = ClosedLoop::default();
        callers.spawn_fn(DELAY, async |_| Ok(()));
        callers.spawn_fn(DELAY, async |number| {
            ensure!(number < 2, "refused");
            Ok(())
        });
        sleep(10 * DELAY).await;
        let stopped = callers.stop().await.map_err(|error| format!("{error:#}"));
        assert_eq!(stopped, Err("after 2 calls: refused".to_owned()));
    }
}
