//! `ListProblems`: derives each node's problems from its state, and merges them.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
};

use futures::future::join_all;
use rollcall_proto::{
    api::{
        self, GetCallStatisticsRequest, ListProblemsResponse, NamedCount, Problem, ProblemKind,
        ProblemSeverity,
    },
    peer::DescribeProblemsRequest,
};
use rollcall_registry::{
    Registrar, RegistryView,
    model::ids::DeviceKey,
    view::{DeviceView, GroupMatch},
};
use rollcall_router::{CallFault, EndReason, Reason, SessionState};

use super::{
    LocalDiagnosis, incidents,
    problem_texts::{self, detail},
    statistics,
};
use crate::{
    access::{Identity, Verb, recent_refusals},
    api::grpc::OtherNodes,
    limits::{LOST_DEVICE_WINDOW, PROBLEM_WINDOW},
    natural_order,
    telemetry::failed_handshakes,
};

/// The number of problems of each kind in a response, so that a common kind does not hide others.
const PROBLEMS_OF_A_KIND: usize = 20;
/// The number of problems of each kind that a node reports. It exceeds [`PROBLEMS_OF_A_KIND`]
/// because some may be hidden from the caller.
const PROBLEMS_OF_A_KIND_PER_NODE: usize = 200;
/// The number of problems for which the busiest caller is looked up, at one scan each.
const OVERLOADED_GROUPS: usize = 3;
/// The number of devices, callers or nodes that a problem names.
const MAX_NAMES: usize = 5;
/// Failures below this percentage of a group's calls on a node are not a problem, because a large
/// fleet always has some.
const FAILING_PERCENT: u64 = 1;

/// Collects the problems of all nodes that `caller` may see. `None` selects all namespaces.
pub(super) async fn gather(
    local: &LocalDiagnosis,
    others: &OtherNodes,
    caller: &Identity,
    namespace: Option<&str>,
) -> ListProblemsResponse {
    let request = DescribeProblemsRequest { namespace: namespace.unwrap_or_default().to_owned() };
    let responses = others.scan(
        |node| node.up,
        &request,
        |mut node, request| async move { node.describe_problems(request).await },
    );
    let (responses, own, mut merged) =
        tokio::join!(responses, describe(local, request.namespace.clone()), local.scan(missing_devices));
    merged.0.retain(|subject, _| {
        namespace.is_none_or(|it| it == subject.namespace)
            && is_visible(&subject.namespace, &subject.group, caller)
    });
    for problem in responses.answers.into_iter().flat_map(|(_, response)| response.problems).chain(own) {
        if is_visible(&problem.namespace, &problem.group, caller) {
            merged.merge(problem);
        }
    }
    let view = local.cluster.view();
    let voters = local.cluster.status().voters;
    let mut is_voter_down = false;
    for node in view.nodes().iter().filter(|node| !node.up) {
        let tally = merged.of(Subject::new(ProblemKind::NodeDown, "", ""));
        tally.count += 1;
        tally.nodes.add(&node.name, 1);
        is_voter_down |= voters.contains(&node.id);
    }
    let mut problems = merged.largest(PROBLEMS_OF_A_KIND_PER_NODE);
    for problem in &mut problems {
        match problem.kind() {
            ProblemKind::NodeDown if is_voter_down => problem.set_severity(ProblemSeverity::Bad),
            ProblemKind::CallsFailing => problem.detail = why_unreachable(view, problem).to_owned(),
            _ => {}
        }
    }
    let mut problems = incidents::fold(problems);
    let found = problems.len();
    keep_of_each_kind(&mut problems, PROBLEMS_OF_A_KIND, |problem| problem.kind);
    for problem in &mut problems {
        (problem.summary, problem.advice) = problem_texts::describe(problem);
        problem.symptoms.truncate(PROBLEMS_OF_A_KIND);
        for symptom in &mut problem.symptoms {
            (symptom.summary, symptom.advice) = problem_texts::describe(symptom);
        }
    }
    let overloaded = problems.iter_mut().filter(|problem| problem_texts::suggests_overload(problem));
    join_all(
        overloaded.take(OVERLOADED_GROUPS).map(|problem| name_busiest_caller(local, others, caller, problem)),
    )
    .await;
    let omitted = u32::try_from(found - problems.len()).unwrap_or(u32::MAX);
    ListProblemsResponse { problems, omitted, unanswered: responses.unanswered }
}

