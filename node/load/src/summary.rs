//! Summarises a report as sentences, tables and key metrics, independently of the output format.

use std::time::Duration;

use bytesize::ByteSize;
use serde_json::{Map, Value};

use super::{
    expectation::{Verdict, in_words},
    latencies::Latencies,
    report::Report,
};

/// If the p99 delay between due time and sending exceeds this, the summary warns that the load
/// generator fell behind.
const LATE: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, PartialEq)]
pub struct Table {
    pub header: Vec<&'static str>,
    pub rows: Vec<Vec<String>>,
}

/// A key metric for comparing reports. `name` is for display and includes the unit; `key` is the
/// JSON field.
pub struct Figure {
    pub name: &'static str,
    pub key: &'static str,
    /// `None` if no call succeeded.
    pub value: Option<f64>,
}

/// Returns the key metrics of a report.
pub fn figures(report: &Report) -> Vec<Figure> {
    let calls = &report.calls;
    let millis = |time: Option<Duration>| time.map(|time| time.as_secs_f64() * 1_000.0);
    let at = |latencies: &Latencies, part| millis(latencies.percentile(part));
    let figures = [
        ("replies per second", "calls_per_second", Some(report.rate())),
        ("failed, %", "failed_percent", Some(report.failed_part() * 100.0)),
        ("fallback replies, %", "fallback_percent", Some(report.fallback_part() * 100.0)),
        ("mean, ms", "mean_ms", millis(calls.latencies.mean())),
        ("p50, ms", "p50_ms", at(&calls.latencies, 0.5)),
        ("p90, ms", "p90_ms", at(&calls.latencies, 0.9)),
        ("p99, ms", "p99_ms", at(&calls.latencies, 0.99)),
        ("p99.9, ms", "p99_9_ms", at(&calls.latencies, 0.999)),
        ("max, ms", "max_ms", at(&calls.latencies, 1.0)),
        ("p99 in the cluster, ms", "p99_in_cluster_ms", at(&calls.in_cluster, 0.99)),
        ("p99 on the device, ms", "p99_at_device_ms", at(&calls.at_device, 0.99)),
    ];
    figures.into_iter().map(|(name, key, value)| Figure { name, key, value }).collect()
}

/// Converts a report to JSON: the key metrics, the verdicts, and the raw data that
/// `rollcall bench merge` reads.
///
/// # Errors
/// Fails only if serialisation fails, which is not expected.
pub fn as_json(report: &Report, verdicts: &[Verdict]) -> Result<Value, serde_json::Error> {
    let mut summary = Map::new();
    summary.insert("calls".into(), report.calls.ended().into());
    summary.insert("answered".into(), report.calls.answered.into());
    summary.insert("failed".into(), report.calls.failed().into());
    summary.insert("fallbacks".into(), report.calls.fallbacks.into());
    summary.extend(figures(report).into_iter().map(|figure| (figure.key.to_owned(), figure.value.into())));
    let mut value = serde_json::to_value(report)?;
    value["summary"] = summary.into();
    value["expectations"] = serde_json::to_value(verdicts)?;
    Ok(value)
}

/// Returns the summary lines that precede the tables.
pub fn sentences(report: &Report) -> Vec<String> {
    let calls = &report.calls;
    let (ended, failed) = (calls.ended(), calls.failed());
    let mut lines = vec![format!(
        "{ended} calls in {:.1} s, {:.1} replies per second: {} answered, {failed} failed ({:.3} %)",
        report.seconds,
        report.rate(),
        calls.answered,
        report.failed_part() * 100.0,
    )];
    if calls.fallbacks > 0 {
        lines.push(format!(
            "{} calls ({:.3} %) got a reply from a fallback rule, and count neither as answered nor as failed",
            calls.fallbacks,
            report.fallback_part() * 100.0,
        ));
    }
    if calls.sent_bytes + calls.received_bytes > 0 {
        let (sent, received) = (ByteSize(calls.sent_bytes), ByteSize(calls.received_bytes));
        lines.push(format!("payloads: {sent} sent, {received} received"));
    }
    if report.callers > 1 {
        lines.push(format!("combined results of {} processes", report.callers));
    }
    if report.unfinished > 0 {
        lines.push(format!("{} calls were in flight when the test was interrupted", report.unfinished));
    }
    if let Some(late) = calls.late.percentile(0.99).filter(|late| *late > LATE) {
        let late = in_words(late);
        lines.push(format!(
            "1 % of the calls were sent at least {late} behind schedule: --in-flight may be too low, or this \
             machine too slow"
        ));
    }
    if let Some(devices) = report.devices {
        let lost = match devices.network_losses {
            0 => String::new(),
            losses => format!(", {losses} of them by network loss"),
        };
        lines.push(format!(
            "{} simulated devices on {} connections received {} calls and deliberately failed {}; \
             {} simulated disconnects{lost}",
            devices.devices, devices.connections, devices.calls, devices.failed, devices.departures
        ));
    }
    lines
}

