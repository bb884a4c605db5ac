//! The report of a test: its JSON format, and the merging of reports from several machines.

use std::{
    collections::BTreeSet,
    time::{Duration, UNIX_EPOCH},
};

use humantime::format_rfc3339_seconds;
use rollcall_proto::api::GetActivityResponse;
use serde::{Deserialize, Serialize};

use super::measured::Measurements;

/// The hint for reports that cannot be merged.
const SIDE_BY_SIDE: &str = "`rollcall bench compare` shows two reports side by side";
/// The end of the year 9999 in Unix seconds. Later times cannot be formatted.
const LAST_SECOND: u64 = 253_402_300_799;

/// The complete results of a test.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// Descriptions of the requested load. Machines that ran the same load share one entry.
    pub load: BTreeSet<String>,
    /// The number of processes that sent calls.
    pub callers: u32,
    pub cluster_id: String,
    /// The due time of the first call, in Unix seconds.
    pub start: u64,
    /// The duration of the test, excluding the warm-up.
    pub seconds: f64,
    /// The number of calls still in flight when the test was interrupted.
    pub unfinished: u64,
    /// The number of calls that succeeded between the start and the end, regardless of their due
    /// times. `None` in reports from older versions.
    pub answered_by_end: Option<u64>,
    pub calls: Measurements,
    /// The nodes' own statistics, which include other callers' traffic. Empty if unavailable.
    pub nodes: Vec<NodeFigures>,
    /// Statistics of the simulated devices, if there were any.
    pub devices: Option<DeviceFigures>,
}

/// One node's statistics during a test.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeFigures {
    pub node: String,
    /// The reason why the statistics are unavailable, or empty.
    pub problem: String,
    /// The rate of calls that this node received directly from callers.
    pub calls_per_second: f64,
    pub failures_per_second: f64,
    /// The highest p99 latency among the node's intervals.
    pub p99_us: u32,
    /// The number of connected devices at the end.
    pub devices: u32,
}

/// Statistics of the simulated devices.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceFigures {
    pub devices: u64,
    pub connections: u64,
    /// The number of calls received.
    pub calls: u64,
    /// The number of calls failed deliberately.
    pub failed: u64,
    /// The number of simulated disconnects.
    pub departures: u64,
    /// The number of `departures` that simulated a network loss.
    #[serde(default)]
    pub network_losses: u64,
}

impl Report {
    /// Returns the successful calls per second. Replies that arrived after the end are excluded,
    /// because they would overstate the throughput.
    pub fn rate(&self) -> f64 {
        if self.seconds > 0.0 { self.answered_by_end() as f64 / self.seconds } else { 0.0 }
    }

    fn answered_by_end(&self) -> u64 {
        self.answered_by_end.unwrap_or(self.calls.answered)
    }

    /// Returns the fraction of calls that failed.
    pub fn failed_part(&self) -> f64 {
        self.calls.failed() as f64 / self.calls.ended().max(1) as f64
    }

    /// Returns the fraction of calls that got a fallback reply.
    pub fn fallback_part(&self) -> f64 {
        self.calls.fallbacks as f64 / self.calls.ended().max(1) as f64
    }

    /// Merges the report of another process that tested the same cluster at the same time.
    fn join(&mut self, other: Self) {
        let end = self.end().max(other.end());
        self.answered_by_end = Some(self.answered_by_end() + other.answered_by_end());
        self.start = self.start.min(other.start);
        self.seconds = end - self.start as f64;
        self.load.extend(other.load);
        self.callers += other.callers;
        self.unfinished += other.unfinished;
        self.calls.join(&other.calls);
        // All processes queried the same nodes at about the same time, so keep the more complete
        // list.
        if self.nodes.len() < other.nodes.len() {
            self.nodes = other.nodes;
        }
        self.devices = match (self.devices, other.devices) {
            (Some(mine), Some(others)) => Some(mine.and(others)),
            (mine, others) => mine.or(others),
        };
    }