/// Finds the missing devices. The registry determines them, so other nodes need not report them.
fn missing_devices(local: &LocalDiagnosis) -> Problems {
    let view = local.cluster.view();
    let mut problems = Problems::default();
    view.visit_missing(|device| {
        let end = device.offline_after();
        let lost =
            end.filter(|end| matches!(end.ending.reason, EndReason::NodeLost | EndReason::NodeStopped));
        let is_node_down = lost.and_then(|end| view.node(end.node)).is_some_and(|node| !node.up);
        let cause = if is_node_down { detail::NODE_DOWN } else { "" };
        problems.add_device(ProblemKind::DevicesMissing, &device, cause, "");
    });
    problems
}

/// Returns the registry's explanation for calls that found no device, or an empty string.
fn why_unreachable(view: &RegistryView, problem: &Problem) -> &'static str {
    let Problem { namespace, group, .. } = problem;
    let is_unknown = |named: &NamedCount| {
        view.device(&DeviceKey::new(namespace, &named.name)).is_none_or(|it| !it.profile.belongs_to(group))
    };
    match problem.reason() {
        _ if group.is_empty() => "",
        api::Reason::NoDevice | api::Reason::NotConnected if !view.has_group(namespace, group) => {
            detail::NO_GROUP
        }
        api::Reason::NotConnected
            if !problem.devices.is_empty() && problem.devices.iter().all(is_unknown) =>
        {
            detail::NO_SUCH_DEVICE
        }
        api::Reason::NoDevice
            if view.group_holders(namespace, group, "", &[], &mut Vec::new()) == GroupMatch::NoDevice =>
        {
            detail::ALL_OFFLINE
        }
        _ => "",
    }
}

fn keep_of_each_kind<T>(items: &mut Vec<T>, limit: usize, kind: impl Fn(&T) -> i32) {
    let mut taken: HashMap<i32, usize> = HashMap::new();
    items.retain(|item| *taken.entry(kind(item)).and_modify(|count| *count += 1).or_default() < limit);
}

/// Adds the caller that makes most of a group's calls to the summary. A caller that floods a group
/// may have no failures itself, and may use a different node than its victims.
async fn name_busiest_caller(
    local: &LocalDiagnosis,
    others: &OtherNodes,
    caller: &Identity,
    problem: &mut Problem,
) {
    let query = GetCallStatisticsRequest {
        namespace: problem.namespace.clone(),
        group: problem.group.clone(),
        limit: 2,
        ..GetCallStatisticsRequest::default()
    };
    let Ok(statistics) = statistics::gather(local, others, caller, query).await else { return };
    let [busiest, _other] = &statistics.callers[..] else { return };
    let percent =
        busiest.counts.unwrap_or_default().calls * 100 / statistics.total.unwrap_or_default().calls.max(1);
    if percent > 50 && !busiest.name.is_empty() {
        problem.summary += &format!(" {percent}% of all calls to this group came from {}.", busiest.name);
    }
}

fn is_visible(namespace: &str, group: &str, caller: &Identity) -> bool {
    let group = Some(group).filter(|group| !group.is_empty());
    match namespace {
        "" => caller.may_everywhere(Verb::Read),
        namespace => caller.may(Verb::Read, namespace, group),
    }
}

/// Returns this node's problems in `namespace` (in all if it is empty), and those that belong to no
/// namespace.
pub(in crate::api::grpc) async fn describe(local: &LocalDiagnosis, namespace: String) -> Vec<Problem> {
    let found = local.scan(move |local| {
        let mut problems = Problems::default();
        problems.add_devices(local);
        problems.add_failing_calls(local);
        problems.add_policies(local);
        recent_refusals::visit(PROBLEM_WINDOW, |why, sender, from_devices, count| {
            let subject = Subject::new(ProblemKind::CredentialsRefused, "", "");
            let tally = problems.of(Subject { cause: why.to_owned(), from_devices, ..subject });
            tally.count += count;
            tally.callers.add(sender, count);
        });
        failed_handshakes::visit(|cause, address, count| {
            let tally =
                problems.of(Subject { cause, ..Subject::new(ProblemKind::HandshakesFailing, "", "") });
            tally.count += count;
            tally.callers.add(address, count);
        });
        let node = local.cluster.status().name;
        problems.0.retain(|subject, tally| {
            tally.nodes.add(&node, tally.count);
            namespace.is_empty() || subject.namespace.is_empty() || subject.namespace == namespace
        });
        problems.largest(PROBLEMS_OF_A_KIND_PER_NODE)
    });
    found.await
}

