//! What the model counts with: measured figures, each with its source. Change them when those change.

/// A device's record and session in the memory of each node that has them, with their indexes: `bench registry`, "memory per session row".
pub(super) const ROW_BYTES: f64 = 110.0;
/// A connected device in the memory of its node: results.md, Calls, "memory per idle device by WebSocket".
pub(super) const CONNECTION_BYTES: f64 = 9_185.0;
/// A node without devices: results.md, Soak, resident memory.
pub(super) const NODE_BYTES: f64 = 128.0 * 1024.0 * 1024.0;
/// Attaches that one log commits in a second: `bench registry`, "attaches over 6 device connections", all on two processors.
pub(super) const ATTACHES_OF_A_LOG: f64 = 69_000.0;
/// Devices that connect in a second for each processor: results.md, Calls, "devices connected and attached", on two.
pub(super) const CONNECTS_OF_A_PROCESSOR: f64 = 2_967.0 / 2.0;
/// Calls in a second for each processor: results.md, Calls, "unary, device on another node", on two.
pub(super) const CALLS_OF_A_PROCESSOR: f64 = 23_076.0 / 2.0;
/// Bytes of an attach in the log, and on the way to each follower: the test of this file counts them.
pub(super) const CHANGE_BYTES: f64 = 51.0;
/// Records that one thread restores from a snapshot in a second: `bench registry`, "newcomer caught up with them", a million in 3.9 s.
pub(super) const RESTORED_PER_SECOND: f64 = 256_000.0;

#[cfg(test)]
mod tests {
    use prost::Message;
    use rollcall_registry::{
        codec::command_to_proto,
        commands::{Batch, ChangeKind, Command, SessionChange},
        model::{
            feature_level::FeatureLevel,
            ids::{BatchNumber, Incarnation, NodeId, UnixMillis},
        },
    };

    use super::*;
    use crate::registry::subject;

    #[test]
    fn an_attach_takes_so_many_bytes_in_the_log() {
        let profiles = subject::profiles();
        let change = |number: u64| SessionChange {
            device: subject::key(number),
            kind: ChangeKind::Open(subject::open(number, 1, &profiles[number as usize % 100])),
        };
        let (node, incarnation, number, at) = (NodeId(1), Incarnation(2), BatchNumber(3), UnixMillis(1));
        let changes: Vec<_> = (0..2_000).map(change).collect();
        let batch = Command::Batch(Batch { node, incarnation, number, at, changes });
        let bytes = command_to_proto(&batch, FeatureLevel::NEWEST).encoded_len() as f64 / 2_000.0;
        assert!((bytes / CHANGE_BYTES - 1.0).abs() < 0.1, "{bytes} bytes");
    }
}
