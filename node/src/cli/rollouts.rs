//! `rollcall rollouts`, and the rollout flags of `rollcall commands send`. The cluster runs a rollout, and
//! the CLI only reports its progress.

use std::time::Duration;

use clap::{Args, Subcommand};
use rollcall_proto::api::{
    CancelRolloutRequest, CountCommandsRequest, GetRolloutRequest, ListRolloutsRequest, ResumeRolloutRequest,
    Rollout, RolloutState, SendCommandRequest, StartRolloutRequest,
    command_service_client::CommandServiceClient, rollout, start_rollout_request::Limit,
};
use serde_json::{Value, json};
use tokio::time::Instant;
use tonic::Code;

use super::{
    CliError,
    client::Nodes,
    commands::no_device_matched,
    commands_connection::Connection,
    commands_format::{counts_as_json, time},
    exit::Exit,
    format,
    output::{self, Format, Output},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall commands send demo echo --command-key v4 --waves 50,100 --wave-wait 1s --no-wait && rollcall rollouts wait v4",
    "rollcall rollouts list --group demo",
    "rollcall commands send demo echo --command-key v6 --no-wait && rollcall rollouts get v6",
    "rollcall commands send demo unknown --command-key v7 --waves 1,100 || rollcall rollouts resume v7",
    "rollcall commands send demo unknown --command-key v8 --waves 1,100 || rollcall rollouts retry v8",
    "rollcall commands send demo echo --command-key v5 --waves 1,100 --no-wait && rollcall rollouts cancel v5",
];

/// How long to retry a request while the cluster is unreachable or has no leader.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The minimum interval between lines of progress within a wave.
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// The flags of `rollcall commands send` that make it a rollout.
#[derive(Debug, Args)]
pub(super) struct PlanArgs {
    /// Roll out in waves to these cumulative percentages of the devices, such as 1,10,100
    #[arg(long, value_name = "PERCENT,...", value_delimiter = ',', value_parser = percentage)]
    #[arg(requires = "command_key", conflicts_with = "device")]
    waves: Vec<f64>,
    /// Pause the rollout and exit with code 5 if more than this number or percentage fail [default
    /// with --waves: 0]
    #[arg(long, value_name = "COUNT|PERCENT%", value_parser = limit)]
    #[arg(requires = "command_key", conflicts_with = "device")]
    max_failed: Option<Limit>,
    /// Time after each wave, which its devices must outlive [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = format::duration, requires = "waves")]
    wave_wait: Option<Duration>,
    /// Start the rollout at this time within 30 days, as YYYY-MM-DDThh:mm:ss with Z or an offset like +01:00
    #[arg(long, value_name = "TIME", value_parser = zoned_time, requires = "command_key", conflicts_with = "device")]
    start_at: Option<prost_types::Timestamp>,
    /// Exit once the rollout is stored, instead of waiting for its result
    #[arg(long, requires = "command_key", conflicts_with = "device")]
    no_wait: bool,
}

fn percentage(text: &str) -> Result<f64, String> {
    let number = text.strip_suffix('%').unwrap_or(text).trim().parse::<f64>().ok();
    let valid = number.filter(|number| (0.0..=100.0).contains(number));
    valid.ok_or_else(|| format!("`{text}` is not a percentage from 0 to 100"))
}

fn limit(text: &str) -> Result<Limit, String> {
    if text.ends_with('%') {
        return percentage(text).map(Limit::MaxFailedPercent);
    }
    let expected = |_| "expected a number of commands or a percentage, such as 3 or 2%".to_owned();
    text.parse().map(Limit::MaxFailed).map_err(expected)
}

/// Requires a time zone, because the parser would otherwise assume UTC.
fn zoned_time(text: &str) -> Result<prost_types::Timestamp, &'static str> {
    let has_zone = text.split_once(':').is_some_and(|(_, rest)| rest.contains(['Z', 'z', '+', '-']));
    let time = text.parse().ok().filter(|_| has_zone);
    time.ok_or("expected a date, a time and a zone, in the form YYYY-MM-DDThh:mm:ss+01:00")
}

impl PlanArgs {
    pub(super) fn is_rollout(&self) -> bool {
        !self.waves.is_empty() || self.max_failed.is_some() || self.start_at.is_some() || self.no_wait
    }