/// Returns whether the failures of `subject` were caused by a rule that has since been deleted.
fn names_deleted_rule(local: &LocalDiagnosis, subject: &Subject) -> bool {
    let has_rule = |group: &str| {
        let policy = local.cluster.view().group_policy(&subject.namespace, group);
        policy.to_api(&subject.namespace, group).rules.iter().any(|rule| rule.name == subject.rule)
    };
    !subject.rule.is_empty() && !has_rule(&subject.group) && !has_rule("")
}

/// The fields that identify a problem. Reports with the same subject are added up.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    /// A [`ProblemKind`]. It is kept as a number, so that kinds of newer nodes are not confused.
    kind: i32,
    namespace: String,
    group: String,
    reason: i32,
    rule: String,
    /// The problem's `detail`, except for a webhook.
    cause: String,
    action: String,
    from_devices: bool,
}

impl Subject {
    fn new(kind: ProblemKind, namespace: &str, group: &str) -> Self {
        Self {
            kind: kind.into(),
            namespace: namespace.to_owned(),
            group: group.to_owned(),
            ..Self::default()
        }
    }
}

/// The extent of a problem.
#[derive(Debug, Default)]
struct Tally {
    count: u64,
    /// The latest error of a webhook.
    error: String,
    devices: Names,
    callers: Names,
    nodes: Names,
}

#[derive(Debug, Default)]
struct Names(BTreeMap<String, u64>);

impl Names {
    fn add(&mut self, name: &str, count: u64) {
        if !name.is_empty() {
            *self.0.entry(name.to_owned()).or_default() += count;
        }
    }

    /// Adds a name that occurs only once. Only the first names are stored, because a whole fleet can be
    /// missing.
    fn add_once(&mut self, name: &str) {
        self.add(name, 1);
        if self.0.len() > 8 * MAX_NAMES {
            let first = std::mem::take(self).top();
            self.merge(&first);
        }
    }

    fn merge(&mut self, names: &[NamedCount]) {
        names.iter().for_each(|named| self.add(&named.name, named.count));
    }

    fn top(self) -> Vec<NamedCount> {
        let mut names: Vec<_> = self.0.into_iter().map(|(name, count)| NamedCount { name, count }).collect();
        names.sort_by_cached_key(|named| (Reverse(named.count), natural_order::key(&named.name)));
        names.truncate(MAX_NAMES);
        names
    }
}

#[derive(Debug, Default)]
struct Problems(BTreeMap<Subject, Tally>);

impl Problems {
    fn of(&mut self, subject: Subject) -> &mut Tally {
        self.0.entry(subject).or_default()
    }

    fn add_devices(&mut self, local: &LocalDiagnosis) {
        let view = local.cluster.view();
        for (device, report) in local.router.unhealthy_devices() {
            let (kind, cause, action) = match (report.state, &report.failing) {
                (SessionState::Ejected, _) if report.is_site_lost => {
                    (ProblemKind::DevicesEjected, detail::SITE_LOST, "")
                }
                (SessionState::Ejected, _) => (ProblemKind::DevicesEjected, detail::HANDLERS_HANG, ""),
                (SessionState::Silent, _) => (ProblemKind::DevicesSilent, "", ""),
                (SessionState::Ready, Some(failing)) => {
                    let cause = match failing.fault {
                        CallFault::Timeout => detail::TIMEOUTS,
                        CallFault::Error => detail::ERRORS,
                    };
                    (ProblemKind::DevicesFailing, cause, failing.action.as_str())
                }
                // An MQTT device that only publishes events needs no subscription.
                (SessionState::Ready | SessionState::Detached | SessionState::Unsubscribed, _) => continue,
            };
            if let Some(device) = view.device(&device) {
                self.add_device(kind, &device, cause, action);
            }
        }
        for device in local.router.contested_devices().iter().filter_map(|device| view.device(device)) {
            self.add_device(ProblemKind::DevicesContested, &device, "", "");
        }
        for (device, reason) in local.router.departed_devices(LOST_DEVICE_WINDOW) {
            let Some(device) = view.device(&device).filter(|device| !device.is_dismissed) else { continue };
            match reason {
                EndReason::CredentialEnded(_) => {
                    self.add_device(ProblemKind::DevicesLockedOut, &device, reason.describe(), "");
                }
                EndReason::TooSlow | EndReason::ProtocolError => {
                    self.add_device(ProblemKind::DevicesLost, &device, reason.describe(), "");
                }
                EndReason::ConnectionLost | EndReason::Silent => {
                    if !device.may_be_offline() && !view.is_missing(&device) {
                        self.add_device(ProblemKind::DevicesLost, &device, "", "");
                    }
                }
                // These departures are deliberate.
                EndReason::Closed
                | EndReason::Forbidden
                | EndReason::Left
                | EndReason::SentAway
                | EndReason::Reconnected
                | EndReason::Superseded
                | EndReason::Operator
                | EndReason::NodeLost
                | EndReason::NodeStopped => {}
            }
        }
    }

