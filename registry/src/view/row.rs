//! The device row. It fits in one cache line, including an id of up to 24 bytes.

use std::sync::Arc;

use compact_str::CompactString;

use super::{device_class::DeviceClass, holder::Holder, views::SessionView};
use crate::model::{
    event::SessionRef,
    ids::{AttachNumber, Epoch, Etag, InstanceId, NodeId, UnixMillis},
    record::RecordOwner,
};

/// A device's record and its latest session.
#[derive(Debug, Clone)]
#[repr(align(64))]
pub(crate) struct Row {
    pub(crate) device: CompactString,
    /// The epoch of the latest session, open or closed, or 0 if there has been none.
    pub(crate) epoch: Epoch,
    pub(crate) instance: InstanceId,
    pub(crate) attach_number: AttachNumber,
    /// The etag of an administrator-owned record, or the disconnect time of a device-owned one.
    etag_or_away_since: u64,
    /// The shared namespace, profile, assignment and holder.
    pub(crate) class: Arc<DeviceClass>,
}

const _: () = assert!(size_of::<Option<Row>>() == 64);

impl Row {
    /// Creates a row. The assignment in `owner` is not stored here, because it is part of `class`.
    pub(super) fn new(
        device: CompactString,
        (epoch, instance, attach_number): (Epoch, InstanceId, AttachNumber),
        owner: &RecordOwner,
        class: Arc<DeviceClass>,
    ) -> Self {
        let etag_or_away_since = match owner {
            RecordOwner::Device { away_since } => away_since.0,
            RecordOwner::Administrator { etag, .. } => etag.0,
        };
        Self { device, epoch, instance, attach_number, etag_or_away_since, class }
    }

    /// Returns whether the record is administrator-owned.
    pub(crate) fn is_registered(&self) -> bool {
        self.class.assigned.is_some()
    }

    /// Returns the record's owner. The disconnect time is set only once the session has been
    /// closed; use [`Self::unused_since`] to also cover a holder that is down.
    pub(crate) fn owner(&self) -> RecordOwner {
        let value = self.etag_or_away_since;
        match &self.class.assigned {
            None => RecordOwner::Device { away_since: UnixMillis(value) },
            Some(assigned) => {
                RecordOwner::Administrator { etag: Etag(value), assigned: Arc::clone(assigned) }
            }
        }
    }

    /// Returns when the device lost its last valid session, or 0 if the time is unknown. Returns
    /// `None` if it has a valid session or the record is administrator-owned.
    pub(crate) fn unused_since(&self) -> Option<UnixMillis> {
        match self.class.holder.as_deref() {
            _ if self.is_registered() => None,
            None => Some(UnixMillis(self.etag_or_away_since)),
            Some(holder) if holder.is_up() => None,
            Some(holder) => Some(holder.ended_at()),
        }
    }

    /// Returns the holder's node id if the session ended because that node went down.
    pub(crate) fn lost_with(&self) -> Option<NodeId> {
        self.class.holder.as_deref().filter(|holder| !holder.is_up()).map(|holder| holder.node)
    }

    /// Returns whether this row belongs to the given device.
    pub(crate) fn is_of(&self, namespace: &str, device: &str) -> bool {
        self.device == device && self.class.namespace == namespace
    }

    /// Returns the session if it has not been closed, even if its holder is down.
    pub(crate) fn open_session(&self) -> Option<SessionRef> {
        self.class.holder.as_deref().map(|holder| self.session_of(holder).reference())
    }

    /// Returns the session if it is open and its holder is up.
    pub(crate) fn valid_session(&self) -> Option<SessionView> {
        self.class.valid_holder().map(|holder| self.session_of(holder))
    }

    fn session_of(&self, holder: &Holder) -> SessionView {
        SessionView {
            node: holder.node,
            incarnation: holder.incarnation,
            epoch: self.epoch,
            instance: self.instance,
            attach_number: self.attach_number,
        }
    }
}
