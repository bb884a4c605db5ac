//! Turns the problems that the nodes observe into one entry per incident. Performs no I/O.
//!
//! The problems are visited from the most fundamental kind to the most derived one. Each becomes a
//! symptom of the first incident that explains it, or else starts an incident. A problem names only a
//! few devices and callers, so those of a large problem are matched by group and reason alone.

use std::{cmp::Reverse, iter};

use rollcall_proto::api::{NamedCount, Problem, ProblemKind as Kind, ProblemSeverity, Reason};

use super::problem_texts::detail;

/// Fewer failed calls or refused requests than this are not a problem of their own.
const MIN_FAILURES: u64 = 3;
/// This many failed calls make a problem bad, unless a rule refuses them on purpose.
const BAD_FAILURES: u64 = 100;
/// The number of failed calls that one affected device counts as in the ranking.
const DEVICE_WEIGHT: u64 = 10;

/// Causes precede the kinds that they can explain. The kinds that are not listed come last.
const CAUSES: [Kind; 10] = [
    Kind::NodeDown,
    Kind::DevicesLockedOut,
    Kind::DevicesEjected,
    Kind::DevicesSilent,
    Kind::DevicesContested,
    Kind::DevicesFailing,
    Kind::DevicesLost,
    Kind::DevicesMissing,
    Kind::BreakerOpen,
    Kind::CallsFailing,
];

/// Returns the incidents, ordered by severity and then by impact.
pub(super) fn fold(mut problems: Vec<Problem>) -> Vec<Problem> {
    let depth =
        |problem: &Problem| CAUSES.iter().position(|kind| *kind == problem.kind()).unwrap_or(CAUSES.len());
    problems.sort_by_key(|problem| (depth(problem), Reverse(problem.count)));
    let mut incidents: Vec<Problem> = Vec::new();
    for mut problem in problems {
        problem.set_severity(severity(&problem));
        match incidents.iter_mut().find(|incident| parts(incident).any(|part| explains(part, &problem))) {
            Some(incident) => {
                incident.severity = incident.severity.min(problem.severity);
                incident.symptoms.push(problem);
            }
            None => incidents.push(problem),
        }
    }
    incidents.retain(|incident| match incident.kind() {
        Kind::CallsFailing => failed_calls(incident) >= MIN_FAILURES,
        Kind::CredentialsRefused => incident.from_devices || incident.count >= MIN_FAILURES,
        _ => true,
    });
    incidents.sort_by_cached_key(|incident| (incident.severity, Reverse(impact(incident))));
    incidents
}

fn parts(incident: &Problem) -> impl Iterator<Item = &Problem> {
    iter::once(incident).chain(&incident.symptoms)
}

fn failed_calls(incident: &Problem) -> u64 {
    parts(incident).filter(|part| part.kind() == Kind::CallsFailing).map(|part| part.count).sum()
}

fn impact(incident: &Problem) -> u64 {
    match incident.kind() {
        Kind::NodeDown => u64::MAX,
        kind if is_about_devices(kind) => failed_calls(incident) + DEVICE_WEIGHT * incident.count,
        // Scanners cause any number of these.
        Kind::HandshakesFailing | Kind::CredentialsRefused => incident.count.min(DEVICE_WEIGHT),
        Kind::WebhookFailing => DEVICE_WEIGHT,
        _ => failed_calls(incident),
    }
}

fn severity(problem: &Problem) -> ProblemSeverity {
    let is_bad = match problem.kind() {
        Kind::NodeDown => problem.severity() == ProblemSeverity::Bad,
        Kind::CallsFailing => problem.count >= BAD_FAILURES && problem.rule.is_empty(),
        Kind::DevicesLost | Kind::DevicesContested => false,
        kind => is_about_devices(kind) || kind == Kind::BreakerOpen,
    };
    if is_bad { ProblemSeverity::Bad } else { ProblemSeverity::Warning }
}

