//! Checks that a caller may do what it asks of the registry. Each refusal is recorded, and reads
//! the same whether the object that was named exists or not.

use rollcall_registry::{Registrar, Registry, model::ids::DeviceKey};
use rollcall_transport::Peer;
use tonic::{Extensions, Request, Status};

use super::consistency::catch_up;
use crate::{
    access::{
        AccessDenied, Identity, Verb,
        audit::{self, Refused},
    },
    calls::validate,
};

/// The groups that a device is in after a change.
#[derive(Debug, Clone, Copy)]
pub(super) enum Groups<'a> {
    /// The same as before.
    Kept,
    /// These. If there are none, the device chooses its groups itself.
    Assigned(&'a [String]),
}

/// Checks that the caller may do this with a group; an empty group means all groups of the
/// namespace.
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

/// Checks that the caller may change a device: it administers the namespace, or each group that the
/// device is in, will be in, or may be in by a key of its own, which outlives its record.
pub(super) async fn authorize_device<T: Sync>(
    request: &Request<T>,
    cluster: &Registry,
    namespace: &str,
    device_id: &str,
    groups: Groups<'_>,
) -> Result<(), Status> {
    let (who, device) = (Identity::of(request.extensions()), DeviceKey::new(namespace, device_id));
    audit::about(request.extensions(), || format!("device {device}"));
    if who.may(Verb::Administer, &device.namespace, None) {
        return Ok(());
    }
    // The device may have come into the caller's groups just now, or left them.
    catch_up(cluster).await?;
    let view = cluster.view();
    let mine = |group: &str| who.may(Verb::Administer, &device.namespace, Some(group));
    let is_mine = || {
        if view.enrolment(&device).is_some_and(|key| !key.groups.iter().all(|group| mine(group))) {
            return false;
        }
        let known = view.device(&device).map(|known| known.profile);
        // A device without groups may choose any.
        let was_mine = known
            .as_ref()
            .map(|profile| !profile.groups.is_empty() && profile.groups.iter().all(|group| mine(group)));
        match groups {
            Groups::Kept => was_mine == Some(true),
            Groups::Assigned(new) => {
                was_mine != Some(false) && !new.is_empty() && new.iter().all(|group| mine(group))
            }
        }
    };
    if is_mine() {
        return Ok(());
    }
    Err(refuse(request.extensions(), &who, &format!("change the device {device}")))
}

/// Records a refusal.
pub(super) fn refuse(request: &Extensions, who: &Identity, what: &str) -> Status {
    let from = request.get::<Peer>().and_then(|peer| peer.address);
    audit::refused(&Refused { who: &who.name, from, what, why: "not permitted" });
    AccessDenied::NotPermitted.into()
}
