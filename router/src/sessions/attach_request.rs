//! Validates `Attach` frames and device profiles.

use std::sync::Arc;

use bytes::Bytes;
use rollcall_proto::device;
use rollcall_registry::model::{
    ids::{AttachNumber, DeviceKey, Epoch, InstanceId},
    profile::Profile,
};
use rollcall_session::check_descriptions;

use super::resume_report::{ReportedState, ResumeReport};
use crate::{limits, load::pressure::Work, model::call_token::CallToken};

/// A validated `Attach` frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AttachRequest {
    pub(crate) key: DeviceKey,
    /// Identifies the agent process.
    pub(crate) instance: InstanceId,
    /// The agent's sequence number for this attach.
    pub(crate) attach_number: AttachNumber,
    /// The profile as reported by the device.
    pub(crate) profile: Arc<Profile>,
    /// The device's previous session, if it claims one.
    pub(crate) previous: Option<Box<PreviousSession>>,
    /// The attach's priority for admission control.
    pub(crate) work: Work,
    /// Whether the agent is stopping, and must not displace another process.
    pub(crate) is_stopping: bool,
}

/// The previous session claimed by an attach. Untrusted until the resume token has been verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PreviousSession {
    /// ID of the cluster that issued `epoch`.
    pub(crate) cluster_id: String,
    /// Epoch of the agent's latest session.
    pub(crate) epoch: Epoch,
    /// The token from the latest `Attached` frame.
    pub(crate) resume_token: Bytes,
    /// The state of the calls from previous sessions.
    pub(crate) resume_report: Arc<ResumeReport>,
}

fn previous(attach: &device::Attach) -> Option<Box<PreviousSession>> {
    if attach.newest_epoch == 0 || attach.resume_token.is_empty() {
        return None;
    }
    let lists = [
        (&attach.running, ReportedState::Running),
        (&attach.finished, ReportedState::Finished),
        (&attach.gone, ReportedState::Gone),
    ];
    let reported = lists.into_iter().flat_map(|(tokens, reported)| {
        tokens.iter().filter_map(move |token| Some((CallToken::from_bytes(token)?, reported)))
    });
    Some(Box::new(PreviousSession {
        cluster_id: attach.cluster_id.clone(),
        epoch: Epoch(attach.newest_epoch),
        resume_token: attach.resume_token.clone(),
        resume_report: Arc::new(ResumeReport::new(reported, attach.lists_all)),
    }))
}

/// Validates an `Attach` frame.
///
/// # Errors
/// Returns a message that names the invalid field.
pub(crate) fn check_attach(attach: device::Attach, agent: &str) -> Result<AttachRequest, String> {
    if attach.namespace.len() > limits::NAME_BYTES {
        return Err(format!("namespace: must not be longer than {} bytes", limits::NAME_BYTES));
    }
    check_name("device_id", &attach.device_id)?;
    if attach.instance == 0 {
        return Err("instance: must not be 0".to_owned());
    }
    let previous = previous(&attach);
    let work = match &attach {
        attach if !attach.running.is_empty() || !attach.finished.is_empty() => Work::Unfinished,
        attach if attach.newest_epoch > 0 => Work::Returning,
        _ => Work::NewDevice,
    };
    Ok(AttachRequest {
        previous,
        work,
        is_stopping: attach.stopping,
        key: DeviceKey::new(&attach.namespace, &attach.device_id),
        instance: InstanceId(attach.instance),
        attach_number: AttachNumber(attach.attach_number),
        profile: Arc::new(check_profile(attach.profile.unwrap_or_default(), agent)?),
    })
}

/// Checks a profile against the limits on lengths and counts.
///
/// # Errors
/// Returns a message that names the invalid field.
pub(crate) fn check_profile(profile: device::Profile, agent: &str) -> Result<Profile, String> {
    if profile.groups.is_empty() {
        return Err("profile.groups: at least one group is required".to_owned());
    }
    check_count("profile.groups", profile.groups.len(), limits::GROUPS)?;
    check_count("profile.labels", profile.labels.len(), limits::LABELS)?;
    check_count("profile.actions", profile.actions.len(), limits::ACTIONS)?;
    profile.groups.iter().try_for_each(|group| check_name("profile.groups", group))?;
    profile.actions.iter().try_for_each(|action| check_name("profile.actions", action))?;
    for (key, value) in &profile.labels {
        check_name("profile.labels", key)?;
        if value.len() > limits::NAME_BYTES {
            return Err(format!(
                "profile.labels: the value of {key:?} is longer than {} bytes",
                limits::NAME_BYTES
            ));
        }
    }
    if profile.capacity > limits::CAPACITY {
        return Err(format!("profile.capacity: must not be more than {}", limits::CAPACITY));
    }
    check_descriptions(&profile).map_err(|problem| format!("profile.descriptions: {problem}"))?;
    let plain = Profile::new(profile.groups, profile.labels, profile.actions, profile.capacity);
    Ok(Profile { agent: agent.into(), ..plain.described(profile.descriptions) })
}

fn check_name(field: &str, name: &str) -> Result<(), String> {
    match name.len() {
        0 => Err(format!("{field}: must not be empty")),
        1..=limits::NAME_BYTES => Ok(()),
        _ => Err(format!("{field}: must not be longer than {} bytes", limits::NAME_BYTES)),
    }
}

fn check_count(field: &str, count: usize, limit: usize) -> Result<(), String> {
    if count > limit { Err(format!("{field}: {count} entries, at most {limit} are allowed")) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attach() -> device::Attach {
        let profile = device::Profile { groups: vec!["sign".into()], capacity: 0, ..Default::default() };
        device::Attach {
            device_id: "phone-1".into(),
            instance: 7,
            profile: Some(profile),
            ..Default::default()
        }
    }

    #[test]
    fn minimal_attach_gets_defaults() {
        let checked = check_attach(attach(), "").expect("attach should be valid");
        assert_eq!(checked.key, DeviceKey::new("default", "phone-1"));
        assert_eq!(checked.profile.capacity, 1);
    }

    #[test]
    fn validation_error_names_invalid_field() {
        let broken = |change: fn(&mut device::Attach)| {
            let mut attach = attach();
            change(&mut attach);
            check_attach(attach, "").expect_err("malformed attach should be rejected")
        };
        assert!(broken(|attach| attach.device_id.clear()).starts_with("device_id:"));
        assert!(broken(|attach| attach.instance = 0).starts_with("instance:"));
        assert!(broken(|attach| attach.namespace = "n".repeat(129)).starts_with("namespace:"));
        assert!(broken(|attach| attach.profile = None).starts_with("profile.groups:"));
        let profile = |change: fn(&mut device::Profile)| {
            let mut profile = attach().profile.expect("attach should have a profile");
            change(&mut profile);
            check_profile(profile, "").expect_err("malformed profile should be rejected")
        };
        assert!(profile(|profile| profile.groups = vec!["g".into(); 17]).starts_with("profile.groups:"));
        assert!(profile(|profile| profile.actions = vec![String::new()]).starts_with("profile.actions:"));
        assert!(profile(|profile| profile.capacity = 65_537).starts_with("profile.capacity:"));
        assert!(
            profile(|profile| drop(profile.labels.insert("k".into(), "v".repeat(129))))
                .starts_with("profile.labels:")
        );
    }
}
