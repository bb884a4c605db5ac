//! Findings about the quorum, about each node, and about differences between nodes.

use std::collections::BTreeMap;

use rollcall_proto::api::{
    FailingIssuer, GetClusterResponse, NodeRole, Problem, ProblemKind as Kind, ProblemSeverity as Severity,
};

use super::{Examination, NodeReport, Obstacle, finding, network, seconds};
use crate::{
    health::Readiness,
    limits::{
        FSYNC_SLOW, MAX_APPLY_LAG, MAX_CLOCK_SKEW, MAX_WRITE_TIME, MIN_DISK_FREE_PERCENT, MIN_OPEN_FILES,
        NAME_SLOW,
    },
};

const CHECK_READINESS: &str =
    "check the node's log, and see RollcallNodeNotReady in docs/operating/alerts.md";
const CHECK_ISSUER: &str = "see RollcallIssuerUnavailable in docs/operating/alerts.md";
const UNIFY_RULES: &str = "a credential that was removed from one node's access rules still works on the others: \
    run `rollcall token revoke` or `rollcall access set`, or give all nodes the same `access` file";
const RAISE_OPEN_FILES: &str = "raise the limit (ulimit -n, LimitNOFILE=): each connection uses one file";

/// Returns whether nothing shows that the node of `report` is running.
fn is_gone(report: &NodeReport<'_>, reports: &[NodeReport<'_>]) -> bool {
    report.examined.is_err_and(|problem| !problem.is_denied()) && !network::is_reached(report, reports)
}