fn is_about_devices(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::DevicesLockedOut
            | Kind::DevicesEjected
            | Kind::DevicesSilent
            | Kind::DevicesContested
            | Kind::DevicesFailing
            | Kind::DevicesLost
            | Kind::DevicesMissing
    )
}

fn explains(cause: &Problem, effect: &Problem) -> bool {
    use Reason::{
        Deadline, DeviceBusy, DeviceLost, HolderDraining, HolderFenced, HolderUnreachable, NoLeader,
        QueueFull, StaleRoute,
    };
    let in_namespace = cause.namespace == effect.namespace;
    let in_group = in_namespace && cause.group == effect.group;
    match (cause.kind(), effect.kind()) {
        (Kind::NodeDown, Kind::DevicesMissing) => effect.detail == detail::NODE_DOWN,
        (Kind::NodeDown, Kind::CallsFailing) => {
            matches!(
                effect.reason(),
                HolderUnreachable | HolderFenced | HolderDraining | StaleRoute | DeviceLost | NoLeader
            )
        }
        (Kind::BreakerOpen, Kind::CallsFailing) if effect.rule.is_empty() => {
            in_group && matches!(effect.reason(), Reason::DeviceError | Deadline | DeviceLost)
        }
        (Kind::BreakerOpen, Kind::CallsFailing) => {
            cause.rule == effect.rule && (in_group || (in_namespace && cause.group.is_empty()))
        }
        (Kind::CallsFailing, Kind::CallsFailing) => {
            let is_overload =
                |it: &Problem| it.rule.is_empty() && matches!(it.reason(), DeviceBusy | QueueFull | Deadline);
            in_group && is_overload(cause) && is_overload(effect)
        }
        (Kind::CallsFailing, Kind::CredentialsRefused) => {
            // Call statistics add the address to the name `anyone`.
            let is_caller = |name: &str| {
                cause.callers.iter().any(|it| it.name == name || it.name.split('@').next() == Some(name))
            };
            cause.reason() == Reason::PermissionDenied
                && effect.detail == "not permitted"
                && effect.count <= 2 * cause.count
                && effect.callers.iter().all(|it| is_caller(&it.name))
        }
        (Kind::DevicesLockedOut, Kind::CredentialsRefused) => {
            effect.from_devices && effect.callers.len() as u64 <= cause.count
        }
        (Kind::DevicesEjected, Kind::DevicesEjected) if cause.detail == detail::SITE_LOST => {
            in_namespace && effect.detail == detail::SITE_LOST
        }
        (Kind::DevicesEjected | Kind::DevicesFailing, Kind::BreakerOpen) => in_group,
        (kind, Kind::CallsFailing) => {
            is_about_devices(kind) && in_group && effect.rule.is_empty() && explains_calls(cause, effect)
        }
        // The same devices are reported in each of their groups, and may be both locked out and missing.
        (kind, other) => {
            is_about_devices(kind)
                && is_about_devices(other)
                && in_namespace
                && (count_on_devices_of(cause, effect) == effect.count
                    || (cause.count == effect.count && cause.devices == effect.devices))
        }
    }
}

/// Returns whether the state of `devices` explains failed `calls` to their group.
fn explains_calls(devices: &Problem, calls: &Problem) -> bool {
    // A group call that times out in a queue may be counted without its device.
    let with_device: u64 = calls.devices.iter().map(|device| device.count).sum();
    let is_named = 2 * count_on_devices_of(devices, calls) >= with_device.max(1);
    let is_likely = is_named || calls.devices.is_empty() || (devices.devices.len() as u64) < devices.count;
    match (devices.kind(), calls.reason()) {
        (Kind::DevicesFailing, Reason::DeviceError) => {
            is_named || (is_likely && devices.detail == detail::ERRORS)
        }
        (Kind::DevicesFailing, Reason::Deadline | Reason::DeviceBusy | Reason::QueueFull) => {
            is_likely && devices.detail == detail::TIMEOUTS
        }
        (Kind::DevicesFailing, _) => false,
        (Kind::DevicesEjected, Reason::DeviceEjected) | (_, Reason::SiteLost) => true,
        (Kind::DevicesEjected | Kind::DevicesSilent, Reason::Deadline) => is_likely,
        (_, Reason::Deadline | Reason::DeviceBusy | Reason::QueueFull | Reason::DeviceEjected) => is_named,
        (Kind::DevicesEjected, _) => false,
        (_, Reason::NoDevice) => calls.detail == detail::ALL_OFFLINE,
        (_, Reason::NotConnected | Reason::DeviceLost | Reason::StaleRoute) => {
            is_likely && calls.detail.is_empty()
        }
        _ => false,
    }
}