    fn end(&self) -> f64 {
        self.start as f64 + self.seconds
    }

    /// Formats the test's duration and start time.
    fn time_in_words(&self) -> String {
        let start = UNIX_EPOCH + Duration::from_secs(self.start.min(LAST_SECOND));
        format!("{:.1} s from {}", self.seconds, format_rfc3339_seconds(start))
    }
}

/// Merges the reports of several processes. Each is paired with a name for error messages.
///
/// # Errors
/// Fails if the reports are from different clusters or do not overlap in time.
pub fn merge(reports: Vec<(String, Report)>) -> Result<Report, String> {
    let last = reports.iter().max_by_key(|(_, report)| report.start);
    let first = reports.iter().min_by(|(_, one), (_, other)| one.end().total_cmp(&other.end()));
    if let (Some((first_name, first)), Some((last_name, last))) = (first, last)
        && first.end() < last.start as f64
    {
        return Err(format!(
            "{first_name} and {last_name} were not measured at the same time: {} and {}; {SIDE_BY_SIDE}",
            first.time_in_words(),
            last.time_in_words()
        ));
    }
    let mut reports = reports.into_iter();
    let Some((first_name, mut joined)) = reports.next() else { return Ok(Report::default()) };
    for (name, report) in reports {
        if report.cluster_id != joined.cluster_id {
            return Err(format!(
                "{first_name} and {name} are from different clusters: {} and {}; {SIDE_BY_SIDE}",
                joined.cluster_id, report.cluster_id
            ));
        }
        joined.join(report);
    }
    Ok(joined)
}

impl DeviceFigures {
    fn and(self, other: Self) -> Self {
        Self {
            devices: self.devices + other.devices,
            connections: self.connections + other.connections,
            calls: self.calls + other.calls,
            failed: self.failed + other.failed,
            departures: self.departures + other.departures,
            network_losses: self.network_losses + other.network_losses,
        }
    }
}

/// Computes each node's statistics from its activity history, which is divided into fixed
/// intervals. Uses only the intervals that lie entirely within the last `elapsed`. Returns an empty
/// list if there is no such interval.
pub fn node_figures(activity: &GetActivityResponse, elapsed: Duration) -> Vec<NodeFigures> {
    let interval = activity.interval.and_then(|interval| Duration::try_from(interval).ok());
    let interval = interval.filter(|interval| !interval.is_zero()).unwrap_or(Duration::MAX);
    // Leave out one interval: the newest complete interval may have ended almost a whole interval
    // ago, so the oldest one could have started before the test.
    let within = (elapsed.as_secs_f64() / interval.as_secs_f64()).floor() as usize;
    let count = within.saturating_sub(1);
    if count == 0 {
        return Vec::new();
    }
    let newest = |values: &[u32]| values[values.len().saturating_sub(count)..].to_vec();
    let rate = |values: &[u32]| {
        let values = newest(values);
        let sum: u64 = values.iter().copied().map(u64::from).sum();
        sum as f64 / (values.len().max(1) as f64 * interval.as_secs_f64())
    };
    let figures = activity.nodes.iter().map(|node| NodeFigures {
        node: node.node.clone(),
        problem: node.problem.clone(),
        calls_per_second: rate(&node.calls),
        failures_per_second: rate(&node.failures),
        p99_us: newest(&node.p99_us).into_iter().max().unwrap_or_default(),
        devices: node.devices.last().copied().unwrap_or_default(),
    });
    figures.collect()
}

#[cfg(test)]
mod tests {
    use rollcall_proto::api::NodeActivity;

    use super::*;
    use crate::measured::{EndedCall, Reply};

    fn report(start: u64, seconds: f64) -> Report {
        let mut calls = Measurements::default();
        calls.add_not_sent(start, 1);
        let load = BTreeSet::from(["100 calls a second".to_owned()]);
        Report { load, callers: 1, cluster_id: "c".into(), start, seconds, calls, ..Report::default() }
    }

