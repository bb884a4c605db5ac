//! Decides when to raise the cluster's feature level, and whether a node is compatible with it.
//!
//! Every log begins at level 0, and restored or reopened data can be at any earlier level. Below
//! [`FeatureLevel::OLDEST`], a node takes part in Raft and registers, so that the leader can raise
//! the level, but it does not serve, and proposes nothing else.

use std::sync::Arc;

use crate::{commands::RaiseLevel, model::feature_level::FeatureLevel, view::NodeView};

/// Returns the newest level that `member` supports. A founding member that has not registered yet
/// counts as supporting [`FeatureLevel::OLDEST`], so that a new cluster can serve without it.
fn supported_by(member: &NodeView) -> FeatureLevel {
    if member.incarnation.0 == 0 && member.feature_level == FeatureLevel::FIRST {
        FeatureLevel::OLDEST
    } else {
        member.feature_level
    }
}

/// Returns the newest level that all members support. For a member that is down, the level from its
/// last registration is used.
pub(crate) fn common(members: &[Arc<NodeView>]) -> FeatureLevel {
    members.iter().map(|member| supported_by(member)).min().unwrap_or_default()
}

/// Returns a command that raises the level, if all members support one above `cluster`.
pub(crate) fn raise(cluster: FeatureLevel, members: &[Arc<NodeView>]) -> Option<RaiseLevel> {
    let level = common(members);
    let incarnations = || members.iter().map(|member| (member.id, member.incarnation)).collect();
    (level > cluster).then(|| RaiseLevel { level, members: incarnations() })
}

/// Returns a message for the operator if members keep the cluster below [`FeatureLevel::OLDEST`].
pub(crate) fn obstacle(cluster: FeatureLevel, members: &[Arc<NodeView>]) -> Option<String> {
    let oldest = FeatureLevel::OLDEST;
    let outdated = members.iter().filter(|member| supported_by(member) < oldest);
    let names: Vec<&str> = outdated.map(|member| member.name.as_str()).collect();
    (cluster < oldest && !names.is_empty()).then(|| {
        format!(
            "the cluster is at feature level {cluster}, but this version needs level {oldest}: restart {} \
             with version 0.3.0 or later and without max_feature_level; to avoid downtime, first \
             return this node to 0.3.0",
            names.join(", ")
        )
    })
}

/// Returns an error message if a node limited to level `max_level` cannot be a member of a cluster
/// at level `cluster`.
pub(crate) fn refusal(cluster: FeatureLevel, max_level: FeatureLevel) -> Option<String> {
    let remedy = if max_level < FeatureLevel::NEWEST {
        "raise or remove max_feature_level"
    } else {
        "upgrade this node"
    };
    (cluster > max_level).then(|| {
        format!(
            "the cluster is at feature level {cluster}, which cannot be lowered, but this node supports \
             levels up to {max_level}: {remedy}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::{Incarnation, NodeId};

    fn member(id: u64, level: u32) -> Arc<NodeView> {
        Arc::new(NodeView {
            id: NodeId(id),
            name: format!("n{id}").into(),
            storage: Default::default(),
            addresses: Default::default(),
            version: Default::default(),
            incarnation: Incarnation(id + 10),
            boot: Default::default(),
            up: id != 3,
            draining: false,
            min_log_position: None,
            promotion: Default::default(),
            feature_level: FeatureLevel(level),
        })
    }

    #[test]
    fn feature_level_rises_to_minimum_across_members() {
        let members = [member(1, 4), member(2, 2), member(3, 3)];
        let raised = raise(FeatureLevel(1), &members).unwrap();
        assert_eq!(raised.level, FeatureLevel(2));
        let incarnation_of = |id| (NodeId(id), Incarnation(id + 10));
        assert_eq!(raised.members, [incarnation_of(1), incarnation_of(2), incarnation_of(3)]);
        assert_eq!(raise(FeatureLevel(2), &members), None);
        assert_eq!(raise(FeatureLevel(3), &members), None);
    }

    #[test]
    fn unregistered_founder_allows_oldest_level_but_no_newer_one() {
        let oldest = FeatureLevel::OLDEST;
        let founder = Arc::new(NodeView { incarnation: Incarnation(0), ..(*member(3, 0)).clone() });
        let members = [member(1, oldest.0 + 1), founder];
        assert_eq!(raise(FeatureLevel::FIRST, &members).unwrap().level, oldest);
        assert_eq!(raise(oldest, &members), None);
        assert_eq!(obstacle(FeatureLevel::FIRST, &members), None);
    }

    #[test]
    fn members_below_oldest_level_block_raise_and_are_named() {
        let members = [member(1, 10), member(2, 9), member(3, 0)];
        assert_eq!(raise(FeatureLevel::FIRST, &members), None);
        let message = obstacle(FeatureLevel::FIRST, &members).unwrap();
        assert!(message.contains("restart n2, n3 with"), "{message}");
        assert!(message.ends_with("first return this node to 0.3.0"), "{message}");
    }

    #[test]
    fn level_refusal_suggests_next_step() {
        assert_eq!(refusal(FeatureLevel(1), FeatureLevel(1)), None);
        let held = refusal(FeatureLevel(1), FeatureLevel(0)).unwrap();
        assert!(held.contains("max_feature_level"), "{held}");
        let old = refusal(FeatureLevel(FeatureLevel::NEWEST.0 + 1), FeatureLevel::NEWEST).unwrap();
        assert!(old.contains("upgrade this node"), "{old}");
    }
}