    /// Starts a rollout of `command`, and waits for its result.
    pub(super) async fn start(
        self,
        nodes: Nodes,
        command: SendCommandRequest,
        form: Format,
    ) -> Result<(), CliError> {
        if command.key.is_empty() {
            return Err(CliError::Usage("a rollout requires --command-key".to_owned()));
        }
        if self.waves.first() == Some(&0.0) || !self.waves.is_sorted_by(|earlier, later| earlier < later) {
            return Err(CliError::Usage(
                "--waves must be above 0 and increasing, such as 1,10,100".to_owned(),
            ));
        }
        let mut connection = Connection::open(nodes, RETRY_TIMEOUT).await?;
        let request = StartRolloutRequest {
            command: Some(command.clone()),
            waves: self.waves,
            limit: self.max_failed,
            wave_wait: format::to_proto(self.wave_wait),
            start_time: self.start_at,
        };
        let started = connection
            .retry(request, |mut client, request| async move { client.start_rollout(request).await });
        let started = match started.await {
            Err(CliError::Answer(status)) if status.code() == Code::NotFound => {
                return Err(no_device_matched(connection.nodes(), &command).await);
            }
            started => started?,
        };
        if started.refused > 0 {
            let refused = started.refused;
            output::print_stderr(&format!(
                "rollcall: skipped {refused} devices with too many commands or a conflicting key"
            ));
        }
        let rollout = started.rollout.unwrap_or_default();
        if self.no_wait { print(&rollout, form) } else { wait(connection, rollout, form).await }
    }
}

#[derive(Debug, Subcommand)]
pub enum Rollouts {
    /// List rollouts, newest first.
    List(Scope),
    /// Show a rollout's wave and the progress of its devices.
    Get(One),
    /// Wait until a rollout has passed its waves, or has stopped.
    Wait(One),
    /// Continue a paused rollout, and accept its failures so far.
    Resume(One),
    /// Run a rollout's failed commands again, and continue it unless its lost devices stay away.
    Retry(One),
    /// Cancel a rollout. Running handlers finish, unless you add --force.
    Cancel(Cancel),
}

/// Arguments of `rollcall rollouts list`.
#[derive(Debug, Args)]
pub struct Scope {
    /// Filter by group
    #[arg(long, default_value = "", hide_default_value = true)]
    group: String,
    /// Namespace to use [env: ROLLCALL_NAMESPACE]
    #[arg(short, long, default_value = "default")]
    namespace: String,
    #[command(flatten)]
    nodes: Nodes,
    #[command(flatten)]
    output: Output,
}

/// Arguments that name a rollout.
#[derive(Debug, Args)]
pub struct One {
    /// The --command-key of the rollout
    #[arg(id = "command_key", value_name = "KEY")]
    key: String,
    #[command(flatten)]
    scope: Scope,
}

/// Arguments of `rollcall rollouts cancel`.
#[derive(Debug, Args)]
pub struct Cancel {
    #[command(flatten)]
    one: One,
    /// Also stop the handlers that are running, which can leave their work half done
    #[arg(long)]
    force: bool,
}

impl Rollouts {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::List(scope) => scope.print_all().await,
            Self::Get(one) => print(&one.find().await?, one.scope.output.output),
            Self::Wait(one) => {
                let rollout = one.find().await?;
                let connection = Connection::open(one.scope.nodes, RETRY_TIMEOUT).await?;
                Box::pin(wait(connection, rollout, one.scope.output.output)).await
            }
            Self::Resume(one) => one.resume(ResumeRolloutRequest::default()).await,
            Self::Retry(one) => {
                one.resume(ResumeRolloutRequest { retry_failed: true, ..Default::default() }).await
            }
            Self::Cancel(Cancel { one, force }) => {
                let request = CancelRolloutRequest { rollout_id: one.find().await?.rollout_id, force };
                let done = CommandServiceClient::new(one.scope.nodes.connect().await?)
                    .cancel_rollout(request)
                    .await?;
                print(&done.into_inner().rollout.unwrap_or_default(), one.scope.output.output)
            }
        }
    }
}

impl Scope {
    async fn list(&self, key: &str) -> Result<Vec<Rollout>, CliError> {
        let (namespace, group) = (self.namespace.clone(), self.group.clone());
        let request = ListRolloutsRequest { namespace, group, key: key.to_owned(), min_index: 0 };
        let mut client = CommandServiceClient::new(self.nodes.connect().await?);
        Ok(client.list_rollouts(request).await?.into_inner().rollouts)
    }