pub(super) fn about_cluster(cluster: &GetClusterResponse, reports: &[NodeReport<'_>]) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |kind, severity, what, advice| found.push(finding(kind, severity, None, what, advice));
    let voters = reports.iter().filter(|report| report.node.role() != NodeRole::Learner);
    let gone = voters.filter(|report| is_gone(report, reports)).count();
    // `cluster` is the view of one node, which may be the one that has failed.
    let is_another_serving = reports.iter().filter_map(|report| report.examined.ok()).any(|examined| {
        examined.answer.node != cluster.node && examined.answer.readiness == Readiness::Ready.to_string()
    });
    if !cluster.has_quorum && !is_another_serving {
        let todo = if gone * 2 >= cluster.voters as usize {
            "restart the voters that are down, or see `rollcall cluster recover --help`"
        } else {
            "a majority of the voters is running: fix the problems of their network or disks"
        };
        add(Kind::NoQuorum, Severity::Bad, "no leader with a quorum".into(), todo);
    } else if cluster.has_quorum && cluster.failure_tolerance == 0 && cluster.voters > 1 {
        let todo = if gone > 0 {
            "restart the voter that is down, or remove it permanently"
        } else {
            "all voters are running: fix the one that is not ready"
        };
        add(Kind::QuorumAtRisk, Severity::Bad, "losing one more voter would lose the quorum".into(), todo);
    }
    if cluster.voters == 1 {
        add(
            Kind::VoterCount,
            Severity::Warning,
            "only one voter: the cluster tolerates no failure".into(),
            "run three nodes",
        );
    } else if cluster.voters.is_multiple_of(2) {
        add(
            Kind::VoterCount,
            Severity::Warning,
            format!("{} voters tolerate no more failures than one voter fewer", cluster.voters),
            "add a voter, or demote one",
        );
    }
    found
}

pub(super) fn about_node(report: &NodeReport<'_>, reports: &[NodeReport<'_>]) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add =
        |kind, severity, what, advice| found.push(finding(kind, severity, Some(report.node), what, advice));
    let Examination { answer, .. } = match report.examined {
        Ok(examined) => examined,
        Err(problem) => {
            let learner = report.node.role() == NodeRole::Learner;
            let severity = if learner { Severity::Warning } else { Severity::Bad };
            let what = format!("cannot be queried: {}", problem.message.replace('\n', " "));
            let has_other_rules = |other: &NodeReport<'_>| {
                other.examined.is_ok_and(|it| it.answer.nodes_with_other_rules.contains(&report.node.name))
            };
            let todo = if problem.is_denied() && reports.iter().any(has_other_rules) {
                UNIFY_RULES
            } else if problem.obstacle == Obstacle::Unauthenticated {
                "it refuses your credentials: compare its access rules, key sets and `client_ca` with the other nodes'"
            } else if problem.is_denied() {
                "examining a node requires the `administer` permission for the whole cluster"
            } else if problem.obstacle == Obstacle::IssuerUnavailable {
                CHECK_ISSUER
            } else if network::is_reached(report, reports) {
                "other nodes still reach it: check `advertise_api_addr`, and the path from here to its API port"
            } else if learner && report.node.version.is_empty() {
                "the node has not finished joining: if it is running, check its log and the path to its peer port \
                 (firewalls, MTU); otherwise start it, or run `rollcall nodes remove`"
            } else {
                "start the node, or run `rollcall nodes remove` if it is permanently lost"
            };
            add(Kind::NodeNotExamined, severity, what, todo);
            return found;
        }
    };
    let write_pending = seconds(answer.write_pending);
    if answer.data_lost {
        add(
            Kind::NodeResources,
            Severity::Bad,
            "the data directory was deleted or replaced, so the node neither votes nor can start again"
                .into(),
            "find what deleted it, run `rollcall nodes remove`, and restart the node with an empty data directory",
        );
    } else if !answer.disk_error.is_empty() || write_pending > MAX_WRITE_TIME.as_secs_f64() {
        let detail = match answer.disk_error.as_str() {
            "" => format!("a write has been waiting for {write_pending:.0} s"),
            error => error.to_owned(),
        };
        add(
            Kind::NodeResources,
            Severity::Bad,
            format!("the disk is stalled: {detail}"),
            "check the volume and its throttling limits; the node recovers when the disk does",
        );
    }
    if !answer.ready {
        add(Kind::NodeNotReady, Severity::Bad, answer.readiness.replace('\n', ", "), CHECK_READINESS);
    }
    let lag = answer.last_log_index.saturating_sub(answer.applied_index);
    if lag > MAX_APPLY_LAG {
        add(
            Kind::NodeResources,
            Severity::Bad,
            format!("{lag} log entries are not applied"),
            "wait, and check that the lag decreases",
        );
    }
    let free = answer.disk_free_bytes.saturating_mul(100) / answer.disk_bytes.max(1);
    if free < MIN_DISK_FREE_PERCENT && answer.disk_error.is_empty() {
        add(
            Kind::NodeResources,
            Severity::Bad,
            format!("only {free}% of the disk is free"),
            "enlarge the disk, or remove archives from the data directory",
        );
    }
    let fsync = seconds(answer.fsync);
    if fsync > FSYNC_SLOW.as_secs_f64() {
        add(
            Kind::NodeResources,
            Severity::Warning,
            format!("fsync takes {:.0} ms", fsync * 1e3),
            "use a faster or less busy disk",
        );
    }
    // A limit of 0 means unlimited.
    let (used, limit) = (answer.open_files, answer.open_files_limit);
    if limit > 0 && used.saturating_mul(10) > limit.saturating_mul(8) {
        add(
            Kind::NodeResources,
            Severity::Bad,
            format!("{used} of {limit} open files used"),
            RAISE_OPEN_FILES,
        );
    } else if (1..MIN_OPEN_FILES).contains(&limit) {
        add(
            Kind::NodeResources,
            Severity::Warning,
            format!("only {limit} open files are allowed"),
            RAISE_OPEN_FILES,
        );
    }
    if answer.session_repairs > 0 {
        add(
            Kind::SessionsRepaired,
            Severity::Warning,
            format!(
                "inconsistent device sessions that were repaired since the start: {}",
                answer.session_repairs
            ),
            "this is a bug; report it with the node's log lines that contain `repaired a session`",
        );
    }
    for FailingIssuer { name, error, has_keys } in &answer.failing_issuers {
        let (severity, effect) = if *has_keys {
            (Severity::Warning, "uses its previous keys")
        } else {
            (Severity::Bad, "cannot verify its tokens")
        };
        add(
            Kind::IssuerUnavailable,
            severity,
            format!("cannot fetch the keys of the issuer `{name}`, and {effect}: {error}"),
            CHECK_ISSUER,
        );
    }
    for problem in &answer.start_problems {
        add(
            Kind::NodeConfiguration,
            Severity::Bad,
            format!("the next start would fail: {problem}"),
            "fix this before the node restarts; run `rollcall config check` on its machine for details",
        );
    }
    for warning in &answer.start_warnings {
        let todo = if warning.starts_with("access_log_file:") {
            "check the free space and the speed of the file's disk; the node's log names write errors"
        } else if warning.starts_with("stored access rules:") {
            "save the output of `rollcall access get`, correct it, and run `rollcall access set`"
        } else if warning.starts_with("stored policy ") {
            "save the output of `rollcall groups policies --as-file`, correct it, and apply it"
        } else {
            "docs/operating/access.md explains how to renew certificates and change access rules"
        };
        add(Kind::NodeConfiguration, Severity::Warning, warning.clone(), todo);
    }
    for name in &answer.names {
        if !name.error.is_empty() {
            add(
                Kind::NodeNetwork,
                Severity::Bad,
                format!("cannot resolve {}: {}", name.name, name.error),
                "check DNS, or the name in `join` or `advertise_*`",
            );
        } else if seconds(name.took) > NAME_SLOW.as_secs_f64() {
            add(
                Kind::NodeNetwork,
                Severity::Warning,
                format!("resolving {} takes {:.1} s", name.name, seconds(name.took)),
                "check the DNS server that the node uses",
            );
        }
    }
    found
}

