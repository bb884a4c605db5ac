//! Checks the registry model's invariants on replicas loaded from backups.

use rollcall_registry::model::{
    invariants::{check, level_never_falls},
    state::State,
};

use super::Violation;

/// Checks all state invariants of the model. For example: each device has one record and at most
/// one valid holder, which is up; node ids are unique; every node that is up supports the feature
/// level.
pub fn registry_is_sound(node: &str, state: &State) -> Vec<Violation> {
    let wrong = check(state).err();
    wrong.map(|wrong| Violation::of("registry_is_sound", format!("{node}: {wrong}"))).into_iter().collect()
}

/// Checks that the feature level did not decrease and that no node id was reused between two states
/// of a cluster.
pub fn ids_and_levels_rise(before: &State, after: &State) -> Vec<Violation> {
    const NAME: &str = "ids_and_levels_rise";
    let (before, after) = (before.view(), after.view());
    let fallen = level_never_falls(before.feature_level(), after.feature_level()).err();
    let fallen = fallen.map(|wrong| Violation::of(NAME, wrong.to_string()));
    let reused = after.nodes().into_iter().filter(|node| {
        let previous = before.node(node.id);
        before.was_removed(node.id) || previous.is_some_and(|previous| previous.storage != node.storage)
    });
    let reused =
        reused.map(|node| Violation::of(NAME, format!("node id {} was reused for {}", node.id, node.name)));
    fallen.into_iter().chain(reused).collect()
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use rollcall_proto::storage::{ClusterRecord, NodeRecord, SnapshotRecord, snapshot_record::Kind};

    use super::*;

    /// Builds a state from `nodes`, which are pairs of node id and storage number.
    fn state(feature_level: u32, next_node_id: u64, nodes: &[(u64, u8)]) -> State {
        let cluster = ClusterRecord {
            cluster_id: vec![1; 16].into(),
            token_key: vec![1; 32].into(),
            next_node_id,
            feature_level,
            ..Default::default()
        };
        let node = |(node_id, disk): &(u64, u8)| {
            let (name, storage_id) = (format!("n{node_id}"), vec![*disk; 16].into());
            Kind::Node(NodeRecord { node_id: *node_id, name, storage_id, ..Default::default() })
        };
        let kinds = [Kind::Cluster(cluster)].into_iter().chain(nodes.iter().map(node));
        let records = kinds.map(|kind| SnapshotRecord { kind: Some(kind) }.encode_length_delimited_to_vec());
        State::restore(&mut records.collect::<Vec<_>>().concat().as_slice()).unwrap()
    }

    #[test]
    fn detects_unreachable_registry_state() {
        assert_eq!(registry_is_sound("n1", &state(0, 3, &[(1, 1), (2, 2)])), []);
        assert_eq!(
            registry_is_sound("n1", &state(0, 2, &[(1, 1), (2, 2)])).len(),
            1,
            "a next node id that is already in use should be a violation"
        );
    }

    #[test]
    fn detects_lowered_feature_level_and_reused_node_id() {
        let before = state(1, 4, &[(1, 1), (3, 3)]);
        assert_eq!(ids_and_levels_rise(&before, &state(2, 5, &[(1, 1), (4, 4)])), []);
        assert_eq!(ids_and_levels_rise(&before, &state(0, 4, &[(1, 1), (3, 3)])).len(), 1);
        assert_eq!(
            ids_and_levels_rise(&before, &state(1, 4, &[(1, 1), (2, 4)])).len(),
            1,
            "reusing the removed id 2 should be a violation"
        );
        assert_eq!(
            ids_and_levels_rise(&before, &state(1, 4, &[(1, 1), (3, 4)])).len(),
            1,
            "reassigning id 3 to another node should be a violation"
        );
    }
}
