//! Finds the devices that are expected to be online, but are not.

use super::{DeviceView, RegistryView, devices::view_of, row::Row};
use crate::model::{ids::Epoch, record::RecordOwner};

/// The label of a device that is offline in normal operation, such as a sensor that sleeps.
pub(super) const INTERMITTENT: (&str, &str) = ("intermittent", "true");

impl DeviceView {
    /// Returns whether the device's absence needs no attention.
    pub fn may_be_offline(&self) -> bool {
        !self.enabled || self.is_dismissed || self.profile.carries([INTERMITTENT])
    }
}

impl RegistryView {
    /// Returns whether `device` is registered or enrolled, has connected before, and is offline
    /// although it should not be.
    pub fn is_missing(&self, device: &DeviceView) -> bool {
        let is_registered = matches!(device.owner, RecordOwner::Administrator { .. });
        device.session.is_none()
            && device.last_epoch != Epoch(0)
            && !device.may_be_offline()
            && (is_registered || self.enrolment(&device.key).is_some())
    }

    /// Passes the missing devices of all namespaces to `visit`, in arbitrary order. Scans all rows
    /// without a lock, so call this on a blocking thread.
    pub fn visit_missing(&self, visit: impl FnMut(DeviceView)) {
        let chunks = self.tables.load().chunks();
        let rows = chunks.iter().flat_map(|chunk| chunk.iter().flatten());
        // Rule out most rows before copying them.
        let has_keys = self.enrolments().devices.len() > 0;
        let may_be_expected = |row: &&Row| {
            (has_keys || row.is_registered()) && row.epoch != Epoch(0) && !row.class.is_dismissed
        };
        let offline =
            rows.filter(|row| row.class.valid_holder().is_none()).filter(may_be_expected).map(view_of);
        offline.filter(|device| self.is_missing(device)).for_each(visit);
    }
}
