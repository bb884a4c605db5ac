//! Computes the cluster's failure tolerance.

use rollcall_registry::{ClusterStatus, RegistryView};

/// Returns how many more voters can fail before the quorum is lost.
pub fn failure_tolerance(status: &ClusterStatus, view: &RegistryView) -> usize {
    // Without a quorum no voter can be recorded as down, so the view is outdated.
    if !status.has_quorum {
        return 0;
    }
    let up = status.voters.iter().filter(|id| view.node(**id).is_some_and(|node| node.up)).count();
    beyond_quorum(status.voters.len(), up)
}

fn beyond_quorum(voters: usize, up: usize) -> usize {
    up.saturating_sub(voters / 2 + 1)
}

#[cfg(test)]
mod tests {
    use super::beyond_quorum;

    #[test]
    fn cluster_tolerates_loss_of_voters_beyond_quorum() {
        for (voters, up, tolerance) in
            [(1, 1, 0), (2, 2, 0), (3, 3, 1), (3, 2, 0), (3, 1, 0), (5, 5, 2), (5, 4, 1)]
        {
            assert_eq!(beyond_quorum(voters, up), tolerance, "{up} of {voters} voters up");
        }
        assert_eq!(beyond_quorum(0, 0), 0);
    }
}
