//! Describes a problem in words, and suggests the next step.

use std::{borrow::Cow, collections::BTreeSet};

use rollcall_proto::api::{NamedCount, Problem, ProblemKind, Reason};
use rollcall_registry::model::ids::DEFAULT_NAMESPACE;

use crate::limits::{LOST_DEVICE_WINDOW, PROBLEM_WINDOW};

/// The values of `Problem.detail` on which advice and folding depend.
pub(super) mod detail {
    pub(crate) const HANDLERS_HANG: &str = "handlers hang";
    pub(crate) const SITE_LOST: &str = "the site was lost";
    pub(crate) const TIMEOUTS: &str = "keep timing out";
    pub(crate) const ERRORS: &str = "keep returning errors";
    pub(crate) const NODE_DOWN: &str = "the node went down";
    pub(crate) const NO_GROUP: &str = "the group does not exist";
    pub(crate) const NO_SUCH_DEVICE: &str = "the group has no such device";
    pub(crate) const ALL_OFFLINE: &str = "no device of the group is connected";
}

/// Returns the summary, which includes the symptoms, and the advice for `problem`.
pub(super) fn describe(problem: &Problem) -> (String, String) {
    let (summary, advice) = describe_cause(problem);
    match &effects(problem)[..] {
        [] => (summary, advice),
        effects => (format!("{summary} Effects: {}.", effects.join("; ")), advice),
    }
}

fn effects(problem: &Problem) -> Vec<String> {
    let mut effects = Vec::new();
    let mut groups = BTreeSet::new();
    let mut reasons = BTreeSet::new();
    let mut calls = 0;
    for symptom in &problem.symptoms {
        match symptom.kind() {
            ProblemKind::CallsFailing => {
                calls += symptom.count;
                reasons.insert(reason(symptom));
            }
            ProblemKind::BreakerOpen => {
                effects.push(format!("the circuit breaker `{}` is open", symptom.rule))
            }
            // These are the failed calls themselves.
            ProblemKind::CredentialsRefused if problem.kind() == ProblemKind::CallsFailing => {}
            ProblemKind::CredentialsRefused => {
                let senders = list(&symptom.callers, symptom.count);
                effects.push(format!(
                    "{} ({}), from {senders}",
                    count(symptom.count, "refused request"),
                    symptom.detail
                ));
            }
            _ => groups.extend(Some(symptom.group.as_str()).filter(|group| *group != problem.group)),
        }
    }
    if calls > 0 {
        effects
            .insert(0, format!("{} ({})", count(calls, "failed call"), Vec::from_iter(reasons).join(", ")));
    }
    match Vec::from_iter(groups)[..] {
        [] => {}
        [group] => effects.push(format!("group {group} is affected")),
        ref groups => effects.push(format!("{} further groups are affected", groups.len())),
    }
    effects
}

