//! Compact storage for the device IDs of a broadcast.

use std::ops::ControlFlow;

use super::schedule::Target;
use crate::limits;

/// A list of device IDs, concatenated into one string and indexed by 4-byte end offsets.
#[derive(Debug, Default)]
pub(crate) struct Targets {
    ids: String,
    ends: Vec<u32>,
    overflowed: bool,
}

impl Targets {
    /// Appends a device. If that would exceed the count or size limit, sets the overflow flag and
    /// returns `Break` instead.
    pub(crate) fn add(&mut self, device: &str) -> ControlFlow<()> {
        let fits = self.ends.len() < limits::BROADCAST_TARGETS
            && self.ids.len() + device.len() <= limits::BROADCAST_ID_BYTES;
        if !fits {
            self.overflowed = true;
            return ControlFlow::Break(());
        }
        self.ids.push_str(device);
        // The cast is lossless because `BROADCAST_ID_BYTES` fits in a `u32`.
        self.ends.push(self.ids.len() as u32);
        ControlFlow::Continue(())
    }

    /// Returns `true` if a device was rejected because a limit was reached.
    pub(crate) fn overflowed(&self) -> bool {
        self.overflowed
    }

    pub(crate) fn len(&self) -> u32 {
        self.ends.len() as u32
    }

    /// Releases unused capacity.
    pub(crate) fn shrink(&mut self) {
        self.ids.shrink_to_fit();
        self.ends.shrink_to_fit();
    }

    /// Returns the ID of the device at index `target`, or an empty string if there is none.
    pub(crate) fn id(&self, target: Target) -> &str {
        let at = target as usize;
        let begin = at.checked_sub(1).map_or(0, |before| self.ends[before] as usize);
        self.ends.get(at).and_then(|end| self.ids.get(begin..*end as usize)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_index_maps_to_device_id() {
        let mut targets = Targets::default();
        for id in ["a", "", "long-name", "ü"] {
            assert!(targets.add(id).is_continue());
        }
        targets.shrink();
        let ids: Vec<&str> = (0..5).map(|target| if target < 4 { targets.id(target) } else { "" }).collect();
        assert_eq!(ids, ["a", "", "long-name", "ü", ""]);
        assert_eq!(targets.len(), 4);
    }

    #[test]
    fn targets_take_24_bytes_each_and_overflow_at_limit() {
        let mut targets = Targets::default();
        for number in 0..limits::BROADCAST_TARGETS {
            assert!(targets.add(&format!("device-{number:013}")).is_continue());
        }
        targets.shrink();
        assert_eq!(targets.ids.capacity() + targets.ends.capacity() * 4, 24 * limits::BROADCAST_TARGETS);
        assert!(!targets.overflowed());
        assert!(targets.add("one more").is_break() && targets.overflowed());
    }
}
