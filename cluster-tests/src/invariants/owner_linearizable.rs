//! Session ownership is linearizable, as observed through attaches, closes and linearizable reads.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};

use super::Violation;
use crate::history::{Observation, OwnershipRecord};

const NAME: &str = "owner_linearizable";
/// The time limit for checking one device's history, which normally takes milliseconds. A timeout
/// counts as a violation.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Models a device as a register that holds its newest epoch and whether that session has ended.
///
/// A session can end at any time if its holder is lost, so reading no session is always legal. A
/// session that was closed, read as ended or superseded never reappears.
#[derive(Debug, Clone)]
struct Owner;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct OwnerState {
    epoch: u64,
    ended: bool,
}

#[derive(Debug, Clone)]
struct Step {
    observation: Observation,
    /// For an open, the next lower epoch in the history, or 0.
    previous_epoch: u64,
}

impl Model for Owner {
    type State = OwnerState;
    type Op = Step;
    type Metadata = ();

    fn init() -> OwnerState {
        OwnerState { epoch: 0, ended: true }
    }

    fn step(held: &OwnerState, step: &Step) -> (bool, OwnerState) {
        match step.observation {
            Observation::Opened(epoch) => {
                (epoch > held.epoch && held.epoch == step.previous_epoch, OwnerState { epoch, ended: false })
            }
            // The close has no effect if the session has already ended or been replaced.
            Observation::Closed(epoch) => {
                (epoch <= held.epoch, OwnerState { ended: held.ended || epoch == held.epoch, ..held.clone() })
            }
            Observation::Read(Some(epoch)) => (epoch == held.epoch && !held.ended, held.clone()),
            Observation::Read(None) => (true, OwnerState { ended: true, ..held.clone() }),
            Observation::MaybeOpened => (true, held.clone()),
        }
    }
}

/// Checks that each device's history is linearizable.
///
/// An epoch that was read or closed but never acknowledged belongs to an attach whose response was
/// lost. That attach is placed between the first unacknowledged attach and the first observation of
/// the epoch. If there was no such attach, the epoch is a violation.
pub fn owner_linearizable(owners: &[OwnershipRecord]) -> Vec<Violation> {
    let mut devices: BTreeMap<&str, Vec<&OwnershipRecord>> = BTreeMap::new();
    for record in owners {
        devices.entry(&record.device_id).or_default().push(record);
    }
    devices.into_iter().filter_map(|(device, records)| check(device, &records)).collect()
}

fn check(device: &str, records: &[&OwnershipRecord]) -> Option<Violation> {
    let mut history = acknowledged_operations(records);
    for (epoch, read_by) in only_read(records) {
        let lost = records
            .iter()
            .filter(|record| record.observation == Observation::MaybeOpened)
            .map(|record| record.from);
        match lost.min() {
            Some(from) if from < read_by => {
                history.push(operation(from, read_by, Observation::Opened(epoch)))
            }
            Some(_) | None => {
                let what =
                    format!("{device}: epoch {epoch} was observed, but no attach could have created it");
                return Some(Violation::of(NAME, what));
            }
        }
    }
    order_opens(&mut history);
    match check_operations_timeout::<Owner>(&history, TIMEOUT) {
        CheckResult::Ok => None,
        CheckResult::Illegal => {
            Some(Violation::of(NAME, format!("{device}: history is not linearizable: {records:?}")))
        }
        CheckResult::Unknown => {
            Some(Violation::of(NAME, format!("{device}: linearizability check timed out after {TIMEOUT:?}")))
        }
    }
}

/// Tells each open which epoch must precede it. All opens take effect, in the order of their epochs,
/// so this accepts the same histories. Without it, the search tries every subset of concurrent opens.
fn order_opens(history: &mut [Operation<Owner>]) {
    let opened = |operation: &Operation<Owner>| match operation.op.observation {
        Observation::Opened(epoch) => Some(epoch),
        _ => None,
    };
    let epochs: BTreeSet<u64> = history.iter().filter_map(opened).collect();
    for operation in history {
        if let Some(epoch) = opened(operation) {
            operation.op.previous_epoch = epochs.range(..epoch).next_back().copied().unwrap_or(0);
        }
    }
}

/// Converts acknowledged observations to operations. A repeated epoch is a resumed session, so only
/// its first occurrence counts as an open.
fn acknowledged_operations(records: &[&OwnershipRecord]) -> Vec<Operation<Owner>> {
    let mut opened = Vec::new();
    let mut history = Vec::new();
    for record in records {
        match record.observation {
            Observation::MaybeOpened => continue,
            Observation::Opened(epoch) if opened.contains(&epoch) => continue,
            Observation::Opened(epoch) => opened.push(epoch),
            Observation::Closed(_) | Observation::Read(_) => {}
        }
        history.push(operation(record.from, record.to, record.observation));
    }
    history
}

