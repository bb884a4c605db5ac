//! Reruns a failed test, but only if the machine stalled while it ran.
//!
//! Some tests assert that no call fails or no election happens, and a one-second stall can make
//! them fail without a bug. A test is never rerun after a node has crashed or after a panic. Use
//! `assert!` for a safety property that must hold even during a stall.

use std::{
    fmt::Display,
    io::{self, Write},
    sync::OnceLock,
};

use crate::host::stall::{Delay, STALL, StallMeter};

/// The maximum number of runs of one test.
pub const MAX_ATTEMPTS: u64 = 3;

tokio::task_local! {
    static ATTEMPT: Attempt;
}

struct Attempt {
    meter: StallMeter,
    crash: OnceLock<String>,
}

/// Whether a stall of the machine can explain a failed attempt.
#[derive(Debug)]
pub enum Verdict {
    /// The machine stalled, and no node crashed.
    Stalled(Delay),
    /// The failure is not retried, for the given reason.
    Genuine(String),
}

/// Runs `test`, and retries it if it fails while the machine stalled, up to `MAX_ATTEMPTS` runs in
/// total.
pub async fn retry_if_stalled<T>(test: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let mut attempts = 1;
    loop {
        let (result, verdict) = measure(Box::pin(test()), Result::is_err).await;
        let (Err(error), Some(verdict)) = (&result, verdict) else { return result };
        let reason = match verdict {
            Verdict::Stalled(stall) if attempts < MAX_ATTEMPTS => {
                report_retry(format_args!("after a stall of {stall}: {error:#}"));
                attempts += 1;
                continue;
            }
            Verdict::Stalled(stall) => format!("failed {attempts} times, the last after a stall of {stall}"),
            Verdict::Genuine(reason) => format!("not retried: {reason}"),
        };
        return result.map_err(|error| error.context(reason));
    }
}

/// Runs one attempt. Also returns a verdict if `has_failed` holds for its output.
pub async fn measure<T>(
    attempt: impl Future<Output = T>,
    has_failed: impl FnOnce(&T) -> bool,
) -> (T, Option<Verdict>) {
    let measured = async {
        let output = attempt.await;
        if !has_failed(&output) {
            return (output, None);
        }
        StallMeter::catch_up().await;
        (output, Some(ATTEMPT.with(Attempt::verdict)))
    };
    ATTEMPT.scope(Attempt { meter: StallMeter::start(), crash: OnceLock::new() }, measured).await
}

/// Writes a `RETRY:` line, which CI counts. It bypasses libtest's output capture, so that the line
/// also appears in the log of a successful run.
pub fn report_retry(reason: impl Display) {
    let test = std::thread::current();
    // If stderr is closed, there is nowhere to report that.
    let _ = writeln!(io::stderr(), "RETRY: {}: {reason}", test.name().unwrap_or_default());
}

/// Records a node crash, which prevents a retry. Does nothing outside of an attempt.
pub(crate) fn record_crash(crash: &anyhow::Error) {
    let _ = ATTEMPT.try_with(|attempt| attempt.crash.set(format!("{crash:#}")));
}

/// Discards the stalls measured so far. Stalls while the test was waiting for a cluster slot cannot
/// explain a failure.
pub(crate) fn forget_stalls() {
    let _ = ATTEMPT.try_with(|attempt| attempt.meter.reset());
}

impl Attempt {
    fn verdict(&self) -> Verdict {
        match (self.crash.get(), self.meter.longest()) {
            (Some(crash), _) => Verdict::Genuine(crash.clone()),
            (None, longest) if longest.duration >= STALL => Verdict::Stalled(longest),
            (None, longest) => Verdict::Genuine(format!("the longest delay was only {longest}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, time::Duration};

    use anyhow::{anyhow, bail};

    use super::*;

    fn stall() {
        ATTEMPT.with(|attempt| attempt.meter.inject(STALL));
    }

    /// Returns how many times a test is run if it always calls `event` and then fails.
    async fn runs_after(event: impl Fn()) -> u64 {
        let runs = Cell::new(0);
        let result: anyhow::Result<()> = retry_if_stalled(async || {
            runs.set(runs.get() + 1);
            event();
            bail!("an expected failure")
        })
        .await;
        assert!(result.is_err());
        runs.get()
    }

    #[tokio::test]
    async fn crash_is_not_retried_despite_stall() {
        let crash_and_stall = || {
            stall();
            record_crash(&anyhow!("n1 panicked"));
        };
        assert_eq!(runs_after(crash_and_stall).await, 1);
    }

    #[test]
    fn only_delay_reaching_threshold_counts_as_stall() {
        let attempt = Attempt { meter: StallMeter::idle(), crash: OnceLock::new() };
        attempt.meter.inject(STALL - Duration::from_millis(1));
        assert!(matches!(attempt.verdict(), Verdict::Genuine(_)));
        attempt.meter.inject(STALL);
        assert!(matches!(attempt.verdict(), Verdict::Stalled(_)));
        attempt.meter.reset();
        assert!(matches!(attempt.verdict(), Verdict::Genuine(_)));
    }
}