/// Returns the non-empty tables of a report.
pub fn tables(report: &Report, verdicts: &[Verdict]) -> Vec<Table> {
    let all = [latencies(report), failures(report), targets(report), nodes(report), expectations(verdicts)];
    all.into_iter().filter(|table| !table.rows.is_empty()).collect()
}

fn latencies(report: &Report) -> Table {
    let calls = &report.calls;
    let rows = [
        ("end to end", &calls.latencies),
        ("in the cluster", &calls.in_cluster),
        ("on the device", &calls.at_device),
    ];
    let rows = rows.into_iter().filter_map(|(name, latencies)| {
        let times = [0.5, 0.9, 0.99, 0.999, 1.0].map(|part| latencies.percentile(part).map(in_words));
        let times: Option<Vec<_>> = times.into_iter().collect();
        Some([vec![name.to_owned()], times?].concat())
    });
    Table { header: vec!["latency", "p50", "p90", "p99", "p99.9", "max"], rows: rows.collect() }
}

fn failures(report: &Report) -> Table {
    let mut failures = report.calls.failures.clone();
    failures.sort_by_key(|failure| std::cmp::Reverse(failure.calls));
    let all = report.calls.ended().max(1) as f64;
    let rows = failures.into_iter().map(|failure| {
        let part = format!("{:.3} %", failure.calls as f64 / all * 100.0);
        vec![failure.reason, failure.outcome, failure.calls.to_string(), part]
    });
    Table { header: vec!["failure", "outcome", "calls", "share"], rows: rows.collect() }
}

/// Builds the per-target table, which is empty unless there are several targets.
fn targets(report: &Report) -> Table {
    let targets = report.calls.targets.iter().filter(|_| report.calls.targets.len() > 1);
    let has_fallbacks = report.calls.fallbacks > 0;
    let rows = targets.map(|(name, part)| {
        let at = |percentile| part.latencies.percentile(percentile).map(in_words).unwrap_or_default();
        let (answered, failed) = (part.answered.to_string(), part.failed.to_string());
        let mut row = vec![name.clone(), answered, failed, at(0.5), at(0.99), at(1.0)];
        row.extend(has_fallbacks.then(|| part.fallbacks.to_string()));
        row
    });
    let mut header = vec!["target", "answered", "failed", "p50", "p99", "max"];
    header.extend(has_fallbacks.then_some("fallbacks"));
    Table { header, rows: rows.collect() }
}

fn nodes(report: &Report) -> Table {
    let rows = report.nodes.iter().map(|node| {
        if !node.problem.is_empty() {
            return vec![
                node.node.clone(),
                String::new(),
                String::new(),
                String::new(),
                String::new(),
                node.problem.clone(),
            ];
        }
        let p99 = Duration::from_micros(node.p99_us.into());
        vec![
            node.node.clone(),
            format!("{:.1}", node.calls_per_second),
            format!("{:.1}", node.failures_per_second),
            if p99.is_zero() { String::new() } else { in_words(p99) },
            node.devices.to_string(),
            String::new(),
        ]
    });
    let header = vec!["node (all callers)", "calls/s", "failures/s", "p99", "devices", ""];
    Table { header, rows: rows.collect() }
}

fn expectations(verdicts: &[Verdict]) -> Table {
    let rows = verdicts.iter().map(|verdict| {
        let result = if verdict.is_met { "met" } else { "MISSED" };
        vec![verdict.expected.clone(), verdict.found.clone(), result.to_owned()]
    });
    Table { header: vec!["expected", "found", ""], rows: rows.collect() }
}

/// Builds a table that compares the key metrics of two reports.
pub fn comparison(first: &Report, second: &Report) -> Table {
    let shown = |value: Option<f64>| value.map(|value| format!("{value:.3}")).unwrap_or_default();
    let rows = figures(first).into_iter().zip(figures(second)).map(|(one, other)| {
        let change = change(one.value, other.value).map(|percent| format!("{percent:+.1} %"));
        vec![one.name.to_owned(), shown(one.value), shown(other.value), change.unwrap_or_default()]
    });
    Table { header: vec!["figure", "first", "second", "change"], rows: rows.collect() }
}

/// Returns the relative change in percent, or `None` if a value is missing or `from` is zero.
pub fn change(from: Option<f64>, to: Option<f64>) -> Option<f64> {
    let (from, to) = (from.filter(|from| *from > 0.0)?, to?);
    Some((to / from - 1.0) * 100.0)
}
