//! Validates and commits changes to device records and to the registry policy.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use rollcall_proto::{
    api::{
        CreateDeviceRequest, DeleteDeviceRequest, Device, DismissDeviceRequest, RegistrationMode as ApiMode,
        RegistryPolicy, UpdateDeviceRequest,
    },
    duration::from_proto,
};
use rollcall_registry::{
    Registrar, Registry,
    commands::{Command, DeleteDevice, DeviceChange, DismissDevice, Expect, PutDevice, SetPolicy},
    limits::{MAX_RECORD_TTL, MIN_RECORD_TTL},
    model::{
        ids::{DeviceKey, Etag, LogIndex},
        policy::{RegistrationMode, RegistrationPolicy},
        profile::{AGENT_LABEL, Profile, canonical_labels, canonical_names},
    },
};
use rollcall_router::Reason;

use crate::{
    api::{
        error::{Refusal, status::kind},
        grpc::{
            authorization::{Groups, Scope},
            consistency::catch_up,
            convert,
        },
    },
    calls::{InvalidField, validate},
    limits::GROUPS,
};

/// Registers a device.
pub(crate) async fn create(
    cluster: &Registry,
    request: CreateDeviceRequest,
    scope: Scope,
) -> Result<(Device, LogIndex), Refusal> {
    validate::device(&request.namespace, &request.device_id)?;
    validate::plain("namespace", &request.namespace, || false)?;
    validate::plain("device_id", &request.device_id, || false)?;
    validate_assigned(&request.groups, &request.labels, None)?;
    for group in &request.groups {
        validate::literal("groups", group, || cluster.view().has_group(&request.namespace, group))?;
    }
    let put = PutDevice {
        device: DeviceKey::new(&request.namespace, &request.device_id),
        expect: Expect::NoRecord,
        new_etag: new_etag(),
        groups: Some(canonical_names(request.groups)),
        labels: Some(canonical_labels(request.labels)),
        enabled: Some(!request.disabled),
    };
    put_device(cluster, put, scope).await
}

/// Updates the fields of a device's record that the request's mask selects.
pub(crate) async fn update(
    cluster: &Registry,
    request: UpdateDeviceRequest,
    scope: Scope,
) -> Result<(Device, LogIndex), Refusal> {
    validate::device(&request.namespace, &request.device_id)?;
    let device = DeviceKey::new(&request.namespace, &request.device_id);
    let known = cluster.view().device(&device).map(|known| known.profile);
    validate_assigned(&request.groups, &request.labels, known.as_deref())?;
    for group in &request.groups {
        validate::literal("groups", group, || cluster.view().has_group(&request.namespace, group))?;
    }
    let mask = Mask::read(request.update_mask.unwrap_or_default().paths)?;
    let put = PutDevice {
        device,
        expect: read_etag(&request.etag)?.map_or(Expect::AnyRecord, Expect::Etag),
        new_etag: new_etag(),
        groups: mask.groups.then(|| canonical_names(request.groups)),
        labels: mask.labels.then(|| canonical_labels(request.labels)),
        enabled: mask.enabled.then_some(request.enabled),
    };
    put_device(cluster, put, scope).await
}

/// Returns the groups that the device will belong to after the update.
pub(crate) fn groups_after(request: &UpdateDeviceRequest) -> Groups<'_> {
    if updates(request, "groups") { Groups::Assigned(&request.groups) } else { Groups::Kept }
}

pub(crate) fn disables(request: &UpdateDeviceRequest) -> bool {
    !request.enabled && updates(request, "enabled")
}

fn updates(request: &UpdateDeviceRequest, field: &str) -> bool {
    request.update_mask.iter().flat_map(|mask| &mask.paths).any(|path| path == field || path == "*")
}

