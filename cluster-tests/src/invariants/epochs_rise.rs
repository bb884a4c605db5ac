//! Epochs strictly increase per device, and no two sessions share an epoch.

use std::collections::HashMap;

use super::Violation;
use crate::history::{Observation, OwnershipRecord};

const NAME: &str = "epochs_rise";

/// Checks that an attach never gets a lower epoch than one acknowledged before it began, and that
/// each epoch belongs to one device. A resumed session repeats its epoch, which is allowed.
pub fn epochs_rise(owners: &[OwnershipRecord]) -> Vec<Violation> {
    let mut given: HashMap<u64, &str> = HashMap::new();
    let mut found = Vec::new();
    for (at, record) in owners.iter().enumerate() {
        let Observation::Opened(epoch) = record.observation else { continue };
        let other = *given.entry(epoch).or_insert(&record.device_id);
        if other != record.device_id {
            let what = format!("{other} and {} were both given epoch {epoch}", record.device_id);
            found.push(Violation::of(NAME, what));
        }
        let fell = owners[..at].iter().find(|earlier| {
            let higher = matches!(earlier.observation, Observation::Opened(before) if before > epoch);
            higher && earlier.device_id == record.device_id && earlier.to <= record.from
        });
        if let Some(earlier) = fell {
            found.push(Violation::of(
                NAME,
                format!("{record:?} has a lower epoch than the earlier {earlier:?}"),
            ));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::observation;

    #[test]
    fn accepts_increasing_and_resumed_epochs() {
        let owners = [1, 4, 4, 9].map(|epoch| observation(epoch, epoch, Observation::Opened(epoch)));
        assert_eq!(epochs_rise(&owners), []);
    }

    #[test]
    fn detects_decreasing_epoch() {
        let owners = [observation(0, 1, Observation::Opened(7)), observation(2, 3, Observation::Opened(6))];
        assert_eq!(epochs_rise(&owners).len(), 1);
    }

    #[test]
    fn accepts_concurrent_opens_in_any_order() {
        let owners = [observation(0, 5, Observation::Opened(7)), observation(2, 6, Observation::Opened(6))];
        assert_eq!(epochs_rise(&owners), []);
    }

    #[test]
    fn detects_epoch_shared_by_two_devices() {
        let other = OwnershipRecord { device_id: "e".into(), ..observation(2, 3, Observation::Opened(7)) };
        assert_eq!(epochs_rise(&[observation(0, 1, Observation::Opened(7)), other]).len(), 1);
    }
}