/// Returns the part of `effect`'s count that falls on the devices that `cause` names.
fn count_on_devices_of(cause: &Problem, effect: &Problem) -> u64 {
    let is_shared = |device: &&NamedCount| cause.devices.iter().any(|it| it.name == device.name);
    effect.devices.iter().filter(is_shared).map(|device| device.count).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `KIND_OR_REASON GROUP COUNT [DEVICE]`.
    fn problem(line: &str) -> Problem {
        let words: Vec<_> = line.split(' ').collect();
        let count = words[2].parse().unwrap();
        Problem {
            kind: Kind::from_str_name(&format!("PROBLEM_KIND_{}", words[0]))
                .unwrap_or(Kind::CallsFailing)
                .into(),
            reason: Reason::from_str_name(&format!("REASON_{}", words[0])).unwrap_or_default().into(),
            group: words[1].into(),
            count,
            devices: words[3..].iter().map(|name| NamedCount { name: (*name).into(), count }).collect(),
            summary: line.into(),
            ..Problem::default()
        }
    }

    /// Checks that the problems of `incidents`, given in reverse, are folded and ranked as written.
    fn check(incidents: &[&str]) {
        let problems = incidents.iter().flat_map(|incident| incident.split(", ")).map(problem);
        let folded = fold(problems.collect::<Vec<_>>().into_iter().rev().collect());
        let line =
            |incident| parts(incident).map(|part| part.summary.as_str()).collect::<Vec<_>>().join(", ");
        assert_eq!(folded.iter().map(line).collect::<Vec<_>>(), incidents);
    }

    #[test]
    fn symptoms_are_folded_and_incidents_ranked_by_impact() {
        check(&[
            "NODE_DOWN - 1, HOLDER_UNREACHABLE doors 100",
            "QUEUE_FULL boards 900, DEADLINE boards 30",
            "DEVICES_MISSING tills 40, NOT_CONNECTED tills 7 till-33",
            "DEVICES_EJECTED printers 1 p, BREAKER_OPEN printers 1, DEVICE_EJECTED printers 50, DEADLINE printers 1 p",
            "DEVICES_LOCKED_OUT gates 1 g, DEVICES_MISSING all 1 g, NOT_CONNECTED all 5 g",
            "ACTION_UNKNOWN doors 99",
        ]);
    }

    #[test]
    fn unrelated_failures_in_the_same_group_stay_separate() {
        check(&[
            "DEVICES_MISSING tills 40",
            "DEADLINE tills 9 t",
            "NO_DEVICE tills 8",
            "DEVICE_ERROR tills 7",
        ]);
        check(&["DEVICES_SILENT tills 1 a", "DEVICES_LOST tills 1 b", "DEADLINE tills 9 c"]);
    }

    #[test]
    fn lost_site_is_one_incident_across_groups() {
        for (cause, incidents) in [(detail::SITE_LOST, 1), (detail::HANDLERS_HANG, 2)] {
            let lines = ["DEVICES_EJECTED tills 1 a", "DEVICES_EJECTED doors 1 b"];
            let problems = lines.map(|line| Problem { detail: cause.into(), ..problem(line) });
            assert_eq!(fold(problems.into()).len(), incidents);
        }
    }

    #[test]
    fn isolated_failures_are_not_a_problem() {
        assert_eq!(
            fold(["DEADLINE a 2", "NOT_CONNECTED a 1", "CREDENTIALS_REFUSED - 2"].map(problem).into()),
            []
        );
    }
}