/// Returns the epochs that were read or closed but never acknowledged, each with the end time of
/// its first observation.
fn only_read(records: &[&OwnershipRecord]) -> BTreeMap<u64, Duration> {
    let mut found = BTreeMap::new();
    for record in records {
        let (Observation::Read(Some(epoch)) | Observation::Closed(epoch)) = record.observation else {
            continue;
        };
        if !records.iter().any(|other| other.observation == Observation::Opened(epoch)) {
            let first = found.entry(epoch).or_insert(record.to);
            *first = record.to.min(*first);
        }
    }
    found
}

fn operation(from: Duration, to: Duration, observation: Observation) -> Operation<Owner> {
    let op = Step { observation, previous_epoch: 0 };
    let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
    Operation { client_id: None, call_time: nanos(from), return_time: nanos(to), op, metadata: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::observation;

    #[test]
    fn accepts_ordered_opens_and_reads() {
        let history = [
            observation(0, 2, Observation::Opened(3)),
            observation(3, 4, Observation::Read(Some(3))),
            observation(5, 6, Observation::Read(None)),
            observation(5, 9, Observation::Opened(8)),
            observation(7, 8, Observation::Read(Some(8))),
        ];
        assert_eq!(owner_linearizable(&history), []);
    }

    #[test]
    fn checks_many_concurrent_opens() {
        let open = |epoch: u64| observation(100 - epoch, 200, Observation::Opened(epoch));
        assert_eq!(owner_linearizable(&(1..60).map(open).collect::<Vec<_>>()), []);
    }

    #[test]
    fn detects_older_owner_read_after_newer_owner() {
        let history = [
            observation(0, 2, Observation::Opened(3)),
            observation(3, 4, Observation::Opened(8)),
            observation(5, 6, Observation::Read(Some(8))),
            observation(7, 8, Observation::Read(Some(3))),
        ];
        assert_eq!(owner_linearizable(&history).len(), 1);
    }

    #[test]
    fn detects_stale_read_after_acknowledged_open() {
        let history = [
            observation(0, 2, Observation::Opened(3)),
            observation(3, 4, Observation::Opened(8)),
            observation(5, 6, Observation::Read(Some(3))),
        ];
        assert_eq!(owner_linearizable(&history).len(), 1);
    }

    #[test]
    fn detects_ended_session_that_reappears() {
        let history = [
            observation(0, 2, Observation::Opened(3)),
            observation(3, 4, Observation::Read(None)),
            observation(5, 6, Observation::Read(Some(3))),
        ];
        assert_eq!(owner_linearizable(&history).len(), 1);
    }

    #[test]
    fn detects_session_read_after_acknowledged_close() {
        let (opened, closed) =
            (observation(0, 2, Observation::Opened(3)), observation(3, 5, Observation::Closed(3)));
        let read =
            |from, to| [opened.clone(), closed.clone(), observation(from, to, Observation::Read(Some(3)))];
        assert_eq!(owner_linearizable(&read(4, 6)), []);
        assert_eq!(owner_linearizable(&read(6, 7)).len(), 1);
    }

    #[test]
    fn late_close_does_not_end_newer_session() {
        let opened = [observation(0, 1, Observation::Opened(3)), observation(2, 3, Observation::Opened(8))];
        let late = [observation(4, 5, Observation::Closed(3)), observation(6, 7, Observation::Read(Some(8)))];
        assert_eq!(owner_linearizable(&[opened, late].concat()), []);
    }

    #[test]
    fn unacknowledged_open_may_or_may_not_take_effect() {
        let lost = observation(0, 9, Observation::MaybeOpened);
        let acknowledged = observation(1, 2, Observation::Opened(3));
        assert_eq!(
            owner_linearizable(&[
                lost.clone(),
                acknowledged.clone(),
                observation(3, 4, Observation::Read(Some(3)))
            ]),
            []
        );
        let seen = observation(3, 4, Observation::Read(Some(8)));
        assert_eq!(owner_linearizable(&[lost, acknowledged.clone(), seen.clone()]), []);
        assert_eq!(
            owner_linearizable(&[acknowledged, seen]).len(),
            1,
            "reading epoch 8 without a matching open should be a violation"
        );
    }

    #[test]
    fn devices_are_checked_independently() {
        let other = OwnershipRecord { device_id: "e".into(), ..observation(0, 1, Observation::Opened(9)) };
        assert_eq!(owner_linearizable(&[other, observation(3, 4, Observation::Opened(5))]), []);
    }
}
