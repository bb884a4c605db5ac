//! Clusters are isolated: a node reports only the state of its own cluster.

use super::Violation;

const NAME: &str = "no_cross_talk";

/// A node's view of its cluster and of one device, while a second cluster is running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReport {
    /// The name of the queried node.
    pub by: String,
    /// The id of the cluster that the node belongs to.
    pub of: String,
    /// The cluster id that the node reports.
    pub names: String,
    pub device_id: String,
    /// The latest epoch that the node's cluster assigned to the device, if it is connected there.
    pub given: Option<u64>,
    /// The epoch that the node reports.
    pub known: Option<u64>,
}

/// Checks that every node reports its own cluster's id and the epoch that this cluster assigned.
pub fn no_cross_talk(reports: &[NodeReport]) -> Vec<Violation> {
    let foreign = |report: &&NodeReport| report.of != report.names || report.given != report.known;
    reports.iter().filter(foreign).map(|report| Violation::of(NAME, format!("{report:?}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_foreign_cluster_id_and_devices() {
        let own = NodeReport {
            by: "n1".into(),
            of: "ours".into(),
            names: "ours".into(),
            device_id: "d".into(),
            given: Some(3),
            known: Some(3),
        };
        assert_eq!(no_cross_talk(std::slice::from_ref(&own)), []);
        let joined = NodeReport { names: "theirs".into(), ..own.clone() };
        let mixed_up = NodeReport { known: Some(900), ..own.clone() };
        let discovered = NodeReport { given: None, ..own };
        assert_eq!(no_cross_talk(&[joined, mixed_up, discovered]).len(), 3);
    }
}
