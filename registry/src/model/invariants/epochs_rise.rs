//! Invariant: each device's epochs strictly increase in log order.

use std::collections::HashMap;

use super::{Violation, ensure};
use crate::model::{
    event::Event,
    ids::{DeviceKey, Epoch},
};

/// Tracks the newest epoch observed for each device.
#[derive(Debug, Clone, Default)]
pub struct EpochHistory {
    newest: HashMap<DeviceKey, Epoch>,
}

impl EpochHistory {
    /// Checks the events of one entry. Must be called in log order.
    ///
    /// Each opened session must be newer than all previous ones, and every other session event must
    /// refer to the newest session.
    ///
    /// # Errors
    /// Reports the first device that violates the invariant.
    pub fn observe(&mut self, events: &[Event]) -> Result<(), Violation> {
        events.iter().try_for_each(|event| self.observe_one(event))
    }

    fn observe_one(&mut self, event: &Event) -> Result<(), Violation> {
        match event {
            Event::Opened { device, session, replaced, .. } => {
                let before = self.newest.insert(device.clone(), session.epoch).unwrap_or_default();
                let epoch = session.epoch;
                ensure(epoch > before, || format!("{device}: new epoch {epoch} is not above {before}"))?;
                ensure(replaced.is_none_or(|replaced| replaced.epoch == before), || {
                    format!("{device}: replaced {replaced:?}, but the newest epoch was {before}")
                })
            }
            Event::Closed { device, session, .. } | Event::Updated { device, session, .. } => {
                let newest = self.newest.get(device).copied();
                ensure(newest == Some(session.epoch), || {
                    format!("{device}: event for epoch {}, but the newest epoch is {newest:?}", session.epoch)
                })
            }
            // Epochs embed the log index, so they keep increasing if a record is recreated.
            Event::Created { .. } | Event::Changed { .. } | Event::Removed { .. } => Ok(()),
            Event::NodeUp { .. }
            | Event::NodeDown { .. }
            | Event::NodeAdmitted { .. }
            | Event::NodeRemoved { .. }
            | Event::LevelRaised { .. }
            | Event::BatchApplied(_)
            | Event::DeviceCommands(_)
            | Event::Rollout(_) => Ok(()),
        }
    }
}
