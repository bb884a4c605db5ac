//! Size checks that run before an entry is proposed.
//!
//! An entry that is too large for the log would stop the leader, and a record that is too large for
//! a snapshot would later stop every node.

use prost::Message;

use super::{entry_codec::membership_to_proto, logged_command::LoggedCommand};
use crate::{
    commands::{Command, SessionChange},
    limits::{BATCH_BYTES, LOG_ENTRY_BYTES, LOG_ENTRY_HEAD_BYTES, MEMBER_TEXT_BYTES},
    raft::type_config::{Member, Membership},
};

/// Error returned when a change exceeds its size limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the change is too large: {bytes} bytes, the limit is {limit}")]
pub(crate) struct TooLarge {
    pub(crate) bytes: usize,
    pub(crate) limit: usize,
}

fn at_most(bytes: usize, limit: usize) -> Result<(), TooLarge> {
    if bytes > limit { Err(TooLarge { bytes, limit }) } else { Ok(()) }
}

/// Checks the encoded size of a command.
///
/// # Errors
/// Fails if the command does not fit in an entry, or if one of its records exceeds [`BATCH_BYTES`].
pub(crate) fn check(logged: &LoggedCommand) -> Result<(), TooLarge> {
    if let Command::Batch(batch) = logged.command() {
        batch.changes.iter().try_for_each(check_change_size)?;
    }
    at_most(logged.bytes().len() + LOG_ENTRY_HEAD_BYTES, logged.command().max_bytes())
}

/// Checks the size of a single session change.
pub(crate) fn check_change_size(change: &SessionChange) -> Result<(), TooLarge> {
    at_most(change.encoded_bytes(), BATCH_BYTES)
}

/// Checks that `member` can be added to `members`.
///
/// # Errors
/// Fails if the member's name or address is longer than [`MEMBER_TEXT_BYTES`], or if the membership
/// entry would exceed half of the entry size limit.
pub(crate) fn check_member(member: &Member, members: &Membership) -> Result<(), TooLarge> {
    at_most(member.name.len().max(member.peer_addr.len()), MEMBER_TEXT_BYTES)?;
    let known = membership_to_proto(members).encoded_len();
    at_most(known + member.name.len() + member.peer_addr.len(), LOG_ENTRY_BYTES / 2)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        commands::{Batch, ChangeKind, Expect, OpenSession, PutDevice},
        model::{
            ids::{AttachNumber, BatchNumber, DeviceKey, Etag, Incarnation, InstanceId, NodeId, UnixMillis},
            profile::Profile,
        },
    };

    /// Gives each change a distinct group, because a batch encodes a shared group only once.
    fn opening(number: usize, name_bytes: usize) -> SessionChange {
        let group = format!("{}{number}", "g".repeat(name_bytes));
        let profile = Profile::new(vec![group], Vec::<(String, String)>::new(), Vec::new(), 1);
        let open = OpenSession {
            instance: InstanceId(u64::MAX),
            attach_number: AttachNumber(u64::MAX),
            profile: Arc::new(profile),
            remote_addr: "".into(),
            only_if: None,
        };
        SessionChange { device: DeviceKey::new("default", "d"), kind: ChangeKind::Open(open) }
    }

    fn batch(changes: usize, name_bytes: usize) -> LoggedCommand {
        let changes = (0..changes).map(|number| opening(number, name_bytes)).collect();
        let batch = Batch {
            node: NodeId(u64::MAX),
            incarnation: Incarnation(u64::MAX),
            number: BatchNumber(u64::MAX),
            changes,
            at: UnixMillis(u64::MAX),
        };
        Command::Batch(batch).into()
    }

    #[test]
    fn size_check_accepts_only_commands_that_fit_log() {
        let batches = [(1, 0), (1, 200_000), (4, 250_000), (4_096, 120), (1_000, 990)];
        for (changes, name_bytes) in batches {
            let command = batch(changes, name_bytes);
            let entry_bytes = command.bytes().len() + LOG_ENTRY_HEAD_BYTES;
            assert_eq!(
                check(&command).is_ok(),
                entry_bytes <= LOG_ENTRY_BYTES,
                "wrong result for {changes} changes with {name_bytes}-byte names ({entry_bytes} \
                     bytes in total)"
            );
        }
        assert!(check(&batch(1_000, 100)).is_ok());
        assert!(check(&batch(5, 250_000)).is_err());
    }

    #[test]
    fn single_record_has_lower_limit_than_entry() {
        assert!(check(&batch(1, BATCH_BYTES)).is_err());
        let labels = vec![("k".into(), "v".repeat(BATCH_BYTES).into())];
        let put = PutDevice {
            device: DeviceKey::new("default", "d"),
            expect: Expect::NoRecord,
            new_etag: Etag(1),
            groups: None,
            labels: Some(labels),
            enabled: None,
        };
        let refused = check(&Command::PutDevice(put).into()).unwrap_err();
        assert!(refused.bytes > BATCH_BYTES && refused.limit == BATCH_BYTES);
    }

    #[test]
    fn member_with_oversized_address_is_rejected() {
        let member = |bytes: usize| Member { name: "n".into(), peer_addr: "a".repeat(bytes) };
        assert!(check_member(&member(300), &Membership::default()).is_ok());
        assert!(check_member(&member(MEMBER_TEXT_BYTES + 1), &Membership::default()).is_err());
    }
}
