//! Authorization of registry requests.
//!
//! Every denial is written to the audit log. The error is identical whether or not the named object
//! exists, so that it reveals nothing about the registry.

use compact_str::CompactString;
use rollcall_registry::{
    AdminError, Registrar, Registry, RegistryView,
    commands::{ChangeDeviceInGroups, Command, DeviceChange},
    model::ids::{DeviceKey, LogIndex},
};
use rollcall_transport::Peer;
use tonic::{Extensions, Request, Status};

use super::consistency::catch_up;
use crate::{
    access::{AccessDenied, Identity, SessionCredential, Verb, audit},
    calls::validate,
};

/// The groups that a device belongs to after a change.
#[derive(Debug, Clone, Copy)]
pub(super) enum Groups<'a> {
    /// The groups are unchanged.
    Kept,
    /// The device is assigned these groups. If the list is empty, the device chooses its own.
    Assigned(&'a [String]),
}

/// The condition under which a change of a device is authorized.
#[derive(Debug)]
#[must_use = "a change is authorized only within its scope"]
pub(super) enum Scope {
    /// No condition: the caller administers the whole namespace.
    Namespace,
    /// When the change is applied, the device must not belong to any group outside this list.
    Groups(DeviceKey, Vec<CompactString>),
}

impl Scope {
    /// Commits `change`. The registry rejects it if the device has left this scope in the meantime.
    pub(super) async fn commit(
        self,
        cluster: &Registry,
        change: DeviceChange,
    ) -> Result<LogIndex, AdminError> {
        let command = match (self, change) {
            (Self::Groups(device, groups), change) => {
                Command::from(ChangeDeviceInGroups { device, groups, change })
            }
            (Self::Namespace, DeviceChange::Put(put)) => put.into(),
            (Self::Namespace, DeviceChange::Delete(delete)) => delete.into(),
            (Self::Namespace, DeviceChange::Invite(invite)) => invite.into(),
            (Self::Namespace, DeviceChange::Revoke(revoke)) => revoke.into(),
            (Self::Namespace, DeviceChange::Dismiss(dismiss)) => dismiss.into(),
            (Self::Namespace, DeviceChange::Disconnect { .. }) => {
                return Err(AdminError::Refused(
                    "an unconditional disconnect must be submitted through the batcher".to_owned(),
                ));
            }
        };
        Box::pin(cluster.administer(command)).await
    }
}

/// Checks that the caller has the permission `verb` on `group`. An empty `group` stands for all
/// groups of the namespace.
#[allow(clippy::result_large_err)]
pub(super) fn permit<T>(
    request: &Request<T>,
    verb: Verb,
    namespace: &str,
    group: &str,
) -> Result<(), Status> {
    let group = Some(group).filter(|group| !group.is_empty());
    let (who, namespace) = (Identity::of(request.extensions()), validate::namespace(namespace));
    if verb == Verb::Administer {
        audit::about(request.extensions(), || format!("{namespace}/{}", group.unwrap_or("*")));
    }
    if who.may(verb, namespace, group) {
        return Ok(());
    }
    Err(refuse(request.extensions(), &who, &format!("{verb:?} {namespace}/{}", group.unwrap_or("*"))))
}

/// Like [`permit`] for `watch`. The response then ends only if the caller loses this permission.
#[allow(clippy::result_large_err)]
pub(super) fn permit_watch<T>(request: &Request<T>, namespace: &str, group: &str) -> Result<(), Status> {
    permit(request, Verb::Watch, namespace, group)?;
    if let Some(credential) = request.extensions().get::<SessionCredential>() {
        let namespace = validate::namespace(namespace).to_owned();
        let group = (!group.is_empty()).then(|| group.to_owned());
        credential.needs(move |now| now.may(Verb::Watch, &namespace, group.as_deref()));
    }
    Ok(())
}

/// Checks that the caller may change a device.
///
/// The caller must administer either the whole namespace or every affected group. The affected
/// groups are the device's current groups, its new groups, and the groups that its device key
/// allows. The key's groups are included because the key outlives the device's record.
pub(super) async fn authorize_device<T: Sync>(
    request: &Request<T>,
    cluster: &Registry,
    namespace: &str,
    device_id: &str,
    groups: Groups<'_>,
) -> Result<Scope, Status> {
    let (who, device) = (Identity::of(request.extensions()), DeviceKey::new(namespace, device_id));
    audit::about(request.extensions(), || format!("device {device}"));
    if who.may(Verb::Administer, &device.namespace, None) {
        return Ok(Scope::Namespace);
    }
    // Catch up with the leader first, because the device may have just joined or left the caller's
    // groups through another node.
    catch_up(cluster).await?;
    let view = cluster.view();
    let may_administer = |group: &CompactString| who.may(Verb::Administer, &device.namespace, Some(group));
    let affected = affected_groups(view, &device, groups).filter(|groups| groups.iter().all(may_administer));
    let Some(affected) = affected else {
        return Err(refuse(request.extensions(), &who, &format!("change the device {device}")));
    };
    Ok(Scope::Groups(device, affected))
}

/// Checks that the caller may revoke an enrolment token, which requires `administer` for all its groups.
pub(super) async fn authorize_token<T: Sync>(
    request: &Request<T>,
    cluster: &Registry,
    namespace: &str,
    token_id: &str,
) -> Result<Scope, Status> {
    let (who, namespace) = (Identity::of(request.extensions()), validate::namespace(namespace));
    if !who.may(Verb::Administer, namespace, None) {
        catch_up(cluster).await?;
        let token = cluster.view().token_named(namespace, token_id);
        if !token.is_some_and(|(_, token)| may_in_all(&who, Verb::Administer, namespace, &token.groups)) {
            return Err(refuse(request.extensions(), &who, "revoke an enrolment token"));
        }
    }
    // A token's groups never change.
    Ok(Scope::Namespace)
}

/// Returns whether `who` has the permission `verb` for all `groups` of an enrolment.
pub(super) fn may_in_all(who: &Identity, verb: Verb, namespace: &str, groups: &[CompactString]) -> bool {
    who.may(verb, namespace, None)
        || (!groups.is_empty() && groups.iter().all(|group| who.may(verb, namespace, Some(group))))
}

/// Returns the groups that a change of `device` affects, or `None` if it can affect any group.
pub(super) fn affected_groups(
    view: &RegistryView,
    device: &DeviceKey,
    after: Groups<'_>,
) -> Option<Vec<CompactString>> {
    let before = view.device(device).map(|known| known.profile.groups.to_vec());
    // A device without groups can join any group.
    let mut affected = match (before, after) {
        (Some(before), _) if before.is_empty() => return None,
        (None, Groups::Kept) | (_, Groups::Assigned([])) => return None,
        (before, _) => before.unwrap_or_default(),
    };
    if let Groups::Assigned(assigned) = after {
        affected.extend(assigned.iter().map(CompactString::from));
    }
    if let Some(key) = view.enrolment(device) {
        affected.extend(key.groups.iter().cloned());
    }
    Some(affected)
}

/// Writes a denial to the audit log and returns the status for it.
pub(super) fn refuse(request: &Extensions, who: &Identity, what: &str) -> Status {
    let from = request.get::<Peer>().and_then(|peer| peer.address);
    audit::refused_to(who, from, what, "not permitted");
    AccessDenied::NotPermitted.into()
}