fn describe_cause(problem: &Problem) -> (String, String) {
    let group = group(problem);
    let devices = || {
        format!("{} of {group} ({})", count(problem.count, "device"), list(&problem.devices, problem.count))
    };
    let [is, has] = if problem.count == 1 { ["is", "has"] } else { ["are", "have"] };
    let device_status = || {
        let device = problem.devices.first().map_or("DEVICE", |device| &device.name);
        command(problem, "devices status", &[device])
    };
    let nodes = list(&problem.nodes, problem.count);
    let lost_minutes = LOST_DEVICE_WINDOW.as_secs() / 60;
    match problem.kind() {
        ProblemKind::NodeDown => (
            format!("{} {is} down: {nodes}.", count(problem.count, "node")),
            "Start the node, or run `rollcall nodes remove` if it is permanently lost.".to_owned(),
        ),
        ProblemKind::DevicesFailing => (
            format!("{} {is} failing: calls to `{}` {}.", devices(), problem.action, problem.detail),
            match problem.detail.as_str() {
                detail::TIMEOUTS => format!(
                    "The handler or its program hangs, or needs more time than callers allow. See {}.",
                    device_status()
                ),
                _ => format!("The handler's messages are in {}.", device_status()),
            },
        ),
        ProblemKind::DevicesMissing => (
            format!("{} {is} missing: expected to be online, but not connected.", devices()),
            format!(
                "See {}. If the absence is intended, run {}.",
                device_status(),
                command(problem, "devices dismiss --missing --group", &[&problem.group])
            ),
        ),
        ProblemKind::DevicesEjected if problem.detail == detail::SITE_LOST => (
            format!("{} {is} ejected because {}.", devices(), problem.detail),
            format!("Check the site's power and network. See {}.", device_status()),
        ),
        ProblemKind::DevicesEjected => (
            format!("{} {is} ejected because {}.", devices(), problem.detail),
            format!("Check the device's handlers, or restart its agent. See {}.", device_status()),
        ),
        ProblemKind::DevicesSilent => (
            format!("{} {is} silent: the connection is open, but nothing arrives.", devices()),
            format!("Check the device's power and network. See {}.", device_status()),
        ),
        ProblemKind::DevicesLockedOut => (
            format!("{} {is} locked out: {}.", devices(), problem.detail),
            format!("Issue new credentials, or correct the access rules. See {}.", device_status()),
        ),
        ProblemKind::DevicesLost if !problem.detail.is_empty() => (
            format!("{} {has} been disconnected: {}.", devices(), problem.detail),
            format!("Check the device's software. See {}.", device_status()),
        ),
        ProblemKind::DevicesLost => (
            format!("{} lost the connection in the last {lost_minutes} minutes and {has} not returned.", devices()),
            format!("Check the device's power and network. See {}.", device_status()),
        ),
        ProblemKind::DevicesContested => (
            format!("{} {is} repeatedly taken over by different agent processes.", devices()),
            format!(
                "Give each device its own ID and key, as after cloning an image, or fix an agent that keeps \
                 crashing. See {}.",
                device_status()
            ),
        ),
        ProblemKind::BreakerOpen => (
            format!("The circuit breaker `{}` of {group} is open on {nodes}.", problem.rule),
            format!("Unless the policy forces it open, it closes when the devices recover. See {}.", top(problem)),
        ),
        ProblemKind::WebhookFailing => (
            format!("The webhook of {group} is failing on {nodes}: {}.", problem.detail),
            "Check the receiving server and the URL in the policy. Events are dropped if retries keep failing."
                .to_owned(),
        ),
        ProblemKind::CallsFailing => (failing_calls(problem), advice_for_calls(problem)),
        ProblemKind::HandshakesFailing => (
            format!(
                "{} failed in the last {} minutes ({}), from {}.",
                count(problem.count, "TLS handshake"),
                PROBLEM_WINDOW.as_secs() / 60,
                problem.detail,
                list(&problem.callers, problem.count),
            ),
            "If these are your clients, check their TLS settings, CA and clock. The node's log has the details."
                .to_owned(),
        ),
        ProblemKind::CredentialsRefused => (
            format!(
                "{} in the last {} minutes failed access control ({}), from {}.",
                count(problem.count, "request"),
                PROBLEM_WINDOW.as_secs() / 60,
                problem.detail,
                list(&problem.callers, problem.count),
            ),
            format!("{} The audit log has the details.", advice_for_refusals(&problem.detail)),
        ),
        // Findings about nodes bring their own texts.
        _ => (format!("A newer node reports a problem with {group}."), "Ask a node of the newest version.".to_owned()),
    }
}

/// Returns whether the problem is a failure that too many calls to one group can cause.
pub(super) fn suggests_overload(problem: &Problem) -> bool {
    use Reason::{Deadline, DeviceBusy, Overloaded, QueueFull, RateLimited};
    let has_full_queues = problem.symptoms.iter().any(|it| matches!(it.reason(), DeviceBusy | QueueFull));
    !problem.group.is_empty()
        && (has_full_queues
            || matches!(problem.reason(), DeviceBusy | QueueFull | Deadline | RateLimited | Overloaded))
}

fn advice_for_refusals(why: &str) -> &'static str {
    match why {
        "not permitted" => {
            "The credentials are valid, but no role allows the request: check the access rules."
        }
        "no such session" => {
            "A device has made a call while it was reconnecting or disabled: it should retry."
        }
        "no credentials" => "Give the sender a token or a certificate.",
        "expired" => "Renew the sender's credentials, or correct its clock.",
        "not valid yet" | "lifetime too long" => "Correct the clock of the token's issuer or of the node.",
        "unknown issuer" | "wrong audience" => {
            "Compare the token's `iss` and `aud` with `issuer` and `audience` in the access rules."
        }
        "issuer unavailable" => {
            "The node cannot fetch the keys of an identity provider: see `rollcall doctor`."
        }
        "revoked" => "Stop the sender, or issue new credentials for it.",
        "no such device key" | "revoked device key" | "bad one-time token" => {
            "Enrol the device with a new token, or stop it."
        }
        "web page" => "A web page of an origin that is not allowed sent these requests.",
        _ => "Check that the sender's credentials are complete and were issued for this cluster.",
    }
}

fn reason(problem: &Problem) -> &'static str {
    problem.reason().as_str_name().trim_start_matches("REASON_")
}

fn failing_calls(problem: &Problem) -> String {
    let reason = reason(problem);
    let (calls, group, minutes) =
        (count(problem.count, "call"), group(problem), PROBLEM_WINDOW.as_secs() / 60);
    let mut text = format!("{calls} to {group} failed with {reason} in the last {minutes} minutes");
    if !problem.rule.is_empty() {
        text += &format!(", because of the rule `{}`", problem.rule);
    } else if !problem.detail.is_empty() {
        text += &format!(", because {}", problem.detail);
    }
    for (relation, names) in [("came from", &problem.callers), ("went to", &problem.devices)] {
        if let Some(first) = names.first().filter(|first| first.count * 2 > problem.count) {
            text += &format!("; {}% {relation} {}", first.count * 100 / problem.count.max(1), first.name);
        }
    }
    text + "."
}