/// Reports clocks, versions and settings that differ between nodes.
pub(super) fn differences(reports: &[NodeReport<'_>]) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add =
        |severity, what, advice| found.push(finding(Kind::NodesDiffer, severity, None, what, advice));
    let healthy: Vec<_> =
        reports.iter().filter_map(|report| Some((report.node, report.examined.ok()?))).collect();
    let ahead = healthy.iter().map(|(_, examined)| examined.ahead_s);
    let skew = ahead.clone().fold(f64::MIN, f64::max) - ahead.fold(f64::MAX, f64::min);
    if skew > MAX_CLOCK_SKEW.as_secs_f64() {
        add(Severity::Bad, format!("clocks are {skew:.1} s apart"), "run NTP on all machines");
    }
    let is_apart = |one: f64, other: f64| (one - other).abs() > MAX_CLOCK_SKEW.as_secs_f64();
    for (node, examined) in &healthy {
        let others = healthy.iter().filter(|(_, other)| is_apart(examined.ahead_s, other.ahead_s)).count();
        if others * 2 > healthy.len() {
            let what = format!("the clock of {} differs from those of most other nodes", node.name);
            add(Severity::Bad, what, "correct that clock; until then, the node uses the time of the others");
        }
    }
    let differing = healthy.iter().map(|(node, examined)| (node, &examined.answer.nodes_with_other_rules));
    // The node that agrees with most others names the exceptions.
    if let Some((node, others)) = differing.filter(|(_, it)| !it.is_empty()).min_by_key(|(_, it)| it.len()) {
        let what = format!("the access rules of {} differ from those of {}", others.join(", "), node.name);
        add(Severity::Bad, what, UNIFY_RULES);
    }
    let mut versions: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut settings: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for (node, examined) in &healthy {
        versions.entry(&examined.answer.version).or_default().push(&node.name);
        for (key, value) in
            examined.answer.common_settings.iter().filter_map(|setting| setting.split_once('='))
        {
            settings.entry(key).or_default().entry(value).or_default().push(&node.name);
        }
    }
    if versions.len() > 1 {
        add(
            Severity::Warning,
            format!("versions differ: {}", listed(&versions)),
            "finish the upgrade, or roll it back",
        );
    }
    for (key, values) in settings.iter().filter(|(_, values)| values.len() > 1) {
        add(
            Severity::Bad,
            format!("{key} differs: {}", listed(values)),
            "set the same value on all nodes, and restart those that you change",
        );
    }
    found
}

fn listed(values: &BTreeMap<&str, Vec<&str>>) -> String {
    let parts: Vec<String> =
        values.iter().map(|(value, nodes)| format!("{value} on {}", nodes.join(" "))).collect();
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use rollcall_proto::api::{ExamineNodeResponse, Node};

    use super::{
        super::{NotExamined, find},
        *,
    };

    fn healthy() -> Examination {
        let answer = ExamineNodeResponse {
            version: "1".into(),
            ready: true,
            disk_bytes: 100,
            disk_free_bytes: 50,
            common_settings: vec!["voters=3".into()],
            ..ExamineNodeResponse::default()
        };
        Examination { answer, ahead_s: 0.0 }
    }

    fn cluster() -> GetClusterResponse {
        GetClusterResponse {
            has_quorum: true,
            voters: 3,
            failure_tolerance: 1,
            ..GetClusterResponse::default()
        }
    }

    fn found(
        cluster: &GetClusterResponse,
        second: Result<&Examination, &NotExamined>,
    ) -> Vec<(Severity, String)> {
        let node = |name: &str| Node { name: name.into(), role: NodeRole::Voter as i32, ..Node::default() };
        let (nodes, first) = ([node("n1"), node("n2")], healthy());
        let reports = [
            NodeReport { node: &nodes[0], examined: Ok(&first) },
            NodeReport { node: &nodes[1], examined: second },
        ];
        find(cluster, &reports).into_iter().map(|finding| (finding.severity(), finding.summary)).collect()
    }

    #[test]
    fn healthy_cluster_has_no_findings() {
        assert_eq!(found(&cluster(), Ok(&healthy())), []);
    }

    #[test]
    fn each_problem_produces_finding() {
        type Change = fn(&mut Examination);
        let problems: [(Change, Severity, &str); 15] = [
            (|it| it.answer.ready = false, Severity::Bad, "n2: "),
            (
                |it| it.answer.last_log_index = MAX_APPLY_LAG + 1,
                Severity::Bad,
                "n2: 10001 log entries are not applied",
            ),
            (|it| it.answer.disk_free_bytes = 4, Severity::Bad, "n2: only 4% of the disk is free"),
            (
                |it| it.answer.fsync = Some(prost_types::Duration { seconds: 1, nanos: 0 }),
                Severity::Warning,
                "n2: fsync takes 1000 ms",
            ),
            (
                |it| (it.answer.open_files, it.answer.open_files_limit) = (10, 1024),
                Severity::Warning,
                "n2: only 1024 open files are allowed",
            ),
            (
                |it| (it.answer.open_files, it.answer.open_files_limit) = (90_000, 100_000),
                Severity::Bad,
                "n2: 90000 of 100000 open files used",
            ),
            (
                |it| (it.answer.open_files, it.answer.open_files_limit) = (1000, 1024),
                Severity::Bad,
                "n2: 1000 of 1024 open files used",
            ),
            (
                |it| it.answer.start_problems = vec!["voters = `4`".into()],
                Severity::Bad,
                "n2: the next start would fail: voters = `4`",
            ),
            (
                |it| it.answer.start_warnings = vec!["a certificate ends in 3 days".into()],
                Severity::Warning,
                "n2: a certificate ends in 3 days",
            ),
            (
                |it| it.answer.session_repairs = 2,
                Severity::Warning,
                "n2: inconsistent device sessions that were repaired since the start: 2",
            ),
            (
                |it| {
                    it.answer.failing_issuers =
                        vec![FailingIssuer { name: "corp".into(), error: "refused".into(), has_keys: false }]
                },
                Severity::Bad,
                "n2: cannot fetch the keys of the issuer `corp`, and cannot verify its tokens: refused",
            ),
            (
                |it| {
                    it.answer.failing_issuers =
                        vec![FailingIssuer { name: "corp".into(), error: "refused".into(), has_keys: true }]
                },
                Severity::Warning,
                "n2: cannot fetch the keys of the issuer `corp`, and uses its previous keys: refused",
            ),
            (|it| it.ahead_s = -7.0, Severity::Bad, "nodes: clocks are 7.0 s apart"),
            (
                |it| it.answer.version = "2".into(),
                Severity::Warning,
                "nodes: versions differ: 1 on n1, 2 on n2",
            ),
            (
                |it| it.answer.common_settings = vec!["voters=5".into()],
                Severity::Bad,
                "nodes: voters differs: 3 on n1, 5 on n2",
            ),
        ];
        for (change, severity, what) in problems {
            let mut second = healthy();
            change(&mut second);
            assert_eq!(found(&cluster(), Ok(&second)), [(severity, what.to_owned())]);
        }
    }

    #[test]
    fn recovery_is_suggested_only_if_a_majority_of_voters_is_gone() {
        let node = |name: &str| Node { name: name.into(), role: NodeRole::Voter as i32, ..Node::default() };
        let nodes = ["n1", "n2", "n3"].map(node);
        let leaderless = GetClusterResponse { has_quorum: false, ..cluster() };
        let running = healthy();
        let silent = NotExamined::no_response("timed out");
        let suggests_recovery = |examined: [Result<&Examination, &NotExamined>; 3]| {
            let reports: Vec<_> =
                nodes.iter().zip(examined).map(|(node, examined)| NodeReport { node, examined }).collect();
            find(&leaderless, &reports).iter().any(|finding| finding.advice.contains("cluster recover"))
        };
        assert!(!suggests_recovery([Ok(&running), Ok(&running), Ok(&running)]));
        assert!(!suggests_recovery([Ok(&running), Ok(&running), Err(&silent)]));
        assert!(suggests_recovery([Ok(&running), Err(&silent), Err(&silent)]));

        let mut reaching = healthy();
        reaching.answer.peers = vec![rollcall_proto::api::PeerConnection {
            node: "n2".into(),
            reachable: true,
            ..Default::default()
        }];
        assert!(!suggests_recovery([Ok(&reaching), Err(&silent), Err(&silent)]), "only n2's API is blocked");
    }

    #[test]
    fn node_that_is_still_joining_is_not_assumed_to_be_stopped() {
        let refused = NotExamined::no_response("connection refused");
        for (version, advice) in [("", "the node has not finished joining"), ("1", "start the node")] {
            let node = Node { role: NodeRole::Learner as i32, version: version.into(), ..Node::default() };
            let findings = about_node(&NodeReport { node: &node, examined: Err(&refused) }, &[]);
            assert!(findings[0].advice.starts_with(advice), "{}", findings[0].advice);
        }
    }

    #[test]
    fn severe_findings_are_listed_first() {
        let silent = NotExamined::no_response("no answer");
        let at_risk = GetClusterResponse { failure_tolerance: 0, ..cluster() };
        let bad = |what: &str| (Severity::Bad, what.to_owned());
        assert_eq!(
            found(&at_risk, Err(&silent)),
            [
                bad("cluster: losing one more voter would lose the quorum"),
                bad("n2: cannot be queried: no answer")
            ]
        );
    }
}
