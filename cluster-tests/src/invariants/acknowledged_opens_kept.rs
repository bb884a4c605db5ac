//! No acknowledged attach is lost: every replica has the session of each connected device.

use super::Violation;

const NAME: &str = "acknowledged_opens_kept";

/// A device's session according to the device and to one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionView {
    /// The name of the queried node.
    pub by: String,
    pub device_id: String,
    /// The latest epoch that the device received, if it is connected.
    pub acknowledged: Option<u64>,
    /// The epoch in the replica's device record, if it has a session.
    pub row: Option<u64>,
}

/// Checks that devices and replicas agree on every session. Call this after the cluster has
/// recovered.
pub fn acknowledged_opens_kept(seen: &[SessionView]) -> Vec<Violation> {
    let wrong = seen.iter().filter(|seen| seen.acknowledged != seen.row);
    wrong.map(|seen| Violation::of(NAME, format!("{seen:?}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(acknowledged: Option<u64>, row: Option<u64>) -> SessionView {
        SessionView { by: "n1".into(), device_id: "d".into(), acknowledged, row }
    }

    #[test]
    fn detects_missing_stale_and_orphaned_sessions() {
        assert_eq!(acknowledged_opens_kept(&[seen(Some(1), Some(1)), seen(None, None)]), []);
        for wrong in [seen(Some(2), None), seen(Some(2), Some(1)), seen(None, Some(1))] {
            assert_eq!(acknowledged_opens_kept(&[wrong]).len(), 1);
        }
    }
}