/// Deletes a device's record. Returns the log index, and whether the device still has a key.
///
/// The key is kept until it is revoked explicitly. If it were deleted too, any caller whose role
/// permits every device could impersonate this device, and the device would need a new enrolment
/// token.
///
/// A disabled device is refused, because only its record keeps it out. The deletion is conditional on
/// the etag that was checked, so it cannot undo a concurrent `disable` either.
pub(crate) async fn delete(
    cluster: &Registry,
    request: DeleteDeviceRequest,
    scope: Scope,
) -> Result<(LogIndex, bool), Refusal> {
    validate::device(&request.namespace, &request.device_id)?;
    let DeleteDeviceRequest { namespace, device_id, etag } = &request;
    let (device, expected) = (DeviceKey::new(namespace, device_id), read_etag(etag)?);
    catch_up(cluster).await?;
    let known = cluster.view().device(&device).ok_or_else(|| Refusal::unknown_device(device_id))?;
    if !known.enabled {
        let message = format!(
            "device {device_id} is disabled, and deleting its record would let it attach again: keep the \
             record, or enable the device first"
        );
        return Err(Refusal::not_executed(Reason::DeviceDisabled, message).with("device_id", device_id));
    }
    let delete = DeleteDevice { device: device.clone(), etag: expected.or(Some(known.owner.etag())) };
    let deleted = scope.commit(cluster, DeviceChange::Delete(delete)).await;
    let index = deleted.map_err(|error| Refusal::of_administration(device_id, &error))?;
    Ok((index, cluster.view().enrolment(&device).is_some()))
}

/// Acknowledges that a device is offline.
pub(crate) async fn dismiss(
    cluster: &Registry,
    request: DismissDeviceRequest,
    scope: Scope,
) -> Result<LogIndex, Refusal> {
    let DismissDeviceRequest { namespace, device_id } = &request;
    validate::device(namespace, device_id)?;
    catch_up(cluster).await?;
    let device = DeviceKey::new(namespace, device_id);
    let known = cluster.view().device(&device).ok_or_else(|| Refusal::unknown_device(device_id))?;
    if known.session.is_some() {
        let message =
            format!("device {device_id} still has a session: only an offline device can be dismissed");
        return Err(Refusal::new(kind::DEVICE_CONNECTED, message).with("device_id", device_id));
    }
    let change = DeviceChange::Dismiss(DismissDevice { device, epoch: known.last_epoch });
    scope.commit(cluster, change).await.map_err(|error| Refusal::of_administration(device_id, &error))
}

/// Updates the fields of the registry policy that `policy` sets.
pub(crate) async fn set_policy(cluster: &Registry, policy: RegistryPolicy) -> Result<LogIndex, Refusal> {
    let registration = match ApiMode::try_from(policy.registration) {
        Ok(ApiMode::Unspecified) => None,
        Ok(ApiMode::Open) => Some(RegistrationMode::Open),
        Ok(ApiMode::Known) => Some(RegistrationMode::Known),
        Err(_) => {
            return Err(InvalidField::new("policy.registration", "is not a known registration mode").into());
        }
    };
    let record_ttl = policy.record_ttl.map(record_ttl).transpose()?;
    let set = SetPolicy { registration, record_ttl };
    let done = Box::pin(cluster.administer(Command::SetPolicy(set))).await;
    done.map_err(|error| Refusal::of_administration("", &error))
}

/// Converts the registry policy to its API message.
pub(crate) fn show_policy(policy: RegistrationPolicy) -> RegistryPolicy {
    let registration = match policy.registration {
        RegistrationMode::Open => ApiMode::Open,
        RegistrationMode::Known => ApiMode::Known,
    };
    RegistryPolicy { registration: registration as i32, record_ttl: policy.record_ttl.try_into().ok() }
}

async fn put_device(cluster: &Registry, put: PutDevice, scope: Scope) -> Result<(Device, LogIndex), Refusal> {
    let key = put.device.clone();
    let done = scope.commit(cluster, DeviceChange::Put(put)).await;
    let index = done.map_err(|error| Refusal::of_administration(&key.device, &error))?;
    let view = cluster.view();
    // The device may have been deleted since the commit.
    let device = view.device(&key).ok_or_else(|| Refusal::unknown_device(&key.device))?;
    Ok((convert::device(&device, view), index))
}

/// The fields that an update changes.
#[derive(Debug, Default, PartialEq, Eq)]
struct Mask {
    groups: bool,
    labels: bool,
    enabled: bool,
}

impl Mask {
    /// Parses an update mask. The mask is required, because `enabled: false` is indistinguishable
    /// from an omitted field.
    fn read(paths: Vec<String>) -> Result<Self, InvalidField> {
        let mut mask = Self::default();
        for path in &paths {
            match path.as_str() {
                "groups" => mask.groups = true,
                "labels" => mask.labels = true,
                "enabled" => mask.enabled = true,
                "*" => mask = Self { groups: true, labels: true, enabled: true },
                other => {
                    return Err(InvalidField::new(
                        "update_mask",
                        format!("`{other}` cannot be changed: use `groups`, `labels`, `enabled` or `*`"),
                    ));
                }
            }
        }
        if paths.is_empty() {
            return Err(InvalidField::new(
                "update_mask",
                "is required: `groups`, `labels`, `enabled`, or `*`",
            ));
        }
        Ok(mask)
    }
}

