//! The measured inputs of the model, each with its source. Update them when the measurements
//! change.

/// Memory per device record and session on each replica, including indexes. Source:
/// `bench registry`, "memory per session row".
pub(super) const ROW_BYTES: f64 = 110.0;
/// Memory per connected device on the node that it is connected to. Source: results.md, Calls,
/// "memory per idle device by WebSocket".
pub(super) const CONNECTION_BYTES: f64 = 9_185.0;
/// Memory of a node without devices. Source: results.md, Soak, resident memory.
pub(super) const NODE_BYTES: f64 = 128.0 * 1024.0 * 1024.0;
/// Attaches committed per second by one Raft log. Source: `bench registry`, "attaches over 6 device
/// connections", with all processes on two CPUs.
pub(super) const ATTACHES_OF_A_LOG: f64 = 69_000.0;
/// Device connections per second per CPU. Source: results.md, Calls, "devices connected and
/// attached", on two CPUs.
pub(super) const CONNECTS_OF_A_PROCESSOR: f64 = 2_967.0 / 2.0;
/// Calls per second per CPU. Source: results.md, Calls, "unary, device on another node", on two
/// CPUs.
pub(super) const CALLS_OF_A_PROCESSOR: f64 = 23_076.0 / 2.0;
/// Bytes per attach in the log and in replication to each follower. The test in this file checks
/// the value.
pub(super) const CHANGE_BYTES: f64 = 51.0;
/// Records restored from a snapshot per second by one thread. Source: `bench registry`, "newcomer
/// caught up with them", a million in 3.9 s.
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
    fn change_bytes_matches_encoded_attach_size() {
        let profiles = subject::profiles();
        let change = |number: u64| SessionChange {
            device: subject::key(number),
            kind: ChangeKind::Open(subject::open(number, 1, &profiles[number as usize % 100])),
        };
        let (node, incarnation, number, at) = (NodeId(1), Incarnation(2), BatchNumber(3), UnixMillis(1));
        let changes: Vec<_> = (0..2_000).map(change).collect();
        let batch = Command::Batch(Batch { node, incarnation, number, at, changes });
        let bytes = command_to_proto(&batch, FeatureLevel::NEWEST).encoded_len() as f64 / 2_000.0;
        assert!(
            (bytes / CHANGE_BYTES - 1.0).abs() < 0.1,
            "CHANGE_BYTES is out of date: an attach takes {bytes} bytes"
        );
    }
}
