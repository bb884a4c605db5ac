//! Record builders for the unit tests of the invariants.

use std::time::Duration;

use rollcall_proto::api::{Command, CommandState};
use tonic::Code;

use crate::history::{
    CallOutcome, CallRecord, Content, Ending, Execution, Observation, OwnershipRecord, ReplicaRead,
};

pub(super) fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Builds a call to device `d` that takes 10 ms.
pub(super) fn call(request_id: &str, ending: Option<Ending>) -> CallRecord {
    CallRecord {
        request_id: request_id.into(),
        device_id: "d".into(),
        through: "n1".into(),
        content: Content::of(b"hello"),
        idempotent: false,
        sent_at: ms(0),
        ended: ending.map(|ending| (ms(10), ending)),
    }
}

pub(super) fn answered() -> Ending {
    Ending::Replied { device_id: "d".into(), node: "n1".into(), epoch: 1, content: Content::of(b"hello") }
}

pub(super) fn refused(known: CallOutcome) -> Ending {
    Ending::Refused { code: Code::Aborted, reason: "DEVICE_LOST".into(), known }
}

pub(super) fn lost() -> Ending {
    Ending::Lost { why: "broken pipe".into() }
}

pub(super) fn execution(request_id: &str, epoch: u64, from: u64, to: u64) -> Execution {
    Execution {
        device_id: "d".into(),
        process: 0,
        request_id: request_id.into(),
        epoch,
        started_at: ms(from),
        ended_at: Some(ms(to)),
    }
}

/// Builds a report of a command that has been sent to device `d` once.
pub(super) fn command(id: u64, state: CommandState) -> Command {
    Command {
        command_id: id.to_string(),
        device_id: "d".into(),
        key: format!("key-{id}"),
        state: state.into(),
        attempts: 1,
        ..Command::default()
    }
}

pub(super) fn command_execution(id: u64, from: u64, to: u64) -> Execution {
    execution(&format!("command-{id}"), 1, from, to)
}

pub(super) fn observation(from: u64, to: u64, observation: Observation) -> OwnershipRecord {
    OwnershipRecord { device_id: "d".into(), from: ms(from), to: ms(to), observation }
}

/// Builds a replica read in which device `d` has a session with `epoch`.
pub(super) fn replica_read(by: &str, at: u64, epoch: u64) -> ReplicaRead {
    ReplicaRead {
        by: by.into(),
        device_id: "d".into(),
        from: ms(at),
        to: ms(at),
        min_index: 0,
        index: epoch,
        epoch: Some(epoch),
    }
}
