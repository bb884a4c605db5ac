//! Tracks the devices that have an attach waiting for its commit.

use hashbrown::HashMap;
use parking_lot::Mutex;
use rollcall_registry::model::ids::DeviceKey;

/// The number of pending attaches per device.
#[derive(Debug, Default)]
pub(crate) struct OpeningDevices(Mutex<HashMap<DeviceKey, u32>>);

impl OpeningDevices {
    /// Records the start of an attach.
    pub(crate) fn add(&self, device: &DeviceKey) {
        *self.0.lock().entry(device.clone()).or_default() += 1;
    }

    /// Records the end of an attach, successful or not.
    pub(super) fn remove(&self, device: &DeviceKey) {
        let mut devices = self.0.lock();
        if let Some(count) = devices.get_mut(device) {
            *count -= 1;
            if *count == 0 {
                devices.remove(device);
            }
        }
    }

    pub(crate) fn contains(&self, device: &DeviceKey) -> bool {
        self.0.lock().contains_key(device)
    }

    pub(super) fn len(&self) -> usize {
        self.0.lock().len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}
