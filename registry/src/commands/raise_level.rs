//! The `RaiseLevel` command.

use std::{collections::BTreeSet, fmt};

use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::{CodecError, incarnation_from_proto, incarnation_to_proto},
    model::{
        event::Event,
        feature_level::FeatureLevel,
        ids::{DeviceCommandId, Incarnation, LogIndex, NodeId},
        refusal::CommandRefusal,
        state::{Applied, State},
    },
};

/// Raises the cluster's feature level. This is irreversible: nodes then write data that older
/// versions cannot read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaiseLevel {
    pub level: FeatureLevel,
    /// Every member, with the incarnation in which it reported support for `level`.
    pub members: Vec<(NodeId, Incarnation)>,
}

impl fmt::Display for RaiseLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "feature level {}", self.level)
    }
}

impl LogCommand for RaiseLevel {
    type Message = proto::RaiseLevel;

    fn to_proto(&self) -> proto::RaiseLevel {
        proto::RaiseLevel {
            level: self.level.0,
            members: self.members.iter().map(incarnation_to_proto).collect(),
        }
    }

    fn from_proto(message: proto::RaiseLevel) -> Result<Self, CodecError> {
        Ok(Self {
            level: FeatureLevel(message.level),
            members: message.members.iter().map(incarnation_from_proto).collect(),
        })
    }

    /// Rejects the command if a member has joined or restarted since it was proposed, because that
    /// member may be running an older version.
    ///
    /// The members' reported levels are deliberately not checked again. A version that predates
    /// feature levels may have dropped the reported levels from a snapshot, and replicas would then
    /// disagree about the cluster's level.
    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        if self.level <= state.founded()?.feature_level {
            return Ok(Applied::default());
        }
        let checked: BTreeSet<_> = self.members.iter().copied().collect();
        let mut members = state.nodes.values().map(|node| (node.view.id, node.view.incarnation));
        if let Some((newcomer, _)) = members.find(|member| !checked.contains(member)) {
            return Err(CommandRefusal::NotJudged(newcomer));
        }
        let cluster = state.founded()?;
        if cluster.feature_level < FeatureLevel::QUOTAS && self.level >= FeatureLevel::QUOTAS {
            cluster.command_id_base = DeviceCommandId::base_of(cluster.id);
        }
        cluster.feature_level = self.level;
        state.publish_cluster();
        Ok(Applied::with(vec![Event::LevelRaised { level: self.level }]))
    }

    fn level_of(message: &proto::RaiseLevel) -> FeatureLevel {
        FeatureLevel(message.level)
    }
}
