//! Sends the calls of a test and records them as they complete.
//!
//! One task takes due times from `pace`, acquires a slot under the in-flight limit and spawns each
//! call. Completed calls return over a channel to [`run`], which aggregates them. Calls are sent in
//! schedule order, so any that never get a slot are the last ones in the schedule; they are
//! recorded as `NOT_SENT` failures.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep, timeout_at},
};

use super::{
    call_mix::CallMix,
    caller::Caller,
    limits::{CATCH_UP, ENDED_BATCH, ENDED_CALLS, SENDING, SHOWN},
    measured::{EndedCall, Measurements},
    pace,
    schedule::Schedule,
};
use crate::interrupt::Interrupt;

/// Determines when calls are sent.
#[derive(Debug, Clone)]
pub enum LoadMode {
    /// Open loop: on a schedule, whether or not earlier calls have completed.
    Open(Schedule),
    /// Closed loop: as soon as an earlier call completes, for this duration.
    Closed(Duration),
}

/// The calls of a test and their timing.
pub struct Load {
    pub drive: LoadMode,
    pub calls: CallMix,
    /// The maximum number of calls in flight.
    pub in_flight: usize,
    /// Calls that are due during this initial period are sent but not recorded.
    pub warm_up: Duration,
    /// The earliest start time, as a duration since the Unix epoch.
    pub begin: Duration,
}

/// The results of [`run`].
#[derive(Debug, Default)]
pub struct Run {
    pub calls: Measurements,
    /// The due time of the first recorded call, in Unix seconds.
    pub start: u64,
    /// The duration of the test, excluding the warm-up.
    pub length: Duration,
    /// The number of calls that succeeded within `length`, including those sent during the warm-up.
    pub answered_by_end: u64,
    /// The number of calls still in flight when the test was interrupted.
    pub unfinished: u64,
    pub is_interrupted: bool,
}

/// A snapshot of a running test, for the progress display.
pub struct Progress<'a> {
    pub calls: &'a Measurements,
    pub in_flight: u64,
    pub elapsed: Duration,
}

impl Load {
    /// Returns the duration of the test, including the warm-up.
    pub fn length(&self) -> Duration {
        match &self.drive {
            LoadMode::Open(schedule) => schedule.length(),
            LoadMode::Closed(length) => *length,
        }
    }
}

/// Sends all calls and waits until they have completed or a signal arrives. Calls `show`
/// periodically with the progress.
///
/// # Errors
/// Fails if the pacing thread cannot be spawned.
pub async fn run(
    load: Load,
    caller: Caller,
    interrupt: &mut Interrupt,
    show: impl Fn(&Progress<'_>),
) -> io::Result<Run> {
    let (start, begun) = next_second(load.begin, load.warm_up).await;
    let (load, sent) = (Arc::new(load), Arc::<AtomicU64>::default());
    let (ended, mut ended_calls) = mpsc::channel(ENDED_CALLS);
    let due_calls = match &load.drive {
        LoadMode::Open(schedule) => Some(pace::start(schedule.clone(), begun)?),
        LoadMode::Closed(_) => None,
    };
    let sender =
        Sender { load: Arc::clone(&load), caller: Arc::new(caller), sent: Arc::clone(&sent), begun, ended };
    // Dropping the set cancels the calls in flight.
    let mut sending = JoinSet::new();
    sending.spawn(sender.run(due_calls));

    let length = load.length().saturating_sub(load.warm_up);
    let mut counts = Counts { run: Run { start, length, ..Run::default() }, warm_up: load.warm_up, ended: 0 };
    let mut batch = Vec::with_capacity(ENDED_BATCH);
    let mut ticks = interval(SHOWN);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            count = ended_calls.recv_many(&mut batch, ENDED_BATCH) => {
                if count == 0 {
                    break;
                }
                batch.drain(..).for_each(|call| counts.add(call));
            }
            _ = ticks.tick() => {
                let in_flight = sent.load(Relaxed).saturating_sub(counts.ended);
                show(&Progress { calls: &counts.run.calls, in_flight, elapsed: begun.elapsed() });
            }
            () = interrupt.caught() => {
                // Stop sending before counting, so that each call is counted exactly once.
                sending.shutdown().await;
                while let Ok(call) = ended_calls.try_recv() {
                    counts.add(call);
                }
                return Ok(counts.interrupted(&load.drive, sent.load(Relaxed), begun.elapsed()));
            }
        }
    }
    if let LoadMode::Open(schedule) = &load.drive {
        counts.add_not_sent(schedule, sent.load(Relaxed), schedule.length());
    }
    Ok(counts.run)
}

