//! Replicas at the same index are equal.

use std::collections::HashMap;

use super::Violation;

const NAME: &str = "replicas_equal";

/// A node's replica at an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replica {
    pub node: String,
    /// The last applied index.
    pub index: u64,
    /// A hash of the replica's state.
    pub hash: String,
}

/// Checks that replicas at the same index have the same hash.
pub fn replicas_equal(replicas: &[Replica]) -> Vec<Violation> {
    let mut first: HashMap<u64, &Replica> = HashMap::new();
    let mut found = Vec::new();
    for replica in replicas {
        let before = *first.entry(replica.index).or_insert(replica);
        if before.hash != replica.hash {
            found.push(Violation::of(NAME, format!("{before:?} differs from {replica:?}")));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(node: &str, index: u64, hash: &str) -> Replica {
        Replica { node: node.into(), index, hash: hash.into() }
    }

    #[test]
    fn replicas_at_different_indexes_may_differ() {
        assert_eq!(
            replicas_equal(&[replica("n1", 5, "a"), replica("n2", 6, "b"), replica("n3", 5, "a")]),
            []
        );
    }

    #[test]
    fn detects_differing_replicas_at_same_index() {
        let found = replicas_equal(&[replica("n1", 5, "a"), replica("n2", 5, "b"), replica("n3", 5, "a")]);
        assert_eq!(found.len(), 1, "{found:?}");
    }
}