    /// Counts `device` in each of its groups.
    fn add_device(&mut self, kind: ProblemKind, device: &DeviceView, cause: &str, action: &str) {
        for group in &device.profile.groups {
            let subject = Subject::new(kind, &device.key.namespace, group);
            let tally = self.of(Subject { cause: cause.to_owned(), action: action.to_owned(), ..subject });
            tally.count += 1;
            tally.devices.add_once(&device.key.device);
        }
    }

    fn add_failing_calls(&mut self, local: &LocalDiagnosis) {
        let history = local.calls.history(PROBLEM_WINDOW);
        let mut calls: HashMap<(&str, &str), u64> = HashMap::new();
        let mut failing = Self::default();
        // Denied calls are reported as refused credentials.
        for (names, counts) in history.tables.iter().flat_map(|table| table.admitted_rows()) {
            *calls.entry((names.namespace, names.group)).or_default() += counts.calls;
            // Callers cancel calls in normal operation.
            let Some((reason, rule)) = names.failure.filter(|(reason, _)| *reason != Reason::Cancelled)
            else {
                continue;
            };
            let subject = Subject::new(ProblemKind::CallsFailing, names.namespace, names.group);
            let tally =
                failing.of(Subject { reason: reason.to_proto().into(), rule: rule.to_owned(), ..subject });
            tally.count += counts.calls;
            tally.devices.add(names.device_id, counts.calls);
            tally.callers.add(&names.caller.label(), counts.calls);
        }
        self.0.extend(failing.0.into_iter().filter(|(subject, tally)| {
            let calls = calls.get(&(&*subject.namespace, &*subject.group)).copied().unwrap_or_default();
            tally.count * 100 >= calls * FAILING_PERCENT && !names_deleted_rule(local, subject)
        }));
    }

    fn add_policies(&mut self, local: &LocalDiagnosis) {
        for (policy, rule) in local.policies.open_breakers() {
            let subject = Subject::new(ProblemKind::BreakerOpen, &policy.namespace, &policy.group);
            self.of(Subject { rule: rule.into(), ..subject }).count = 1;
        }
        for (policy, error) in local.webhooks.all() {
            let tally = self.of(Subject::new(ProblemKind::WebhookFailing, &policy.namespace, &policy.group));
            (tally.count, tally.error) = (1, error);
        }
    }

    fn merge(&mut self, problem: Problem) {
        let (cause, error) = match problem.kind() {
            ProblemKind::WebhookFailing => (String::new(), problem.detail),
            _ => (problem.detail, String::new()),
        };
        let Problem { kind, namespace, group, reason, rule, action, from_devices, .. } = problem;
        let tally = self.of(Subject { kind, namespace, group, reason, rule, cause, action, from_devices });
        tally.count += problem.count;
        tally.error = error;
        tally.devices.merge(&problem.devices);
        tally.callers.merge(&problem.callers);
        tally.nodes.merge(&problem.nodes);
    }

    /// Returns the `limit` largest problems of each kind, ordered by kind.
    fn largest(self, limit: usize) -> Vec<Problem> {
        let mut problems: Vec<_> = self.0.into_iter().collect();
        problems.sort_by_key(|(subject, tally)| (subject.kind, Reverse(tally.count)));
        let problem = |(subject, tally): (Subject, Tally)| Problem {
            kind: subject.kind,
            namespace: subject.namespace,
            group: subject.group,
            reason: subject.reason,
            rule: subject.rule,
            action: subject.action,
            from_devices: subject.from_devices,
            detail: subject.cause + &tally.error,
            count: tally.count,
            devices: tally.devices.top(),
            callers: tally.callers.top(),
            nodes: tally.nodes.top(),
            ..Problem::default()
        };
        keep_of_each_kind(&mut problems, limit, |(subject, _)| subject.kind);
        problems.into_iter().map(problem).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_problems_of_one_kind_do_not_hide_another_kind() {
        let mut problems = Problems::default();
        for count in 1..=100 {
            problems.of(Subject::new(ProblemKind::CallsFailing, "default", &count.to_string())).count = count;
        }
        problems.of(Subject::new(ProblemKind::DevicesLost, "default", "doors")).count = 1;
        let groups: Vec<_> = problems.largest(2).into_iter().map(|problem| problem.group).collect();
        assert_eq!(groups, ["100", "99", "doors"]);
    }
}