/// Records the calls that are due after the warm-up.
struct Counts {
    run: Run,
    warm_up: Duration,
    /// The number of completed calls, including those of the warm-up.
    ended: u64,
}

impl Counts {
    fn add(&mut self, call: EndedCall) {
        self.ended += 1;
        let ended = call.due.saturating_add(call.took).checked_sub(self.warm_up);
        let is_answered = call.result.as_ref().is_ok_and(|answer| !answer.is_fallback);
        if is_answered && ended.is_some_and(|ended| ended < self.run.length) {
            self.run.answered_by_end += 1;
        }
        if let Some(due) = call.due.checked_sub(self.warm_up) {
            self.run.calls.add(&EndedCall { due, ..call }, self.run.start);
        }
    }

    /// Ends the test after `elapsed`. Calls that were due by then but never sent count as failures.
    fn interrupted(mut self, drive: &LoadMode, sent: u64, elapsed: Duration) -> Run {
        self.run.length = self.run.length.min(elapsed.saturating_sub(self.warm_up));
        self.run.unfinished = sent.saturating_sub(self.ended);
        self.run.is_interrupted = true;
        if let LoadMode::Open(schedule) = drive {
            self.add_not_sent(schedule, sent, elapsed.saturating_sub(SENDING));
        }
        self.run
    }

    /// Records the calls that were due before `until` but never sent. `sent` is the number of calls
    /// sent, and therefore the index of the first unsent call.
    fn add_not_sent(&mut self, schedule: &Schedule, sent: u64, until: Duration) {
        let mut counted = sent.max(schedule.due_before(self.warm_up));
        for second in 0..=self.run.length.as_secs() {
            let end = until.min(self.warm_up + Duration::from_secs(second + 1));
            let due = schedule.due_before(end).max(counted);
            self.run.calls.add_not_sent(self.run.start + second, due - counted);
            counted = due;
        }
    }
}

/// Sleeps until `begin`, and then for up to a second more, so that the warm-up ends on a whole
/// second of the wall clock. Returns that second as Unix time, and the instant at which sending
/// starts.
async fn next_second(begin: Duration, warm_up: Duration) -> (u64, Instant) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let start = (now.max(begin) + warm_up).as_secs() + 1;
    sleep(Duration::from_secs(start).saturating_sub(now + warm_up)).await;
    (start, Instant::now())
}

/// The task that sends the calls.
struct Sender {
    load: Arc<Load>,
    caller: Arc<Caller>,
    sent: Arc<AtomicU64>,
    begun: Instant,
    ended: mpsc::Sender<EndedCall>,
}

