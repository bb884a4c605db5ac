//! Says when each call is due. On a thread of its own: the timers of tokio are a millisecond late.

use std::{
    io, thread,
    time::{Duration, Instant},
};

use tokio::sync::mpsc;

use super::{
    limits::{DUE_CALLS, PACE_SLEEP},
    schedule::Schedule,
};

/// Starts to say when calls are due, each by the time since `begun`. It waits for a reader that falls behind, and ends with it.
///
/// # Errors
/// The system has no thread.
pub fn start(schedule: Schedule, begun: Instant) -> io::Result<mpsc::Receiver<Duration>> {
    let (sender, due_calls) = mpsc::channel(DUE_CALLS);
    thread::Builder::new().name("pace".to_owned()).spawn(move || {
        for due in (0..).map_while(|number| schedule.due(number)) {
            if !wait(begun + due, &sender) || sender.blocking_send(due).is_err() {
                return;
            }
        }
    })?;
    Ok(due_calls)
}

/// Sleeps until then. False if nobody reads any more.
fn wait(until: Instant, sender: &mpsc::Sender<Duration>) -> bool {
    loop {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return true;
        }
        thread::sleep(left.min(PACE_SLEEP));
        if sender.is_closed() {
            return false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_call_is_said_when_it_is_due_and_not_before() {
        let begun = Instant::now();
        let mut due_calls = start(Schedule::constant(100.0, Duration::from_millis(95)), begun).unwrap();
        let mut said = Vec::new();
        while let Some(due) = due_calls.recv().await {
            assert!(begun.elapsed() >= due, "{due:?} was said after {:?}", begun.elapsed());
            said.push(due.as_millis());
        }
        assert_eq!(said, [0, 10, 20, 30, 40, 50, 60, 70, 80, 90]);
    }
}
