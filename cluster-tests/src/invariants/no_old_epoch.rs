//! No call reaches a handler under a superseded epoch.

use std::time::Duration;

use super::Violation;
use crate::history::{Execution, Observation, OwnershipRecord};

const NAME: &str = "no_old_epoch";
/// Tolerance for a call that the agent accepted just before receiving a newer epoch, and whose
/// handler starts just after.
const HANDLER_LAG: Duration = Duration::from_millis(250);

/// Checks that no handler started under an older epoch than the newest that its device had
/// received.
pub fn no_old_epoch(executions: &[Execution], owners: &[OwnershipRecord]) -> Vec<Violation> {
    let newest_by = |device: &str, at: Duration| {
        let earlier =
            owners.iter().filter(|record| record.device_id == device && record.to + HANDLER_LAG < at);
        earlier
            .filter_map(|record| match record.observation {
                Observation::Opened(epoch) => Some(epoch),
                Observation::MaybeOpened | Observation::Closed(_) | Observation::Read(_) => None,
            })
            .max()
    };
    executions
        .iter()
        .filter_map(|execution| {
            let newest = newest_by(&execution.device_id, execution.started_at)?;
            (execution.epoch < newest)
                .then(|| format!("{execution:?} started after the device received epoch {newest}"))
        })
        .map(|what| Violation::of(NAME, what))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::{execution, observation};

    #[test]
    fn accepts_call_under_newest_epoch() {
        let owners = [observation(0, 1, Observation::Opened(5)), observation(2, 3, Observation::Opened(9))];
        assert_eq!(no_old_epoch(&[execution("a", 9, 900, 901)], &owners), []);
    }

    #[test]
    fn detects_call_under_superseded_epoch() {
        let owners = [observation(0, 1, Observation::Opened(5)), observation(2, 3, Observation::Opened(9))];
        assert_eq!(no_old_epoch(&[execution("a", 5, 900, 901)], &owners).len(), 1);
    }

    #[test]
    fn accepts_old_epoch_while_new_session_propagates() {
        let owners = [observation(0, 1, Observation::Opened(5)), observation(2, 300, Observation::Opened(9))];
        assert_eq!(no_old_epoch(&[execution("a", 5, 320, 321)], &owners), []);
    }
}