fn advice_for_calls(problem: &Problem) -> String {
    let advice = match problem.reason() {
        _ if !problem.rule.is_empty() => "Change the rule in the group's policy if this is not intended. ",
        Reason::DeviceBusy | Reason::QueueFull => {
            "Add capacity, or restrict the caller with a `limit` rule. "
        }
        _ if problem.detail == detail::ALL_OFFLINE => "Start the group's devices, or check their network. ",
        _ if problem.detail == detail::NO_GROUP => {
            "Correct the caller's group or namespace, or attach a device. "
        }
        _ if problem.detail == detail::NO_SUCH_DEVICE => "Correct the device ID that the caller uses. ",
        Reason::NoDevice => {
            "Devices are connected now: they were offline, or lack the labels that the caller selects. "
        }
        Reason::ActionUnknown => "Correct the action that the caller uses, or add it to the devices. ",
        Reason::NotConnected => "The called devices were offline. ",
        Reason::DeviceDisabled => "Enable the device, or stop calling it. ",
        Reason::DeviceError => "The devices' handlers returned errors. ",
        Reason::PermissionDenied => "Check the caller's access rules. ",
        _ => "",
    };
    format!("{advice}See {}.", top(problem))
}

/// Names the problem's group, and its namespace unless that is the default one.
fn group(problem: &Problem) -> String {
    match (problem.namespace.as_str(), problem.group.as_str()) {
        ("", _) => "unidentified groups".to_owned(),
        (namespace, "") => format!("namespace {namespace}"),
        (DEFAULT_NAMESPACE, group) => format!("group {group}"),
        (namespace, group) => format!("group {group} in namespace {namespace}"),
    }
}

fn count(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Lists `names`, and indicates whether they account for less than `total`.
fn list(names: &[NamedCount], total: u64) -> String {
    let has_others = names.iter().map(|named| named.count).sum::<u64>() < total;
    let names = names.iter().map(|named| named.name.as_str());
    names.chain(has_others.then_some("others")).collect::<Vec<_>>().join(", ")
}

/// Returns the `rollcall top` command that shows the calls of the problem's group.
fn top(problem: &Problem) -> String {
    match (problem.namespace.as_str(), problem.group.as_str()) {
        ("", _) => "`rollcall top --failures --all-namespaces`".to_owned(),
        (_, "") => command(problem, "top --failures", &[]),
        (_, group) if suggests_overload(problem) => command(problem, "top --group", &[group]),
        (_, group) => command(problem, "top --failures --group", &[group]),
    }
}

fn command(problem: &Problem, command: &str, arguments: &[&str]) -> String {
    let mut words = vec![Cow::from("rollcall"), command.into()];
    words.extend(arguments.iter().map(|argument| quote(argument)));
    if problem.namespace != DEFAULT_NAMESPACE {
        words.extend(["--namespace".into(), quote(&problem.namespace)]);
    }
    format!("`{}`", words.join(" "))
}

/// Quotes a name for a shell. Devices and callers choose their names, and operators paste the
/// suggested commands.
fn quote(name: &str) -> Cow<'_, str> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/@".contains(&byte));
    if is_plain { name.into() } else { format!("'{}'", name.replace('\'', r"'\''")).into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str, count: u64) -> Vec<NamedCount> {
        vec![NamedCount { name: name.to_owned(), count }]
    }

    #[test]
    fn suggested_command_quotes_names_and_selects_namespace() {
        let problem = Problem {
            kind: ProblemKind::DevicesSilent.into(),
            namespace: "shop".into(),
            group: "doors".into(),
            count: 2,
            devices: named("it's $(x)", 1),
            ..Problem::default()
        };
        let (summary, advice) = describe(&problem);
        assert!(
            summary.starts_with("2 devices of group doors in namespace shop (it's $(x), others) are"),
            "{summary}"
        );
        assert!(advice.contains(r"`rollcall devices status 'it'\''s $(x)' --namespace shop`"), "{advice}");
    }

    #[test]
    fn only_majority_caller_or_device_is_named() {
        let problem = Problem {
            kind: ProblemKind::CallsFailing.into(),
            namespace: "default".into(),
            group: "doors".into(),
            reason: Reason::QueueFull.into(),
            count: 200,
            callers: named("token:batch", 190),
            devices: named("door-1", 100),
            ..Problem::default()
        };
        let expected = "200 calls to group doors failed with QUEUE_FULL in the last 5 minutes; 95% came from token:batch.";
        assert_eq!(describe(&problem).0, expected);
    }
}
