//! Signals when each call is due. This runs on a dedicated thread, because tokio's timers fire
//! about a millisecond late.

use std::{
    io, thread,
    time::{Duration, Instant},
};

use tokio::sync::mpsc;

use super::{
    limits::{DUE_CALLS, PACE_SLEEP},
    schedule::Schedule,
};

/// Starts a thread that sleeps until each call is due and then sends its due time, relative to
/// `begun`. The thread blocks if the receiver falls behind, and exits when the receiver is dropped.
///
/// # Errors
/// Fails if the thread cannot be spawned.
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

/// Sleeps until `until`. Returns `false` if the receiver is dropped in the meantime.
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
    async fn calls_are_never_released_before_their_due_time() {
        let begun = Instant::now();
        let mut due_calls = start(Schedule::constant(100.0, Duration::from_millis(95)), begun).unwrap();
        let mut due_millis = Vec::new();
        while let Some(due) = due_calls.recv().await {
            assert!(
                begun.elapsed() >= due,
                "call due at {due:?} was released early, after {:?}",
                begun.elapsed()
            );
            due_millis.push(due.as_millis());
        }
        assert_eq!(due_millis, [0, 10, 20, 30, 40, 50, 60, 70, 80, 90]);
    }
}