impl Sender {
    /// Sends all calls and waits for them to complete.
    async fn run(self, mut due_calls: Option<mpsc::Receiver<Duration>>) {
        let slots = Arc::new(Semaphore::new(self.load.in_flight));
        let end = self.begun + self.load.length();
        // Allow overdue calls a short time to catch up.
        let last = end + CATCH_UP;
        let mut running = JoinSet::new();
        for number in 0.. {
            let due = match &mut due_calls {
                None => None,
                Some(due_calls) => match due_calls.recv().await {
                    Some(due) => Some(due),
                    None => break,
                },
            };
            let permit = timeout_at(last.into(), Arc::clone(&slots).acquire_owned()).await;
            let (Ok(Ok(permit)), now) = (permit, Instant::now()) else { break };
            if now >= last || due.is_none() && now >= end {
                break;
            }
            let due = due.unwrap_or_else(|| now.duration_since(self.begun));
            let Some((target, request)) = self.load.calls.call(number, [rand::random(), rand::random()])
            else {
                break;
            };
            self.sent.fetch_add(1, Relaxed);
            let (caller, ended, due_at) = (Arc::clone(&self.caller), self.ended.clone(), self.begun + due);
            running.spawn(async move {
                let (bytes, late) = (request.payload.len(), due_at.elapsed());
                let result = caller.call(number, request).await;
                let took = due_at.elapsed();
                drop(permit);
                // The receiver is gone after an interrupt.
                let _ = ended.send(EndedCall { target, due, late, took, bytes, result }).await;
            });
            while running.try_join_next().is_some() {}
        }
        while running.join_next().await.is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measured::{CallFailure, Reply};

    /// Ten calls per second, for a one-second warm-up and three recorded seconds.
    fn schedule() -> Schedule {
        Schedule::constant(10.0, Duration::from_secs(4))
    }

    /// Records the first `count` calls, each successful after one millisecond.
    fn answered(count: u64) -> Counts {
        let run = Run { start: 100, length: Duration::from_secs(3), ..Run::default() };
        let mut counts = Counts { run, warm_up: Duration::from_secs(1), ended: 0 };
        for number in 0..count {
            counts.add(ended(schedule().due(number).unwrap(), 1, Ok(Reply::default())));
        }
        counts
    }

    fn ended(due: Duration, took_ms: u64, result: Result<Reply, CallFailure>) -> EndedCall {
        let (late, took) = (Duration::ZERO, Duration::from_millis(took_ms));
        EndedCall { target: "a/x".into(), due, late, took, bytes: 0, result }
    }

    fn moments(run: &Run) -> Vec<(u64, u64, u64)> {
        run.calls.moments.iter().map(|(at, part)| (at, part.answered, part.failed)).collect()
    }

    #[test]
    fn every_due_call_is_accounted_for() {
        let mut counts = answered(25);
        counts.add_not_sent(&schedule(), 25, schedule().length());
        let calls = &counts.run.calls;
        assert_eq!((counts.ended, calls.answered, calls.failed()), (25, 15, 15));
        assert_eq!(moments(&counts.run), [(100, 10, 0), (101, 5, 5), (102, 0, 10)]);
    }

    #[test]
    fn interrupt_counts_overdue_unsent_calls_as_failed() {
        let drive = LoadMode::Open(schedule());
        // Of the 22 calls sent, two are in flight. The unsent calls have been blocked since 2.2 s.
        let run = answered(20).interrupted(&drive, 22, Duration::from_millis(3_350));
        assert_eq!((run.length.as_millis(), run.unfinished, run.calls.failed()), (2_350, 2, 11));
        assert_eq!(moments(&run), [(100, 10, 0), (101, 0, 8), (102, 0, 3)]);
        // The call due at 2.0 s was about to be sent.
        let run = answered(20).interrupted(&drive, 20, Duration::from_millis(2_010));
        assert_eq!((run.length.as_millis(), run.unfinished, run.calls.failed()), (1_010, 0, 0));
        let run = answered(5).interrupted(&drive, 5, Duration::from_millis(900));
        assert_eq!(
            (run.length, run.calls.ended()),
            (Duration::ZERO, 0),
            "interrupt during warm-up should leave the measurement empty"
        );
    }

    #[test]
    fn rate_counts_only_replies_within_measurement_window() {
        let mut counts = answered(0);
        let failure = CallFailure { reason: "DEVICE_BUSY".into(), outcome: "NOT_EXECUTED".into() };
        for (due_ms, took_ms, result) in [
            (500, 100, Ok(Reply::default())),
            (500, 600, Ok(Reply::default())),
            (900, 200, Ok(Reply::default())),
            (2_000, 5, Ok(Reply::default())),
            (2_000, 5, Err(failure)),
            (3_900, 200, Ok(Reply::default())),
        ] {
            counts.add(ended(Duration::from_millis(due_ms), took_ms, result));
        }
        assert_eq!((counts.run.calls.answered, counts.run.answered_by_end), (2, 3));
    }
}
