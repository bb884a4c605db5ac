//! `rollcall top`: shows what was called, by whom, and what failed.

use std::time::Duration;

use clap::Args;
use rollcall_proto::api::{
    CallCounts, CallStatisticsRow, FailedCall, GetCallStatisticsRequest, GetCallStatisticsResponse, Reason,
    diagnosis_service_client::DiagnosisServiceClient,
};
use serde_json::{Value, json};

use super::{
    CliError,
    device_status::{ago, failed_call_json},
    devices::Common,
    format,
    output::{self, Format, Watch},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall top",
    "rollcall top --failures --since 1h",
    "rollcall top --group demo --reason DEVICE_ERROR",
];

/// Arguments of `rollcall top`.
#[derive(Debug, Args)]
pub struct Top {
    /// How far to look back, from 1m to 1h
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = window)]
    since: Duration,
    /// Rank by failures, and hide rows without any
    #[arg(long)]
    failures: bool,
    /// Only count calls to this group
    #[arg(long)]
    group: Option<String>,
    /// Only count calls of this action
    #[arg(long)]
    action: Option<String>,
    /// Only count calls from this caller, such as token:shop
    #[arg(long, value_name = "NAME")]
    caller: Option<String>,
    /// Only count calls to this device
    #[arg(long, value_name = "ID")]
    device: Option<String>,
    /// Only count calls that failed with this reason, such as DEADLINE
    #[arg(long, value_parser = reason)]
    reason: Option<Reason>,
    /// Only count calls that this node received
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Number of rows in each table, up to 100
    #[arg(long, value_name = "ROWS", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    limit: u32,
    /// Count the calls of all namespaces
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    #[command(flatten)]
    watch: Watch,
    #[command(flatten)]
    common: Common,
}

fn window(text: &str) -> Result<Duration, String> {
    let window = format::duration(text).map_err(|error| error.to_string())?;
    let is_valid = (Duration::from_secs(60)..=Duration::from_secs(3_600)).contains(&window);
    is_valid.then_some(window).ok_or_else(|| "nodes keep statistics by the minute, for one hour".to_owned())
}

fn reason(text: &str) -> Result<Reason, String> {
    let name = text.to_uppercase().replace('-', "_");
    let reason = Reason::from_str_name(&format!("REASON_{}", name.trim_start_matches("REASON_")));
    let reason = reason.filter(|reason| *reason != Reason::Unspecified);
    reason
        .ok_or_else(|| "not a failure reason; `rollcall top --failures` shows those that occurred".to_owned())
}

impl Top {
    pub(super) async fn run(self) -> Result<(), CliError> {
        self.watch.repeat(async || self.show().await).await
    }

    async fn show(&self) -> Result<(), CliError> {
        let request = GetCallStatisticsRequest {
            namespace: if self.all_namespaces { String::new() } else { self.common.namespace.clone() },
            all_namespaces: self.all_namespaces,
            group: self.group.clone().unwrap_or_default(),
            action: self.action.clone().unwrap_or_default(),
            caller: self.caller.clone().unwrap_or_default(),
            device_id: self.device.clone().unwrap_or_default(),
            reason: self.reason.unwrap_or_default().into(),
            node: self.node.clone().unwrap_or_default(),
            window: format::to_proto(Some(self.since)),
            limit: self.limit,
            failures_first: self.failures,
        };
        let mut client = DiagnosisServiceClient::new(self.common.nodes.connect().await?);
        let mut statistics = client.get_call_statistics(request).await?.into_inner();
        statistics.recent_failures.truncate(self.limit as usize);
        for node in &statistics.unanswered {
            output::print_stderr(&format!("rollcall: warning: some calls are missing: {}", node.problem));
        }
        match self.common.form() {
            Format::Json => output::print_json(&as_json(&statistics))?,
            Format::Text => output::print(&as_text(&statistics, self.all_namespaces))?,
        }
        Ok(())
    }
}

fn period(statistics: &GetCallStatisticsResponse) -> Duration {
    statistics.period.and_then(|period| period.try_into().ok()).unwrap_or_default()
}

