//! Exchanges the usage of `limit` rules between nodes. Usage is counted in accounts: one per rule
//! and group, or one per caller or action if the rule limits them separately. For each account, a
//! report contains the calls started since the previous report and the calls currently in flight.

use std::{collections::HashMap, sync::Arc};

use compact_str::CompactString;
use parking_lot::Mutex;
use rollcall_proto::peer::{self, ReportUsageRequest};
use tokio::time::Instant;

use super::{
    accounts::namespace_of,
    limit::{Report, Usage},
    ruled_call::RuleStates,
};
use crate::limits::{USAGE_EXPIRES, USAGES_REPORTED};

/// Collects this node's usage since its last report. If more than [`USAGES_REPORTED`] accounts have
/// usage to report, they are picked round-robin by namespace, and the remaining accounts wait for a
/// later report.
pub(super) fn report(states: &RuleStates) -> Vec<peer::Usage> {
    let mut turns: HashMap<CompactString, usize> = HashMap::new();
    let mut pending = Vec::new();
    states.usages.each(|name, usage| {
        if usage.has_report() {
            let turn = turns.entry(namespace_of(name).into()).or_default();
            *turn += 1;
            pending.push((*turn, name.to_string(), Arc::clone(usage)));
        }
    });
    pending.sort_unstable_by_key(|(turn, ..)| *turn);
    let reported = pending.into_iter().take(USAGES_REPORTED).filter_map(|(_, name, usage)| {
        let Report { calls, per_second, in_flight } = usage.report()?;
        Some(peer::Usage { name, calls, per_second, in_flight })
    });
    reported.collect()
}

/// One node's calls in flight, by account name.
type InFlight = HashMap<String, (Arc<Usage>, u32)>;

/// The latest report of each other node, by node ID. Keying by ID prevents double counting after a
/// reconnect or restart.
#[derive(Debug, Default)]
pub(super) struct PeerReports(Mutex<HashMap<u64, PeerReport>>);

#[derive(Debug)]
struct PeerReport {
    at: Instant,
    /// The sender's incarnation and the report's sequence number.
    order: (u64, u64),
    in_flight: InFlight,
}

impl PeerReports {
    /// Charges a report's started calls, and replaces the sender's calls in flight.
    pub(super) fn apply_report(&self, report: ReportUsageRequest, states: &RuleStates, now: Instant) {
        let ReportUsageRequest { node_id, usages, incarnation, number } = report;
        let mut in_flight = InFlight::new();
        for peer::Usage { name, calls, per_second, in_flight: count } in
            usages.into_iter().take(USAGES_REPORTED)
        {
            let usage = states.usage(&name, now);
            usage.charge(calls, per_second, states.now_ns(now));
            in_flight.insert(name, (usage, count));
        }
        let mut reports = self.0.lock();
        let new = PeerReport { at: now, order: (incarnation, number), in_flight: InFlight::new() };
        let last = reports.entry(node_id).or_insert(new);
        // The report arrived out of order, so its in-flight counts are stale.
        if last.order > (incarnation, number) {
            return;
        }
        (last.at, last.order) = (now, (incarnation, number));
        replace(&last.in_flight, &in_flight);
        last.in_flight = in_flight;
    }

    /// Discards reports older than `USAGE_EXPIRES` and releases their calls in flight.
    pub(super) fn forget_silent(&self, now: Instant) {
        let is_silent =
            |_: &u64, report: &mut PeerReport| now.saturating_duration_since(report.at) > USAGE_EXPIRES;
        let silent = |(_, report): (u64, PeerReport)| replace(&report.in_flight, &InFlight::new());
        self.0.lock().extract_if(is_silent).for_each(silent);
    }
}

/// Replaces the counts in `before` with those in `now`. Each account is updated in one atomic step,
/// so the old and new counts are never both included.
fn replace(before: &InFlight, now: &InFlight) {
    let of = |calls: &InFlight, name: &str, usage: &Arc<Usage>| {
        calls.get(name).filter(|(known, _)| Arc::ptr_eq(known, usage)).map(|(_, count)| *count)
    };
    for (name, (usage, count)) in now {
        usage.replace_elsewhere(of(before, name, usage).unwrap_or_default(), *count);
    }
    for (name, (usage, count)) in before {
        if of(now, name, usage).is_none() {
            usage.replace_elsewhere(*count, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_proto::api::LimitRule;

    use super::*;
    use crate::calls::policy::limit::{Limit, begin_all};

    #[test]
    fn busy_namespace_does_not_displace_others_from_report() {
        let (states, now) = (RuleStates::default(), Instant::now());
        let limit = Limit::read(&LimitRule { in_flight: 1, ..LimitRule::default() })
            .expect("limit rule should be valid");
        for (namespace, accounts) in [("greedy", 3 * USAGES_REPORTED), ("modest", 100)] {
            for number in 0..accounts {
                let usage = states.usage(&format!("{namespace}\0{number}"), now);
                begin_all(&[(limit, usage)], 1, 0).expect("first call should be admitted");
            }
        }
        let reported = report(&states);
        assert_eq!(reported.len(), USAGES_REPORTED);
        assert_eq!(reported.iter().filter(|usage| namespace_of(&usage.name) == "modest").count(), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn only_latest_report_of_each_node_counts() {
        let (states, reports, now) = (RuleStates::default(), PeerReports::default(), Instant::now());
        let receive = |incarnation, number, counts: &[(&str, u32)]| {
            let usage = |(name, in_flight): &(&str, u32)| peer::Usage {
                name: (*name).to_owned(),
                in_flight: *in_flight,
                ..peer::Usage::default()
            };
            let usages = counts.iter().map(usage).collect();
            reports.apply_report(
                ReportUsageRequest { node_id: 2, usages, incarnation, number },
                &states,
                now,
            );
        };
        let limit = Limit::read(&LimitRule { in_flight: 3, ..LimitRule::default() })
            .expect("limit rule should be valid");
        let free = |name: &str| {
            let usage = states.usage(name, now);
            let begun =
                (0..9).take_while(|_| begin_all(&[(limit, Arc::clone(&usage))], 2, 0).is_ok()).count();
            (0..begun).for_each(|_| usage.end());
            begun
        };
        assert_eq!((free("a"), free("b")), (3, 3));
        receive(7, 1, &[("a", 1), ("b", 2)]);
        receive(7, 2, &[("a", 2)]);
        assert_eq!((free("a"), free("b")), (1, 3));
        receive(7, 1, &[("a", 1), ("b", 2)]);
        assert_eq!((free("a"), free("b")), (1, 3), "out-of-order report should be ignored");
        receive(9, 1, &[("b", 1)]);
        assert_eq!(
            (free("a"), free("b")),
            (3, 2),
            "report after a restart should replace the previous usage"
        );
        receive(7, 3, &[("a", 3)]);
        assert_eq!((free("a"), free("b")), (3, 2), "report from a previous incarnation should be ignored");
        reports.forget_silent(now + 2 * USAGE_EXPIRES);
        assert_eq!((free("a"), free("b")), (3, 3));
    }
}
