//! `rollcall commands send --waves`: sends a command to a growing percentage of a group, and stops
//! if too many fail.
//!
//! The CLI keeps no state. Each step of the rollout, called a wave, repeats the same request with a
//! larger `percent`. This is safe because a device gets at most one command per idempotency key
//! (`--command-key`). Whether a wave has passed is computed from the cluster's command counts for
//! that key. If the CLI exits, the rollout stops after the current wave. Running the same command
//! line again resumes it.

use std::{fmt, str::FromStr, time::Duration};

use rollcall_proto::api::{
    CancelCommandsRequest, CountCommandsRequest, CountCommandsResponse, SendCommandRequest,
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    CliError,
    commands::no_device_matched,
    commands_connection::Connection,
    commands_format::counts_as_json,
    exit::Exit,
    output::{self, Format},
};

/// The minimum interval between polls of a wave's command counts.
const POLL: Duration = Duration::from_millis(250);
/// The maximum interval between polls, which bounds the delay in detecting failures.
const MAX_POLL: Duration = Duration::from_secs(2);
/// How long to wait for a device that disconnected while running its command, before counting the
/// command as failed. This is long enough to reconnect after a node failure or a quick device
/// restart.
const RETURN_GRACE: Duration = Duration::from_secs(30);

/// The cumulative percentages of the devices that the waves reach.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Waves(Vec<f64>);

impl Default for Waves {
    fn default() -> Self {
        Self(vec![100.0])
    }
}

impl FromStr for Waves {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let waves: Vec<f64> = text.split(',').map(percentage).collect::<Result<_, _>>()?;
        if waves.first() == Some(&0.0) || !waves.is_sorted_by(|earlier, later| earlier < later) {
            return Err("the percentages must be above 0 and increasing, such as 1,10,100".to_owned());
        }
        Ok(Self(waves))
    }
}

/// How many commands of a rollout may fail.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum MaxFailed {
    Commands(u64),
    /// A percentage of the commands that have been delivered or are about to be. Commands that are
    /// queued for disconnected devices are not counted.
    Percent(f64),
}

impl FromStr for MaxFailed {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.ends_with('%') {
            return percentage(text).map(Self::Percent);
        }
        let expected = |_| "expected a number of commands or a percentage, such as 3 or 2%".to_owned();
        text.parse().map(Self::Commands).map_err(expected)
    }
}

impl fmt::Display for MaxFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Commands(commands) => write!(f, "{commands}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

fn percentage(text: &str) -> Result<f64, String> {
    let number = text.strip_suffix('%').unwrap_or(text).trim().parse::<f64>().ok();
    let valid = number.filter(|number| (0.0..=100.0).contains(number));
    valid.ok_or_else(|| format!("`{text}` is not a percentage from 0 to 100"))
}

/// The state of the current wave, derived from the counts for the rollout's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Running,
    /// Some devices disconnected while running their command. The wave fails unless they reconnect
    /// and reply.
    InDoubt,
    /// No command succeeded, and some expired or were cancelled, so the wave is inconclusive.
    Untested,
    Passed,
    Failed,
}

impl MaxFailed {
    fn evaluate(self, counts: &CountCommandsResponse) -> Verdict {
        let total = counts.succeeded + counts.failed + counts.unanswered + counts.active;
        let is_exceeded_by = |failed: u64| match self {
            Self::Commands(max) => failed > max,
            Self::Percent(max) => failed as f64 * 100.0 > max * total as f64,
        };
        if is_exceeded_by(counts.failed) {
            Verdict::Failed
        } else if counts.active > 0 {
            Verdict::Running
        } else if counts.succeeded == 0 && counts.expired + counts.cancelled > 0 {
            Verdict::Untested
        } else if is_exceeded_by(counts.failed + counts.unanswered) {
            Verdict::InDoubt
        } else {
            Verdict::Passed
        }
    }
}

pub(super) struct Rollout {
    pub(super) connection: Connection,
    pub(super) request: SendCommandRequest,
    pub(super) max_failed: MaxFailed,
    pub(super) form: Format,
}

impl Rollout {
    pub(super) async fn run(mut self, waves: Waves) -> Result<(), CliError> {
        let before = self.count(0).await?;
        let mut counts = before.clone();
        for percent in waves.0 {
            let request = SendCommandRequest { percent: Some(percent), ..self.request.clone() };
            let sent = self
                .connection
                .retry(request, |mut client, request| async move { client.send_command(request).await })
                .await?;
            if sent.devices == 0 {
                return Err(no_device_matched(self.connection.nodes(), &self.request).await);
            }
            let refused = match sent.refused {
                0 => String::new(),
                refused => format!("; skipped {refused} with too many commands or a conflicting key"),
            };
            self.report(&format!("wave {percent}%: {} of {} devices{refused}", sent.commands, sent.devices))?;
            let verdict;
            (verdict, counts) = self.wait(sent.index, before.cancelled).await?;
            self.report(&format!(
                "wave {percent}%: {} succeeded, {} failed, {} without a reply, {} queued",
                counts.succeeded, counts.failed, counts.unanswered, counts.queued
            ))?;
            if verdict != Verdict::Passed {
                return self.stop(percent, verdict, &counts).await;
            }
        }
        self.print_result("completed", &counts)
    }