/// Describes an update for the audit log.
pub(super) fn describe(request: &UpdateDeviceRequest) -> String {
    let mask = Mask::read(request.update_mask.clone().unwrap_or_default().paths).unwrap_or_default();
    let mut text = format!("device {}", DeviceKey::new(&request.namespace, &request.device_id));
    text.extend(mask.enabled.then(|| format!(", enabled={}", request.enabled)));
    text.extend(mask.groups.then(|| format!(", groups {:?}", request.groups)));
    text.extend(mask.labels.then(|| format!(", labels {:?}", BTreeMap::from_iter(&request.labels))));
    text
}

/// Validates the groups and labels assigned to a device. `known` is the device's current profile,
/// if it has one.
fn validate_assigned(
    groups: &[String],
    labels: &HashMap<String, String>,
    known: Option<&Profile>,
) -> Result<(), InvalidField> {
    if groups.len() > GROUPS {
        let problem = format!("has {} entries, at most {GROUPS} are allowed", groups.len());
        return Err(InvalidField::new("groups", problem));
    }
    for group in groups {
        validate::required("groups", group)?;
        validate::plain("groups", group, || known.is_some_and(|known| known.belongs_to(group)))?;
    }
    validate::labels(labels)?;
    for (key, value) in labels {
        validate::required("labels", key)?;
        if key == AGENT_LABEL {
            return Err(InvalidField::new("labels", format!("`{key}` is reserved for the agent's version")));
        }
        let is_old = || known.is_some_and(|known| known.carries([(key.as_str(), value.as_str())]));
        validate::plain("labels", &format!("{key}={value}"), is_old)?;
    }
    Ok(())
}

/// Parses an etag. An empty string matches any version of the record and yields `None`.
pub(crate) fn read_etag(text: &str) -> Result<Option<Etag>, InvalidField> {
    if text.is_empty() {
        return Ok(None);
    }
    let digits = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let etag = u64::from_str_radix(text, 16).ok().filter(|_| digits);
    etag.map(|etag| Some(Etag(etag)))
        .ok_or_else(|| InvalidField::new("etag", "is not a valid etag: expected 16 hexadecimal digits"))
}

/// Generates an etag. It is random, so that a retried change can be recognised and no two changes
/// share an etag.
pub(crate) fn new_etag() -> Etag {
    Etag(rand::random_range(1..=u64::MAX))
}

fn record_ttl(given: prost_types::Duration) -> Result<Duration, InvalidField> {
    let ttl = from_proto(given).filter(|ttl| (MIN_RECORD_TTL..=MAX_RECORD_TTL).contains(ttl));
    // Truncate to whole milliseconds, the precision in storage.
    let millis = ttl.and_then(|ttl| u64::try_from(ttl.as_millis()).ok());
    millis
        .map(Duration::from_millis)
        .ok_or_else(|| InvalidField::new("policy.record_ttl", "must be between 1 s and 365 days"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mask(paths: &[&str]) -> Result<Mask, InvalidField> {
        Mask::read(paths.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn update_mask_must_name_updatable_fields() {
        assert_eq!(mask(&["labels"]), Ok(Mask { labels: true, ..Mask::default() }));
        assert_eq!(mask(&["*"]), Ok(Mask { groups: true, labels: true, enabled: true }));
        assert_eq!(mask(&[]).map_err(|invalid| invalid.field), Err("update_mask".into()));
        assert_eq!(mask(&["enabled", "session"]).map_err(|invalid| invalid.field), Err("update_mask".into()));
    }

    #[test]
    fn etag_round_trips() {
        for etag in [Etag(0), Etag(7), new_etag()] {
            assert_eq!(read_etag(&convert::etag(etag)), Ok(Some(etag)));
        }
        assert_eq!(read_etag(""), Ok(None));
        for odd in ["7", "000000000000000g", "00000000000000007", "+000000000000007"] {
            assert!(read_etag(odd).is_err(), "{odd}");
        }
    }
}