    async fn print_all(&self) -> Result<(), CliError> {
        let rollouts = self.list("").await?;
        let row = |it: &Rollout| {
            [
                it.key.clone(),
                it.group.clone(),
                it.action.clone(),
                state(it).to_lowercase(),
                wave(it),
                progress(it),
            ]
        };
        match self.output.output {
            Format::Json => {
                output::print_json(&json!({ "rollouts": rollouts.iter().map(as_json).collect::<Value>() }))?
            }
            Format::Text => {
                let header = ["key", "group", "action", "state", "wave", "devices"];
                output::print(&output::table(header, rollouts.iter().map(row)))?;
            }
        }
        Ok(())
    }
}

impl One {
    async fn find(&self) -> Result<Rollout, CliError> {
        let key = &self.key;
        match <[Rollout; 1]>::try_from(self.scope.list(key).await?) {
            Ok([rollout]) => Ok(rollout),
            Err(none) if none.is_empty() => {
                let text = format!(
                    "found no rollout with key {key}: see `rollcall rollouts list`, and check --namespace"
                );
                Err(CliError::Local(Exit::Refused, text))
            }
            Err(_) => {
                Err(CliError::Usage(format!("several groups have a rollout with key {key}: add --group")))
            }
        }
    }

    async fn resume(self, request: ResumeRolloutRequest) -> Result<(), CliError> {
        let Rollout { rollout_id, failed, .. } = self.find().await?;
        let to_retry = if request.retry_failed { failed } else { 0 };
        let mut client = CommandServiceClient::new(self.scope.nodes.connect().await?);
        let done = client.resume_rollout(ResumeRolloutRequest { rollout_id, ..request }).await?.into_inner();
        if done.retried < to_retry {
            output::print_stderr(&format!(
                "rollcall: retried {} of {to_retry} failed commands; the others would undo a later command, or \
                 have been evicted",
                done.retried
            ));
        }
        print(&done.rollout.unwrap_or_default(), self.scope.output.output)
    }
}

/// Prints a rollout's progress until it has passed or stopped. With JSON output the progress goes to
/// stderr, so that stdout holds a single document.
async fn wait(mut connection: Connection, mut rollout: Rollout, form: Format) -> Result<(), CliError> {
    let mut reported = (String::new(), 0, Instant::now());
    loop {
        let is_going = matches!(
            rollout.state(),
            RolloutState::Storing | RolloutState::Scheduled | RolloutState::Running
        ) && !rollout.sender_revoked;
        let percent = rollout.waves.get(rollout.wave.saturating_sub(1) as usize).unwrap_or(&100.0);
        let line = format!("wave {percent}%: {}; {}", progress(&rollout), rollout.message);
        let is_starting = rollout.state() == RolloutState::Scheduled && rollout.start_time.is_none();
        let is_due = !is_going || rollout.wave != reported.1 || reported.2.elapsed() >= REPORT_EVERY;
        if is_due && !is_starting && line != reported.0 {
            match form {
                Format::Text => output::print_line(&line)?,
                Format::Json => output::print_stderr(&line),
            }
            reported = (line, rollout.wave, Instant::now());
        }
        if !is_going {
            break;
        }
        let request =
            GetRolloutRequest { rollout_id: rollout.rollout_id, min_index: rollout.revision, wait: true };
        let found =
            connection.retry(request, |mut client, request| async move { client.get_rollout(request).await });
        rollout = found.await?.rollout.unwrap_or_default();
    }
    let Rollout { namespace, group, key, message, .. } = rollout.clone();
    let stopped =
        format!("rollout {key} is {} in wave {}: {message}", state(&rollout).to_lowercase(), wave(&rollout));
    let (result, exit) = match rollout.state() {
        RolloutState::Passed | RolloutState::Completed if rollout.succeeded > 0 => ("completed", Ok(())),
        RolloutState::Cancelled => ("cancelled", Err(CliError::Local(Exit::Refused, stopped))),
        RolloutState::Paused => {
            let text = format!("{stopped}\n  hint: `rollcall rollouts` can resume, retry or cancel it");
            ("failed", Err(CliError::Local(Exit::Unexpected, text)))
        }
        _ => (
            "failed",
            Err(CliError::Local(Exit::Unexpected, format!("{stopped}; {} succeeded", rollout.succeeded))),
        ),
    };
    if matches!(form, Format::Json) {
        let min_index = rollout.revision;
        let request =
            CountCommandsRequest { namespace, group, key: key.clone(), min_index, ..Default::default() };
        let counts = connection
            .retry(request, |mut client, request| async move { client.count_commands(request).await });
        let counts = counts_as_json(&counts.await?);
        output::print_json(
            &json!({ "key": key, "result": result, "counts": counts, "rollout": as_json(&rollout) }),
        )?;
    }
    exit
}