    /// Waits until the wave has passed or failed. Returns early with [`Verdict::Running`] if
    /// another client cancels commands with the rollout's key.
    async fn wait(
        &mut self,
        index: u64,
        cancelled: u64,
    ) -> Result<(Verdict, CountCommandsResponse), CliError> {
        let mut in_doubt_since = None;
        loop {
            let began = Instant::now();
            let counts = self.count(index).await?;
            if counts.cancelled > cancelled {
                return Ok((Verdict::Running, counts));
            }
            match self.max_failed.evaluate(&counts) {
                Verdict::Running => {}
                Verdict::InDoubt
                    if in_doubt_since.get_or_insert_with(Instant::now).elapsed() < RETURN_GRACE => {}
                Verdict::InDoubt | Verdict::Failed => return Ok((Verdict::Failed, counts)),
                verdict @ (Verdict::Passed | Verdict::Untested) => return Ok((verdict, counts)),
            }
            // Back off in proportion to the duration of the count request, so that a large rollout
            // does not keep the node busy.
            sleep(POLL.max(began.elapsed() * 4).min(MAX_POLL)).await;
        }
    }

    async fn stop(
        mut self,
        percent: f64,
        verdict: Verdict,
        counts: &CountCommandsResponse,
    ) -> Result<(), CliError> {
        let SendCommandRequest { namespace, group, key, .. } = self.request.clone();
        if verdict == Verdict::Running {
            self.print_result("cancelled", counts)?;
            let text = format!(
                "rollout {key} stopped in the wave of {percent}% because some of its commands were \
                 cancelled; use a new key to reach those devices"
            );
            return Err(CliError::Local(Exit::Refused, text));
        }
        let request = CancelCommandsRequest { namespace, group, key: key.clone() };
        let done = self
            .connection
            .retry(request, |mut client, request| async move { client.cancel_commands(request).await })
            .await?;
        let after = self.count(done.index).await?;
        self.print_result("failed", &after)?;
        let cause = if verdict == Verdict::Untested {
            format!(
                "no command succeeded ({} expired, {} cancelled earlier), so the rollout needs a new key",
                counts.expired, counts.cancelled
            )
        } else {
            format!(
                "{} commands failed and {} have no reply, which exceeds --max-failed {}",
                counts.failed, counts.unanswered, self.max_failed
            )
        };
        let text = format!(
            "rollout {key} stopped in the wave of {percent}%: {cause}; {} were cancelled",
            done.cancelled
        );
        Err(CliError::Local(Exit::Unexpected, text))
    }

    async fn count(&mut self, min_index: u64) -> Result<CountCommandsResponse, CliError> {
        let request = CountCommandsRequest {
            namespace: self.request.namespace.clone(),
            group: self.request.group.clone(),
            key: self.request.key.clone(),
            device_id: String::new(),
            min_index,
        };
        self.connection
            .retry(request, |mut client, request| async move { client.count_commands(request).await })
            .await
    }

    /// Prints progress. With JSON output it goes to stderr, so that stdout holds a single document.
    fn report(&self, line: &str) -> Result<(), CliError> {
        match self.form {
            Format::Text => output::print_line(line)?,
            Format::Json => output::print_stderr(line),
        }
        Ok(())
    }

    fn print_result(&self, result: &str, counts: &CountCommandsResponse) -> Result<(), CliError> {
        if matches!(self.form, Format::Json) {
            let counts = counts_as_json(counts);
            output::print_json(&json!({ "key": self.request.key, "result": result, "counts": counts }))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wave_percentages_and_failure_limits_are_validated() {
        assert_eq!("0.5,10%,100".parse(), Ok(Waves(vec![0.5, 10.0, 100.0])));
        for wrong in ["", "0,10", "10,10", "50,10", "1,101", "-1", "NaN", "1,,2"] {
            assert!(wrong.parse::<Waves>().is_err(), "{wrong}");
        }
        assert_eq!(["3".parse(), "2%".parse()], [Ok(MaxFailed::Commands(3)), Ok(MaxFailed::Percent(2.0))]);
        assert!(["2.5", "101%", "-1"].iter().all(|wrong| wrong.parse::<MaxFailed>().is_err()));
    }

    #[test]
    fn wave_fails_once_exceeding_failure_limit_is_certain() {
        let evaluate = |succeeded, failed, unanswered, active| {
            // Commands queued for disconnected devices must not lower the failure percentage.
            let counts = CountCommandsResponse {
                succeeded,
                failed,
                unanswered,
                active,
                queued: 900,
                ..Default::default()
            };
            MaxFailed::Percent(2.0).evaluate(&counts)
        };
        assert_eq!(evaluate(0, 2, 0, 98), Verdict::Running);
        assert_eq!(evaluate(0, 3, 0, 97), Verdict::Failed);
        assert_eq!(evaluate(98, 2, 0, 0), Verdict::Passed);
        assert_eq!(evaluate(97, 2, 1, 0), Verdict::InDoubt);
        assert_eq!(evaluate(0, 0, 0, 0), Verdict::Passed);
    }
}
