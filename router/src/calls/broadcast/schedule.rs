//! The state machine that decides when each device of a broadcast is called.
//!
//! [`Schedule`] performs no I/O and identifies devices only by index. Its driver polls
//! [`Schedule::step`] for the next action and reports back when a call ends or the reader consumes
//! a result. Every device gets exactly one result:
//!
//! - Devices are called in index order, at the rate that the [`Pacer`] allows.
//! - A retryable failure is retried after a fixed delay, a limited number of times. Retries that
//!   are due take priority over first attempts.
//! - Devices that have not been called by the deadline fail with `DEADLINE` and `NOT_EXECUTED`.
//!
//! Calls in flight (`out`) plus unconsumed results (`held`) never exceed the window, so a slow
//! reader applies backpressure.
//!
//! A large window must not become a queue in the nodes, in front of other calls. With more than two batches in
//! flight, the next batch therefore waits until the nodes have caught up with the previous one.

pub(crate) mod pacer;
#[cfg(test)]
mod properties;
pub(crate) mod result_counts;
#[cfg(test)]
mod script;
pub(crate) mod window;

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use self::{pacer::Pacer, result_counts::ResultCounts, window::Window};
use crate::model::outcome::{Failure, Outcome, Reason};

#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// Maximum number of calls in flight plus unconsumed results. At least 1.
    pub(crate) window: Window,
    /// The number of calls after which the nodes must catch up.
    pub(crate) batch: u32,
    /// Sending pauses while the unconsumed results exceed this many bytes.
    pub(crate) held_bytes: u64,
    /// Maximum number of devices waiting for a retry.
    pub(crate) again: usize,
    /// Maximum number of attempts per device.
    pub(crate) attempts: u32,
    /// Delay before a retry.
    pub(crate) pause: Duration,
}

/// Index of a device in the broadcast's target list.
pub(crate) type Target = u32;

/// One attempt to call a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt {
    pub(crate) target: Target,
    /// Attempt number for this device, starting at 1.
    pub(crate) number: u32,
}

/// The next action for the driver of a [`Schedule`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Start this attempt.
    Send(Attempt),
    /// The deadline passed before the device could be called. Report `DEADLINE` with the outcome
    /// `NOT_EXECUTED`.
    GiveUp(Target),
    /// Report [`Schedule::caught_up`] once the nodes have passed on the calls that were sent so far.
    CatchUp,
    /// Wait until a call ends, a result is consumed, or the given time (if any) is reached.
    Wait(Option<Instant>),
    /// Every device has a result, and the reader has consumed all of them.
    Over,
}

/// How the schedule treats a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureAction {
    /// The failure is the device's final result.
    Result,
    /// The call was not executed and the device may be about to reconnect, so a retry was
    /// scheduled.
    Again,
}

#[derive(Debug)]
pub(crate) struct Schedule {
    bounds: Bounds,
    deadline: Instant,
    targets: u32,
    /// The first device that has not been called yet.
    next: Target,
    out: u32,
    held: u32,
    held_bytes: u64,
    /// The calls that were sent since the nodes last caught up.
    unconfirmed: u32,
    is_catching_up: bool,
    /// Pending retries with their due times. The delay is constant, so the queue is sorted.
    again: VecDeque<(Instant, Attempt)>,
    pacer: Pacer,
    counts: ResultCounts,
}

impl Schedule {
    /// Creates a schedule for `targets` devices.
    pub(crate) fn new(targets: u32, deadline: Instant, pacer: Pacer, bounds: Bounds) -> Self {
        let (again, counts) = (VecDeque::new(), ResultCounts::default());
        Self {
            bounds,
            deadline,
            targets,
            next: 0,
            out: 0,
            held: 0,
            held_bytes: 0,
            unconfirmed: 0,
            is_catching_up: false,
            again,
            pacer,
            counts,
        }
    }

    /// Returns the next action. Call this repeatedly until it returns [`Step::Wait`] or
    /// [`Step::Over`].
    pub(crate) fn step(&mut self, now: Instant) -> Step {
        let unsent = self.next < self.targets || !self.again.is_empty();
        if !unsent {
            return if self.out == 0 && self.held == 0 { Step::Over } else { Step::Wait(None) };
        }
        let late = now >= self.deadline;
        if self.out + self.held >= self.bounds.window.calls() || self.held_bytes > self.bounds.held_bytes {
            return Step::Wait((!late).then_some(self.deadline));
        }
        if late {
            return self.give_up();
        }
        if self.unconfirmed >= self.bounds.batch && self.out >= 2 * self.bounds.batch {
            let is_waiting = std::mem::replace(&mut self.is_catching_up, true);
            return if is_waiting { Step::Wait(Some(self.deadline)) } else { Step::CatchUp };
        }
        let Some(due) = self.next_due(now) else { return self.send(now) };
        Step::Wait(Some(due.min(self.deadline)))
    }

    /// Returns the earliest time for the next call, or `None` if it may be sent immediately.
    fn next_due(&self, now: Instant) -> Option<Instant> {
        let by_pace = self.pacer.ready_at(now);
        let fresh = self.next < self.targets;
        let again = self.again.front().map(|(due, _)| *due).filter(|due| *due > now && !fresh);
        by_pace.max(again)
    }

    fn send(&mut self, now: Instant) -> Step {
        let attempt = match self.again.front().copied() {
            Some((due, attempt)) if due <= now => {
                self.again.pop_front();
                attempt
            }
            _ => {
                self.next += 1;
                Attempt { target: self.next - 1, number: 1 }
            }
        };
        self.pacer.sent(now);
        self.out += 1;
        self.unconfirmed += 1;
        Step::Send(attempt)
    }

    fn give_up(&mut self) -> Step {
        let target = match self.again.pop_front() {
            Some((_, attempt)) => attempt.target,
            None => {
                self.next += 1;
                self.next - 1
            }
        };
        self.counts.failed(Reason::Deadline, Outcome::NotExecuted);
        self.held += 1;
        Step::GiveUp(target)
    }

    /// Ends the wait that [`Step::CatchUp`] began.
    pub(crate) fn caught_up(&mut self) {
        (self.unconfirmed, self.is_catching_up) = (0, false);
    }

    /// Records a reply with a payload of `bytes` bytes.
    pub(crate) fn answered(&mut self, bytes: u64) {
        self.out -= 1;
        self.counts.answered();
        self.bounds.window.answered(bytes);
        self.held += 1;
        self.held_bytes += bytes;
    }

    /// Records a failed attempt and schedules a retry if the failure and the bounds allow one.
    pub(crate) fn failed(&mut self, attempt: Attempt, failure: &Failure, now: Instant) -> FailureAction {
        self.out -= 1;
        let due = now + self.bounds.pause;
        let again = failure.retryable()
            && attempt.number < self.bounds.attempts
            && self.again.len() < self.bounds.again
            && due < self.deadline;
        if again {
            self.again.push_back((due, Attempt { number: attempt.number + 1, ..attempt }));
            return FailureAction::Again;
        }
        self.counts.failed(failure.reason, failure.outcome);
        self.held += 1;
        FailureAction::Result
    }

    /// Records that the reader consumed a result of `bytes` bytes.
    pub(crate) fn taken(&mut self, bytes: u64) {
        self.held -= 1;
        self.held_bytes -= bytes;
    }

    /// Returns the result counts so far. After [`Step::Over`], they sum to the number of devices.
    pub(crate) fn counts(&self) -> &ResultCounts {
        &self.counts
    }
}
