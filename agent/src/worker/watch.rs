//! A watchdog that moves a worker to another thread if a handler blocks it.
//!
//! A *turn* is one poll of a worker's driver task. Drivers register each turn in which they poll a
//! handler. The watchdog checks every `LOOK_INTERVAL`, and replaces a driver whose turn is still
//! running at two consecutive checks. It runs on a dedicated thread, because the blocked thread may
//! be the one that drives the runtime's timers.

use std::{
    sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError},
    thread::{self, Thread},
};

use super::driver::Shared;
use crate::limits;

/// The registered turns of all workers in the process, at most one per thread.
static TURNS: Mutex<Turns> = Mutex::new(Turns { running: Vec::new(), last: 0, is_asleep: true });

/// The watchdog thread, or `None` if it could not be spawned.
static WATCHER: LazyLock<Option<Thread>> = LazyLock::new(|| {
    match thread::Builder::new().name("rollcall-watch".to_owned()).spawn(watch) {
        Ok(watcher) => Some(watcher.thread().clone()),
        Err(error) => {
            tracing::warn!(%error, "failed to start the watchdog; blocking handlers will stall their devices");
            None
        }
    }
});

struct Turns {
    running: Vec<Running>,
    /// The number of the most recent turn.
    last: u64,
    /// Whether the watchdog is parked until the next turn begins.
    is_asleep: bool,
}

struct Running {
    number: u64,
    /// The number of checks that have seen this turn.
    checks: u32,
    worker: Arc<Shared>,
}

/// Registers a turn with the watchdog until dropped.
pub(super) struct Turn(u64);

impl Turn {
    /// Registers a turn of `worker`, and unparks the watchdog if necessary.
    pub(super) fn begin(worker: &Arc<Shared>) -> Self {
        let mut turns = lock();
        turns.last += 1;
        let number = turns.last;
        turns.running.push(Running { number, checks: 0, worker: Arc::clone(worker) });
        let was_asleep = std::mem::take(&mut turns.is_asleep);
        drop(turns);
        if was_asleep && let Some(watcher) = &*WATCHER {
            watcher.unpark();
        }
        Self(number)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut turns = lock();
        if let Some(at) = turns.running.iter().position(|turn| turn.number == self.0) {
            turns.running.swap_remove(at);
        }
    }
}

fn lock() -> MutexGuard<'static, Turns> {
    TURNS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn watch() {
    let mut seen = 0;
    loop {
        thread::sleep(limits::LOOK_INTERVAL);
        let mut turns = lock();
        if turns.running.is_empty() && turns.last == seen {
            turns.is_asleep = true;
            drop(turns);
            thread::park();
            continue;
        }
        seen = turns.last;
        turns.running.iter_mut().for_each(|turn| turn.checks += 1);
        let blocked: Vec<Running> = turns.running.extract_if(.., |turn| turn.checks > 1).collect();
        drop(turns);
        blocked.iter().for_each(|turn| turn.worker.replace_driver());
    }
}
