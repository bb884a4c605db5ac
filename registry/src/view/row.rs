//! The device row. It fits in one cache line, including an id of up to 24 bytes.

use std::sync::Arc;

use compact_str::CompactString;

use super::{device_class::DeviceClass, holder::Holder, views::SessionView};
use crate::model::{
    event::SessionRef,
    ids::{AttachNumber, Epoch, Etag, InstanceId, UnixMillis},
    record::RecordOwner,
    session_end::LastEnd,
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
    /// `None` for a device-owned record whose first session has not ended.
    details: Option<Arc<Details>>,
    /// The shared namespace, profile, assignment and holder.
    pub(crate) class: Arc<DeviceClass>,
}

const _: () = assert!(size_of::<Option<Row>>() == 64);

/// The parts of a record that routing does not read.
#[derive(Debug)]
struct Details {
    /// The etag of an administrator-owned record, or the disconnect time of a device-owned one.
    etag_or_away_since: u64,
    last_end: Option<LastEnd>,
}

impl Row {
    /// Creates a row. The assignment in `owner` is not stored here, because it is part of `class`.
    pub(super) fn new(
        device: CompactString,
        (epoch, instance, attach_number): (Epoch, InstanceId, AttachNumber),
        owner: &RecordOwner,
        last_end: Option<LastEnd>,
        class: Arc<DeviceClass>,
    ) -> Self {
        let etag_or_away_since = match owner {
            RecordOwner::Device { away_since } => away_since.0,
            RecordOwner::Administrator { etag, .. } => etag.0,
        };
        let has_details = etag_or_away_since != 0 || last_end.is_some();
        let details = has_details.then(|| Arc::new(Details { etag_or_away_since, last_end }));
        Self { device, epoch, instance, attach_number, details, class }
    }

    fn etag_or_away_since(&self) -> u64 {
        self.details.as_ref().map_or(0, |details| details.etag_or_away_since)
    }

    /// Returns whether the record is administrator-owned.
    pub(crate) fn is_registered(&self) -> bool {
        self.class.assigned.is_some()
    }

    /// Returns the record's owner. The disconnect time is set only once the session has been
    /// closed; use [`Self::unused_since`] to also cover a holder that is down.
    pub(crate) fn owner(&self) -> RecordOwner {
        let value = self.etag_or_away_since();
        match &self.class.assigned {
            None => RecordOwner::Device { away_since: UnixMillis(value) },
            Some(assigned) => {
                RecordOwner::Administrator { etag: Etag(value), assigned: Arc::clone(assigned) }
            }
        }
    }

    /// Returns when the device lost its last valid session, or 0 if the time is unknown. Returns
    /// `None` if it has a valid session.
    ///
    /// The time of an administrator-owned record is that of its [`LastEnd`], so no Raft entry may depend
    /// on it.
    pub(crate) fn away_since(&self) -> Option<UnixMillis> {
        match self.class.holder.as_deref() {
            None if self.is_registered() => Some(
                self.stored_end().filter(|end| end.epoch == self.epoch).map_or(UnixMillis(0), |end| end.at),
            ),
            None => Some(UnixMillis(self.etag_or_away_since())),
            Some(holder) if holder.is_up() => None,
            Some(holder) => Some(holder.ended_at()),
        }
    }

    /// Like [`Self::away_since`], but `None` for an administrator-owned record, which never expires.
    pub(crate) fn unused_since(&self) -> Option<UnixMillis> {
        self.away_since().filter(|_| !self.is_registered())
    }

    /// Returns the most recent end of a session, including one that has ended with its holder.
    pub(crate) fn last_end(&self) -> Option<LastEnd> {
        let Some(holder) = self.class.holder.as_deref().filter(|holder| !holder.is_up()) else {
            return self.stored_end();
        };
        let ending = holder.end_reason().into();
        Some(LastEnd { epoch: self.epoch, node: holder.node, at: holder.ended_at(), ending })
    }

    /// Like [`Self::last_end`], but ignores whether the holder is down.
    pub(crate) fn stored_end(&self) -> Option<LastEnd> {
        self.details.as_ref()?.last_end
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
