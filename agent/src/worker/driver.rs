//! The task that drives a worker and polls handlers between its steps.
//!
//! The worker's lock is released while a handler is polled. If the handler blocks the thread, the
//! watchdog spawns a replacement driver, and the old one exits when the handler returns.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    time::Instant,
};

use tokio::runtime::{Handle, RuntimeFlavor};

use super::{shell::Worker, turn::Step, watch::Turn};

/// Spawns a task on the current tokio runtime that runs `worker` until it stops.
pub(crate) fn drive(worker: Worker) {
    let state = State { worker: Some(worker), driver: 0, waker: Waker::noop().clone() };
    let shared = Shared { state: Mutex::new(state), runtime: Handle::current() };
    tokio::spawn(Driver { shared: Arc::new(shared), number: 0 });
}

/// The state shared by a worker's drivers and the watchdog.
pub(super) struct Shared {
    state: Mutex<State>,
    runtime: Handle,
}

struct State {
    /// `None` after the agent has stopped.
    worker: Option<Worker>,
    /// The number of the current driver.
    driver: u64,
    /// Wakes the current driver.
    waker: Waker,
}

impl State {
    /// Returns the worker if `driver` is the current driver.
    fn driven_by(&mut self, driver: u64) -> Option<&mut Worker> {
        self.worker.as_mut().filter(|_| self.driver == driver)
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Hands the worker to a new task, because the current driver's thread is blocked.
    pub(super) fn replace_driver(self: &Arc<Self>) {
        let mut state = self.lock();
        let Some(worker) = &mut state.worker else { return };
        worker.handlers.offload_next();
        state.driver += 1;
        let driver = Driver { shared: Arc::clone(self), number: state.driver };
        // Wake the old driver so that it exits if it is no longer blocked.
        state.waker.wake_by_ref();
        drop(state);
        self.runtime.spawn(driver);
    }

    /// Returns whether the runtime has other threads that could take over.
    fn is_watched(&self) -> bool {
        self.runtime.runtime_flavor() != RuntimeFlavor::CurrentThread
    }
}

struct Driver {
    shared: Arc<Shared>,
    number: u64,
}

impl Future for Driver {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let (is_watched, mut turn) = (self.shared.is_watched(), None);
        let mut state = self.shared.lock();
        if let Some(worker) = state.driven_by(self.number) {
            worker.begin_turn(cx);
            state.waker.clone_from(cx.waker());
        }
        loop {
            let Some(worker) = state.driven_by(self.number) else {
                // This driver was replaced. Wake the new one, because the last handler may have
                // produced work.
                state.waker.wake_by_ref();
                return Poll::Ready(());
            };
            let call = match worker.next_step(cx) {
                Step::Begin(call) => call,
                Step::Wait => return Poll::Pending,
                Step::Yield => {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Step::Stopped => {
                    let worker = state.worker.take();
                    drop(state);
                    drop(worker);
                    return Poll::Ready(());
                }
            };
            drop(state);
            if turn.is_none() && is_watched {
                turn = Some(Turn::begin(&self.shared));
            }
            let (id, began) = (call.id, Instant::now());
            let begun = call.begin();
            let held = began.elapsed();
            state = self.shared.lock();
            if let Some(worker) = &mut state.worker {
                worker.begun(id, begun);
                if is_watched {
                    worker.handlers.record_poll(held);
                } else {
                    worker.end_long_turn();
                }
            }
        }
    }
}
