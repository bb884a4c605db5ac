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
    /// The attach number, combined with a disconnect time if [`DeviceClass::has_packed_time`] is set.
    attach: u64,
    /// The etag of an administrator-owned record, or the disconnect time of a device-owned one.
    etag_or_away_since: u64,
    /// The shared namespace, profile, assignment and holder.
    pub(crate) class: Arc<DeviceClass>,
}

const _: () = assert!(size_of::<Option<Row>>() == 64);

/// The bits that an attach number keeps beside a disconnect time. The others last until the year 2527.
const ATTACH_BITS: u32 = 20;

/// Combines the attach number and the disconnect time of an administrator-owned record, whose etag
/// leaves no other room for that time. Returns `None` if the time is unknown or a value does not fit.
pub(super) fn pack(number: AttachNumber, closed_at: UnixMillis) -> Option<u64> {
    let time = closed_at.0.checked_mul(1 << ATTACH_BITS)?;
    (time != 0 && number.0 >> ATTACH_BITS == 0).then_some(time | number.0)
}

impl Row {
    /// Creates a row. The assignment in `owner` is not stored here, because it is part of `class`.
    pub(super) fn new(
        device: CompactString,
        (epoch, instance, attach): (Epoch, InstanceId, u64),
        owner: &RecordOwner,
        class: Arc<DeviceClass>,
    ) -> Self {
        let etag_or_away_since = match owner {
            RecordOwner::Device { away_since } => away_since.0,
            RecordOwner::Administrator { etag, .. } => etag.0,
        };
        Self { device, epoch, instance, attach, etag_or_away_since, class }
    }

    pub(crate) fn attach_number(&self) -> AttachNumber {
        AttachNumber(if self.class.has_packed_time { self.attach % (1 << ATTACH_BITS) } else { self.attach })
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
    /// `None` if it has a valid session.
    ///
    /// Version 0.2.0 records no time for an administrator-owned record. Replicas can therefore differ in
    /// it, and no Raft entry may depend on it.
    pub(crate) fn away_since(&self) -> Option<UnixMillis> {
        match self.class.holder.as_deref() {
            None if self.class.has_packed_time => Some(UnixMillis(self.attach >> ATTACH_BITS)),
            None if self.is_registered() => Some(UnixMillis(0)),
            None => Some(UnixMillis(self.etag_or_away_since)),
            Some(holder) if holder.is_up() => None,
            Some(holder) => Some(holder.ended_at()),
        }
    }

    /// Like [`Self::away_since`], but `None` for an administrator-owned record, which never expires.
    pub(crate) fn unused_since(&self) -> Option<UnixMillis> {
        self.away_since().filter(|_| !self.is_registered())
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
            attach_number: self.attach_number(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::ids::DeviceKey,
        view::writer::{RowContent, Writer},
    };

    #[test]
    fn disconnect_time_never_alters_the_attach_number() {
        const NOW: u64 = 1_800_000_000_123;
        let key = DeviceKey::new("", "kiosk");
        let mut writer = Writer::new();
        for (number, at, stored) in [(0xf_ffff, NOW, NOW), (0x10_0000, NOW, 0), (7, u64::MAX, 0), (7, 0, 0)] {
            let content = RowContent {
                epoch: Epoch(1),
                instance: InstanceId(1),
                attach_number: AttachNumber(number),
                profile: Arc::default(),
                owner: RecordOwner::Administrator { etag: Etag(1), assigned: Arc::default() },
                holder: None,
                is_dismissed: false,
                closed_at: UnixMillis(at),
            };
            writer.put(writer.find(&key), &key, content);
            let read = writer.find(&key).row().map(|row| (row.attach_number(), row.away_since()));
            assert_eq!(read, Some((AttachNumber(number), Some(UnixMillis(stored)))));
        }
    }
}