fn state(rollout: &Rollout) -> &'static str {
    rollout.state().as_str_name().trim_start_matches("ROLLOUT_STATE_")
}

fn wave(rollout: &Rollout) -> String {
    format!("{} of {}", rollout.wave, rollout.waves.len())
}

fn progress(rollout: &Rollout) -> String {
    let Rollout { succeeded, failed, running, waiting, not_sent, .. } = rollout;
    let rare = [(rollout.lost, "lost"), (rollout.expired, "expired"), (rollout.cancelled, "cancelled")];
    let rare: String = rare
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, name)| format!(", {count} {name}"))
        .collect();
    format!(
        "{succeeded} succeeded, {failed} failed, {running} running, {waiting} waiting, {not_sent} not sent{rare}"
    )
}

fn max_failed(rollout: &Rollout) -> String {
    match rollout.limit {
        Some(rollout::Limit::MaxFailed(devices)) => devices.to_string(),
        Some(rollout::Limit::MaxFailedPercent(percent)) => format!("{percent}%"),
        None => String::new(),
    }
}

fn print(rollout: &Rollout, form: Format) -> Result<(), CliError> {
    let waves: Vec<_> = rollout.waves.iter().map(|percent| format!("{percent}%")).collect();
    match form {
        Format::Json => output::print_json(&as_json(rollout))?,
        Format::Text => output::print(&output::facts([
            ("key", rollout.key.clone()),
            ("group", rollout.group.clone()),
            ("action", rollout.action.clone()),
            ("sender", rollout.sender.clone()),
            ("state", format!("{}: {}", state(rollout).to_lowercase(), rollout.message)),
            ("wave", format!("{} ({})", wave(rollout), waves.join(", "))),
            ("devices", progress(rollout)),
            ("max failed", max_failed(rollout)),
            ("starts", time(rollout.start_time.or(rollout.create_time))),
            ("wait ends", time(rollout.wait_end_time)),
            ("expires", time(rollout.expire_time)),
        ]))?,
    }
    Ok(())
}

fn as_json(rollout: &Rollout) -> Value {
    let time = |at: Option<prost_types::Timestamp>| at.map(|at| at.to_string());
    let reason = rollout.pause_reason().as_str_name().trim_start_matches("ROLLOUT_PAUSE_REASON_");
    json!({
        "rollout_id": rollout.rollout_id,
        "namespace": rollout.namespace,
        "group": rollout.group,
        "action": rollout.action,
        "key": rollout.key,
        "sender": rollout.sender,
        "state": state(rollout),
        "pause_reason": (rollout.state() == RolloutState::Paused).then_some(reason),
        "message": rollout.message,
        "waves": rollout.waves,
        "wave": rollout.wave,
        "max_failed": max_failed(rollout),
        "create_time": time(rollout.create_time),
        "start_time": time(rollout.start_time),
        "wait_end_time": time(rollout.wait_end_time),
        "expire_time": time(rollout.expire_time),
        "devices": rollout.devices,
        "succeeded": rollout.succeeded,
        "failed": rollout.failed,
        "running": rollout.running,
        "waiting": rollout.waiting,
        "not_sent": rollout.not_sent,
        "expired": rollout.expired,
        "cancelled": rollout.cancelled,
        "lost": rollout.lost,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentages_and_failure_limits_are_validated() {
        assert_eq!(["0.5", "10%"].map(percentage), [Ok(0.5), Ok(10.0)]);
        assert!(["", "101", "-1", "NaN"].iter().all(|wrong| percentage(wrong).is_err()));
        assert_eq!(["3", "2%"].map(limit), [Ok(Limit::MaxFailed(3)), Ok(Limit::MaxFailedPercent(2.0))]);
        assert!(["2.5", "101%", "-1"].iter().all(|wrong| limit(wrong).is_err()));
    }

    #[test]
    fn start_time_needs_a_zone() {
        assert_eq!(zoned_time("1970-01-01T02:00:00+01:00").map(|time| time.seconds), Ok(3_600));
        assert!(
            ["1970-01-01T02:00:00", "1970-01-01", "02:00"].iter().all(|wrong| zoned_time(wrong).is_err())
        );
    }
}