/// Returns the mean and the maximum duration of the successful calls, in milliseconds.
fn latency_ms(counts: &CallCounts) -> Option<[f64; 2]> {
    let replies = counts.calls.checked_sub(counts.failures).filter(|replies| *replies > 0)?;
    Some([counts.total_us as f64 / replies as f64 / 1e3, counts.max_us as f64 / 1e3])
}

fn as_json(statistics: &GetCallStatisticsResponse) -> Value {
    let counts = |counts: &CallCounts| {
        let [mean_ms, max_ms] = latency_ms(counts).map_or([None; 2], |latency| latency.map(Some));
        json!({"calls": counts.calls, "failures": counts.failures, "mean_ms": mean_ms, "max_ms": max_ms})
    };
    let row = |row: &CallStatisticsRow| {
        let mut value = counts(&row.counts.unwrap_or_default());
        value["name"] = json!(row.name);
        if !row.namespace.is_empty() {
            value["namespace"] = json!(row.namespace);
        }
        value
    };
    let rows = |rows: &[CallStatisticsRow]| rows.iter().map(row).collect::<Vec<_>>();
    let unanswered = statistics.unanswered.iter().map(|it| json!({"node": it.node, "problem": it.problem}));
    json!({
        "period_s": period(statistics).as_secs_f64(),
        "total": counts(&statistics.total.unwrap_or_default()),
        "minutes": statistics.minutes.iter().map(counts).collect::<Vec<_>>(),
        "groups": rows(&statistics.groups),
        "actions": rows(&statistics.actions),
        "callers": rows(&statistics.callers),
        "devices": rows(&statistics.devices),
        "reasons": rows(&statistics.reasons),
        "nodes": rows(&statistics.nodes),
        "recent_failures": statistics.recent_failures.iter().map(failed_call_json).collect::<Vec<_>>(),
        "unanswered": unanswered.collect::<Vec<_>>(),
        "clock": statistics.clock.map(|clock| clock.to_string()),
    })
}

fn as_text(statistics: &GetCallStatisticsResponse, with_namespaces: bool) -> String {
    let total = statistics.total.unwrap_or_default();
    let seconds = period(statistics).as_secs().max(1);
    let period = humantime::format_duration(Duration::from_secs(seconds));
    if total.calls == 0 {
        return format!("No matching calls in the last {period}.");
    }
    let mut sections =
        vec![format!("Calls in the last {period}: {}, of which {} failed", total.calls, total.failures)];
    let cells = |row: &CallStatisticsRow| {
        let counts = row.counts.unwrap_or_default();
        let name = if row.name.is_empty() { "(other)" } else { &row.name };
        let is_qualified = with_namespaces && !row.namespace.is_empty();
        let [mean, max] = latency_ms(&counts).map(|it| it.map(|ms| format!("{ms:.1}"))).unwrap_or_default();
        [
            if is_qualified { format!("{}/{name}", row.namespace) } else { name.to_owned() },
            counts.calls.to_string(),
            format!("{:.0}%", counts.calls as f64 * 100.0 / total.calls as f64),
            format!("{:.1}", counts.calls as f64 / seconds as f64),
            counts.failures.to_string(),
            mean,
            max,
        ]
    };
    let breakdowns = [
        ("group", &statistics.groups),
        ("action", &statistics.actions),
        ("caller", &statistics.callers),
        ("device", &statistics.devices),
        ("reason", &statistics.reasons),
    ];
    for (title, rows) in breakdowns.into_iter().filter(|(_, rows)| !rows.is_empty()) {
        let header = [title, "calls", "share", "calls/s", "failed", "mean ms", "max ms"];
        sections.push(output::table(header, rows.iter().map(cells)));
    }
    let failure_cells = |call: &FailedCall| {
        let failure = call.failure.clone().unwrap_or_default();
        let reason = failure.reason().as_str_name().trim_start_matches("REASON_").to_owned();
        let message = format::first_line(failure.message.as_bytes());
        let time = ago(call.time, statistics.clock);
        [
            time,
            call.caller.clone(),
            call.group.clone(),
            call.action.clone(),
            failure.device_id,
            reason,
            message,
        ]
    };
    if !statistics.recent_failures.is_empty() {
        let header = ["failed", "caller", "group", "action", "device", "reason", "message"];
        sections.push(output::table(header, statistics.recent_failures.iter().map(failure_cells)));
    }
    sections.join("\n\n")
}
