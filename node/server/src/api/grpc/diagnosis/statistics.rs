//! `GetCallStatistics`: summarises each node's call history, and merges the summaries.

use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{HashMap, HashSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

use rollcall_proto::{
    api::{
        self, CallCounts, CallStatisticsRow, FailedCall, GetCallStatisticsRequest, GetCallStatisticsResponse,
        UnansweredNode,
    },
    duration::from_proto,
    peer::DescribeCallsRequest,
};
use rollcall_registry::{Registrar, clock::wall_clock};

use super::LocalDiagnosis;
use crate::{
    access::Identity,
    api::{
        error::{Refusal, status},
        grpc::{
            OtherNodes,
            registry::device_status::{redact_for, to_local_clock},
        },
    },
    calls::{InvalidField, validate},
    limits::{CALL_HISTORY, PROBLEM_WINDOW},
    minute_log::Minutes,
    telemetry::{
        call_table::{CallTable, RowNames, add_counts},
        recent_failures::RecentFailure,
    },
};

const DEFAULT_ROWS: u32 = 10;
const MAX_ROWS: u32 = 100;
/// The number of rows that each node contributes to a breakdown. A name may rank lower on each node than
/// in the cluster, so this is well above [`MAX_ROWS`].
const ROWS_PER_NODE: u32 = 300;
const RECENT_FAILURES: usize = 50;
const MIN_WINDOW: Duration = Duration::from_secs(60);

/// Collects the statistics of all nodes, which `caller` must already be authorized to read.
///
/// # Errors
/// Fails if the request is invalid.
pub(super) async fn gather(
    local: &LocalDiagnosis,
    others: &OtherNodes,
    caller: &Identity,
    mut query: GetCallStatisticsRequest,
) -> Result<GetCallStatisticsResponse, Refusal> {
    window(&query)?;
    validate::name("group", &query.group)?;
    validate::name("action", &query.action)?;
    validate::name("device_id", &query.device_id)?;
    validate::name("node", &query.node)?;
    api::Reason::try_from(query.reason).map_err(|_| InvalidField::new("reason", "is not a known reason"))?;
    if !query.node.is_empty() && local.cluster.view().node_by_name(&query.node).is_none() {
        return Err(InvalidField::new("node", format!("no node is named {}", query.node)).into());
    }
    let limit = if query.limit == 0 { DEFAULT_ROWS } else { query.limit.min(MAX_ROWS) };
    query.limit = ROWS_PER_NODE;
    let ranking = Ranking { limit, failures_first: query.failures_first };
    let request = DescribeCallsRequest { query: Some(query.clone()), names: Vec::new() };
    let (mut parts, mut unanswered) = collect(local, others, request).await?;
    let omits_rows =
        |part| query.failures_first || breakdowns(part).any(|rows| rows.len() >= ROWS_PER_NODE as usize);
    if parts.len() > 1 && parts.iter().any(omits_rows) {
        // A row of the result may be missing from a node's top rows, so ask for those rows by name.
        let top = merge(parts.clone(), ranking, wall_clock());
        let names: Vec<_> = breakdowns(&top).flatten().map(|row| row.name.clone()).collect();
        if !names.is_empty() {
            let query = Some(GetCallStatisticsRequest { failures_first: false, ..query });
            (parts, unanswered) = collect(local, others, DescribeCallsRequest { query, names }).await?;
        }
    }
    let mut merged = GetCallStatisticsResponse { unanswered, ..merge(parts, ranking, wall_clock()) };
    merged.recent_failures.iter_mut().for_each(|call| redact_for(caller, call));
    Ok(merged)
}

/// Returns the statistics of each selected node, and the nodes that did not respond.
async fn collect(
    local: &LocalDiagnosis,
    others: &OtherNodes,
    request: DescribeCallsRequest,
) -> Result<(Vec<GetCallStatisticsResponse>, Vec<UnansweredNode>), InvalidField> {
    let is_selected =
        |node: &str| request.query.as_ref().is_some_and(|it| it.node.is_empty() || it.node == node);
    let responses = others
        .scan(
            |node| is_selected(&node.name),
            &request,
            |mut node, request| async move { node.describe_calls(request).await },
        )
        .await;
    let mut parts: Vec<_> = responses.answers.into_iter().filter_map(|(_, it)| it.statistics).collect();
    if is_selected(&local.cluster.status().name) {
        parts.push(describe(local, request).await?);
    }
    Ok((parts, responses.unanswered))
}

fn breakdowns(of: &GetCallStatisticsResponse) -> impl Iterator<Item = &Vec<CallStatisticsRow>> {
    [&of.groups, &of.actions, &of.callers, &of.devices, &of.reasons, &of.nodes].into_iter()
}

/// Returns this node's statistics.
///
/// # Errors
/// Fails if the window is invalid.
pub(in crate::api::grpc) async fn describe(
    local: &LocalDiagnosis,
    request: DescribeCallsRequest,
) -> Result<GetCallStatisticsResponse, InvalidField> {
    let query = request.query.unwrap_or_default();
    let window = window(&query)?;
    let summary = local.scan(move |local| {
        let node = local.cluster.status().name;
        let names = request.names.iter().map(String::as_str).collect();
        summarise(&query, &names, &local.calls.history(window), local.calls.recent_failures(), &node)
    });
    Ok(summary.await)
}

fn window(query: &GetCallStatisticsRequest) -> Result<Duration, InvalidField> {
    let Some(window) = query.window else { return Ok(PROBLEM_WINDOW) };
    let window = from_proto(window).filter(|window| (MIN_WINDOW..=CALL_HISTORY).contains(window));
    window.ok_or_else(|| InvalidField::new("window", "must be between 1 minute and 1 hour"))
}

fn matches(query: &GetCallStatisticsRequest, names: RowNames<'_>) -> bool {
    let allows = |filter: &str, name: &str| filter.is_empty() || filter == name;
    let reason = names.failure.map(|(reason, _)| reason.to_proto());
    (query.all_namespaces || names.namespace == validate::namespace(&query.namespace))
        && allows(&query.group, names.group)
        && allows(&query.action, names.action)
        && allows(&query.device_id, names.device_id)
        && (query.reason() == api::Reason::Unspecified || reason == Some(query.reason()))
        && (query.caller.is_empty()
            || query.caller == names.caller.name
            || query.caller == names.caller.label())
}

fn summarise(
    query: &GetCallStatisticsRequest,
    only: &HashSet<&str>,
    history: &Minutes<CallTable>,
    mut failures: Vec<Arc<RecentFailure>>,
    node: &str,
) -> GetCallStatisticsResponse {
    let [mut groups, mut actions, mut callers, mut devices, mut reasons, mut nodes]: [Breakdown<'_>; 6] =
        Default::default();
    let mut minutes = vec![CallCounts::default(); history.tables.len()];
    let mut total = CallCounts::default();
    for (table, minute) in history.tables.iter().zip(&mut minutes) {
        for (names, counts) in table.rows().filter(|(names, _)| matches(query, *names)) {
            add_counts(minute, counts);
            groups.add(names.namespace, names.group, counts);
            actions.add("", names.action, counts);
            callers.add("", names.caller.label(), counts);
            if !names.device_id.is_empty() {
                devices.add(names.namespace, names.device_id, counts);
            }
            if let Some((reason, _)) = names.failure {
                reasons.add("", reason.as_str(), counts);
            }
        }
        add_counts(&mut total, minute);
    }
    nodes.add("", node, &total);
    for rows in [&mut groups, &mut actions, &mut callers, &mut devices, &mut reasons, &mut nodes] {
        rows.0.retain(|(_, name), _| only.is_empty() || only.contains(&**name));
    }
    failures.retain(|failure| failure.at.elapsed() <= history.period && matches(query, failure.names()));
    failures.sort_unstable_by_key(|failure| Reverse(failure.at));
    let clock = wall_clock();
    let ranking = Ranking { limit: query.limit.min(ROWS_PER_NODE), failures_first: query.failures_first };
    GetCallStatisticsResponse {
        total: Some(total),
        period: history.period.try_into().ok(),
        minutes,
        groups: groups.top(ranking),
        actions: actions.top(ranking),
        callers: callers.top(ranking),
        devices: devices.top(ranking),
        reasons: reasons.top(ranking),
        nodes: nodes.top(ranking),
        recent_failures: failures
            .iter()
            .take(RECENT_FAILURES)
            .map(|it| failed_call(it, node, clock))
            .collect(),
        unanswered: Vec::new(),
        clock: Some(clock.into()),
    }
}

fn failed_call(recent: &RecentFailure, node: &str, clock: SystemTime) -> FailedCall {
    let names = recent.names();
    let device_id = names.device_id.to_owned();
    FailedCall {
        time: clock.checked_sub(recent.at.elapsed()).map(Into::into),
        group: names.group.to_owned(),
        action: names.action.to_owned(),
        request_id: recent.request_id.to_string(),
        took: recent.elapsed.try_into().ok(),
        node: node.to_owned(),
        failure: Some(api::Failure { device_id, ..status::to_proto(recent.failure.clone()) }),
        caller: names.caller.label().into_owned(),
        namespace: names.namespace.to_owned(),
    }
}

/// Merges the statistics of several nodes, and translates their timestamps to `clock`.
fn merge(
    parts: Vec<GetCallStatisticsResponse>,
    ranking: Ranking,
    clock: SystemTime,
) -> GetCallStatisticsResponse {
    let top = |rows: fn(&GetCallStatisticsResponse) -> &[CallStatisticsRow]| {
        let mut breakdown = Breakdown::default();
        for row in parts.iter().flat_map(rows) {
            breakdown.add(&row.namespace, &row.name, &row.counts.unwrap_or_default());
        }
        breakdown.top(ranking)
    };
    let mut merged = GetCallStatisticsResponse {
        total: Some(CallCounts::default()),
        period: parts.iter().filter_map(|part| part.period).max_by_key(|it| (it.seconds, it.nanos)),
        groups: top(|part| &part.groups),
        actions: top(|part| &part.actions),
        callers: top(|part| &part.callers),
        devices: top(|part| &part.devices),
        reasons: top(|part| &part.reasons),
        nodes: top(|part| &part.nodes),
        minutes: vec![CallCounts::default(); parts.iter().map(|part| part.minutes.len()).max().unwrap_or(0)],
        clock: Some(clock.into()),
        ..GetCallStatisticsResponse::default()
    };
    for mut part in parts {
        add_counts(merged.total.get_or_insert_default(), &part.total.unwrap_or_default());
        // A node that started recently has fewer minutes, so align the series at their ends.
        for (sum, minute) in merged.minutes.iter_mut().rev().zip(part.minutes.iter().rev()) {
            add_counts(sum, minute);
        }
        part.recent_failures.iter_mut().for_each(|call| to_local_clock(&mut call.time, part.clock, clock));
        merged.recent_failures.append(&mut part.recent_failures);
    }
    merged.recent_failures.sort_by_key(|call| Reverse(call.time.map(|time| (time.seconds, time.nanos))));
    merged.recent_failures.truncate(RECENT_FAILURES);
    merged
}

/// Selects the top rows of a breakdown.
#[derive(Debug, Clone, Copy)]
struct Ranking {
    limit: u32,
    failures_first: bool,
}

/// Counts by namespace and name.
#[derive(Default)]
struct Breakdown<'a>(HashMap<(&'a str, Cow<'a, str>), CallCounts>);

impl<'a> Breakdown<'a> {
    fn add(&mut self, namespace: &'a str, name: impl Into<Cow<'a, str>>, counts: &CallCounts) {
        add_counts(self.0.entry((namespace, name.into())).or_default(), counts);
    }

    fn top(self, ranking: Ranking) -> Vec<CallStatisticsRow> {
        let rank = |counts: &CallCounts| if ranking.failures_first { counts.failures } else { counts.calls };
        let mut rows: Vec<_> = self.0.into_iter().filter(|(_, counts)| rank(counts) > 0).collect();
        rows.sort_unstable_by(|(a, of_a), (b, of_b)| rank(of_b).cmp(&rank(of_a)).then_with(|| a.cmp(b)));
        let row = |((namespace, name), counts): ((&str, Cow<'_, str>), _)| CallStatisticsRow {
            name: name.into_owned(),
            namespace: namespace.to_owned(),
            counts: Some(counts),
        };
        rows.into_iter().take(ranking.limit as usize).map(row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(calls: u64, failures: u64) -> CallCounts {
        CallCounts { calls, failures, ..CallCounts::default() }
    }

    fn part(minutes: &[u64], groups: &[(&str, u64, u64)]) -> GetCallStatisticsResponse {
        let row = |&(name, calls, failures): &(&str, u64, u64)| CallStatisticsRow {
            name: name.to_owned(),
            namespace: "default".to_owned(),
            counts: Some(counts(calls, failures)),
        };
        GetCallStatisticsResponse {
            minutes: minutes.iter().map(|calls| counts(*calls, 0)).collect(),
            groups: groups.iter().map(row).collect(),
            ..GetCallStatisticsResponse::default()
        }
    }

    #[test]
    fn rows_are_ranked_after_summing_and_minutes_align_at_the_end() {
        let parts = vec![
            part(&[1, 2, 3], &[("doors", 5, 0), ("lamps", 4, 1)]),
            part(&[10], &[("signs", 6, 3), ("lamps", 4, 0)]),
        ];
        let top =
            |failures_first| merge(parts.clone(), Ranking { limit: 2, failures_first }, SystemTime::now());
        let names = |merged: GetCallStatisticsResponse| {
            merged.groups.into_iter().map(|row| row.name).collect::<Vec<_>>()
        };
        assert_eq!(names(top(false)), ["lamps", "signs"]);
        assert_eq!(names(top(true)), ["signs", "lamps"]);
        assert_eq!(top(false).minutes, [counts(1, 0), counts(2, 0), counts(13, 0)]);
    }
}