    /// Merges reports named `1.json`, `2.json` and so on.
    fn merged<const N: usize>(reports: [Report; N]) -> Result<Report, String> {
        merge((1..).map(|number| format!("{number}.json")).zip(reports).collect())
    }

    #[test]
    fn overlapping_reports_are_merged() {
        let joined = merged([report(1_000, 10.0), report(1_002, 10.0)]).unwrap();
        assert_eq!((joined.start, joined.seconds, joined.callers, joined.load.len()), (1_000, 12.0, 2, 1));
        assert_eq!((joined.calls.ended(), joined.failed_part()), (2, 1.0));
        // A single report may have zero duration.
        assert_eq!(merged([report(1_000, 0.0)]), Ok(report(1_000, 0.0)));
    }

    #[test]
    fn merge_error_names_incompatible_reports() {
        let other = Report { cluster_id: "d".into(), ..report(1_000, 10.0) };
        let error = merged([report(1_000, 10.0), other]).unwrap_err();
        assert!(error.starts_with("1.json and 2.json are from different clusters: c and d;"), "{error}");
        // The order of the reports does not matter.
        for starts in [[1_000, 1_005, 1_011], [1_011, 1_000, 1_005], [1_005, 1_011, 1_000]] {
            let error = merged(starts.map(|start| report(start, 10.0))).unwrap_err();
            let name = |start: u64| starts.iter().position(|one| *one == start).map(|at| at + 1).unwrap();
            let expected = format!(
                "{}.json and {}.json were not measured at the same time: 10.0 s from 1970-01-01T00:16:40Z and \
                 10.0 s from 1970-01-01T00:16:51Z;",
                name(1_000),
                name(1_011)
            );
            assert!(error.starts_with(&expected), "{error}");
        }
        assert!(merged([report(0, 1.0), report(u64::MAX, 1.0)]).unwrap_err().contains("from 9999-12-31"));
    }

    #[test]
    fn rate_counts_only_replies_received_before_end() {
        let mut calls = Measurements::default();
        let answer = EndedCall {
            target: "a/x".into(),
            due: Duration::ZERO,
            late: Duration::ZERO,
            took: Duration::from_secs(20),
            bytes: 0,
            result: Ok(Reply::default()),
        };
        (0..40).for_each(|_| calls.add(&answer, 1_000));
        calls.add_not_sent(1_000, 40);
        let mut measured = Report { answered_by_end: Some(10), calls, ..report(1_000, 10.0) };
        assert_eq!(measured.rate(), 1.0);
        measured.join(measured.clone());
        assert_eq!(measured.rate(), 2.0);

        let mut stored = serde_json::to_value(&measured).unwrap();
        stored.as_object_mut().unwrap().remove("answered_by_end");
        let of_an_older_version: Report = serde_json::from_value(stored).unwrap();
        assert_eq!(of_an_older_version.rate(), 8.0);
    }

    #[test]
    fn node_figures_cover_only_measurement_window() {
        let node = NodeActivity {
            node: "n1".into(),
            calls: vec![9_000, 500, 600, 700],
            failures: vec![9_000, 0, 0, 5],
            p99_us: vec![9_000, 30, 40, 20],
            devices: vec![1, 2, 3, 4],
            ..NodeActivity::default()
        };
        let interval = Duration::from_secs(5).try_into().ok();
        let activity = GetActivityResponse { interval, nodes: vec![node], ..GetActivityResponse::default() };
        let figures = node_figures(&activity, Duration::from_secs(21));
        let expected = NodeFigures {
            node: "n1".into(),
            problem: String::new(),
            calls_per_second: 120.0,
            failures_per_second: 1.0 / 3.0,
            p99_us: 40,
            devices: 4,
        };
        assert_eq!(figures, [expected]);
        assert_eq!(node_figures(&activity, Duration::from_secs(9)), []);
    }
}
