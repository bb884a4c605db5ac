//! The shared description of a local session.

use std::sync::Arc;

use compact_str::CompactString;
use rollcall_registry::model::{
    ids::{AttachNumber, DeviceKey, Epoch, Incarnation, InstanceId},
    profile::Profile,
};
use tokio::time::Instant;

use super::{connection::Connection, resume_report::ResumeReport, status::SessionStatus};
use crate::{
    limits::FAILING_LOAD,
    placement::{devices::Load, group_load::GroupCount},
};

/// A session on this node.
///
/// The value is immutable. When the session's epoch, connection or profile changes, a new *version*
/// replaces it in the table, and all versions share one `status`.
#[derive(Clone)]
pub(crate) struct LiveSession {
    pub(crate) key: DeviceKey,
    pub(crate) epoch: Epoch,
    /// The epoch at the time of the device's last attach. It is lower than `epoch` if the session
    /// has been re-announced since.
    pub(crate) attached_as: Epoch,
    /// Identifies the agent process.
    pub(crate) instance: InstanceId,
    /// This node's incarnation when the session was opened.
    pub(crate) incarnation: Incarnation,
    /// Sequence number of the attach that opened or last resumed the session.
    pub(crate) attach_number: AttachNumber,
    /// The profile as reported by the device.
    pub(crate) own: Arc<Profile>,
    /// The device's report on earlier calls, if it attached with a valid resume token.
    pub(crate) resume_report: Option<Arc<ResumeReport>>,
    /// The effective profile: `own`, combined with anything assigned by an administrator.
    pub(crate) profile: Arc<Profile>,
    pub(crate) connection: Arc<Connection>,
    /// When the session was attached to `connection`.
    pub(crate) since: Instant,
    /// The value of the device's `site` label when it attached.
    pub(crate) site: Option<CompactString>,
    /// Whether the device is returning after a previous session, in which case it gets a slow
    /// start.
    pub(crate) is_returning: bool,
    /// The session's slot on `connection`.
    pub(crate) slot: u32,
    pub(crate) status: Arc<SessionStatus>,
    pub(crate) counted: GroupCount,
}

impl LiveSession {
    /// Returns `true` if `self` and `other` are versions of the same session.
    pub(crate) fn is_version_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.status, &other.status)
    }

    /// Sets the number of calls that this version contributes to the loads of its groups.
    pub(crate) fn count(&self, calls: u32) {
        self.counted.set(calls);
    }

    /// Returns the last published load, without taking the connection's lock.
    pub(crate) fn load(&self) -> Load {
        self.status.load(self.profile.capacity)
    }

    /// Like [`Self::load`], but a device that seems to be asleep, or on which `action` keeps timing out,
    /// counts as fuller than one that is at capacity.
    pub(crate) fn load_for(&self, action: &str) -> Load {
        let load = self.load();
        let penalty = if self.status.is_asleep() || self.status.is_avoided(action) {
            load.capacity.saturating_mul(FAILING_LOAD)
        } else {
            0
        };
        Load { calls: load.calls.saturating_add(penalty), ..load }
    }
}
