//! The rollback check protocol.
//!
//! Before a restarted node participates in Raft, a quorum of voters (counting the node itself) must
//! confirm that its disk has not been rolled back. Until then it does not vote, campaign, accept
//! entries or register. A single peer that detects a rollback stops the node. The comparison itself
//! is in `crate::membership::rollback`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::future::join_all;
use rollcall_proto::peer::{self, compare_response};

use super::bootstrap::describe;
use crate::{
    fatal::{FatalReason, FatalSender},
    limits::{JOIN_TIMEOUT, ROLLBACK_CHECK_EVERY},
    membership::{
        identity_file::IdentityFile,
        rollback::{self, DiskClaim, Expected},
    },
    model::ids::{BootCounter, LogIndex, NodeId, StorageId},
    raft::{
        consensus::{Consensus, DiskState},
        leader::client::LeaderClient,
    },
    runtime::watch,
    view::RegistryView,
};

/// While waiting for a quorum, log a message once per this many rounds.
const ROUNDS_PER_LOG_LINE: u64 = 25;

/// Whether this node may participate in Raft. Initially it may not. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Participation(watch::Sender<bool>);

impl Participation {
    pub(crate) fn new() -> Self {
        Self(watch::channel(false).0)
    }

    pub(crate) fn is_allowed(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until participation is allowed.
    pub(crate) async fn allowed(&self) {
        // The wait cannot fail, because `self` owns the sender.
        let _ = self.0.subscribe().wait_for(|allowed| *allowed).await;
    }

    fn allow(&self, consensus: &Consensus) {
        consensus.allow_elections();
        self.0.send_replace(true);
    }
}

/// A peer's verdict on this node's disk.
enum VoterResponse {
    Accepted,
    RolledBack(String),
    None,
}

/// The task that asks the peers to check this node's disk.
pub(crate) struct RollbackCheck {
    pub(crate) leader: LeaderClient,
    pub(crate) directory: Arc<IdentityFile>,
    /// The join list, needed if the log contains no members or only members that no longer exist.
    pub(crate) join: Vec<String>,
    /// This node's advertised peer address, which it may be unable to reach.
    pub(crate) own_address: String,
    pub(crate) participation: Participation,
    pub(crate) fatal: FatalSender,
}

impl RollbackCheck {
    /// Runs until this node is allowed to participate or must stop.
    pub(crate) async fn run(self) {
        let mut rounds = 0_u64;
        loop {
            match self.query_peers().await {
                Ok(true) => return self.participation.allow(&self.leader.consensus),
                Ok(false) => {}
                Err(reason) => return self.fatal.stop(FatalReason::Refused(reason)),
            }
            rounds += 1;
            if rounds.is_multiple_of(ROUNDS_PER_LOG_LINE) {
                tracing::info!(
                    "waiting for a quorum of voters to verify this node's disk: start the other voters, \
                     including any removed by scaling down, or see `rollcall cluster recover --help`"
                );
            }
            tokio::time::sleep(ROLLBACK_CHECK_EVERY).await;
        }
    }

    /// Queries all peers once. Returns whether a quorum accepted the disk state.
    ///
    /// # Errors
    /// Returns a human-readable reason if any peer detected a rollback.
    async fn query_peers(&self) -> Result<bool, String> {
        let Ok(disk) = self.leader.consensus.disk_state().await else { return Ok(false) };
        if !self.may_have_voted(&disk) {
            return Ok(true);
        }
        let me = self.leader.consensus.member_id().node;
        let claim = peer::CompareRequest {
            storage_id: self.directory.storage().to_bytes().to_vec().into(),
            boot_counter: self.directory.boot().0,
            vote_term: disk.vote_term,
            last_log_index: disk.last_log.0,
        };
        let peers = self.peers(&disk).await;
        let asked = peers
            .iter()
            .filter(|(id, _)| **id != me)
            .map(|(id, address)| self.ask(*id, address, claim.clone()));
        let mut accepted_by = BTreeSet::from([me.0]);
        for (id, answer) in join_all(asked).await {
            match answer {
                VoterResponse::Accepted => drop(accepted_by.insert(id.0)),
                VoterResponse::RolledBack(reason) => return Err(reason),
                VoterResponse::None => {}
            }
        }
        Ok(if disk.voters.is_empty() {
            // An empty log lists no voters, so accept the verdict of any one member. With an empty
            // join list there is no member to query.
            accepted_by.len() > 1 || self.join.is_empty()
        } else {
            disk.voters.iter().all(|voters| is_quorum(&accepted_by, voters))
        })
    }

    /// Returns whether an earlier process on this directory may have voted or acknowledged entries.
    fn may_have_voted(&self, disk: &DiskState) -> bool {
        let founding_is_pending = self.directory.founding().is_some() && disk.members.is_empty();
        self.directory.boot() > BootCounter(1) && !founding_is_pending
    }

    /// Returns the peers to query and their addresses: the latest membership in the log, plus any
    /// members found through the join list.
    async fn peers(&self, disk: &DiskState) -> BTreeMap<NodeId, String> {
        let cluster = self.leader.consensus.member_id().cluster;
        let registered =
            |id: NodeId, joined: &str| self.leader.address_of(id).unwrap_or_else(|| joined.to_owned());
        let members = disk.members.iter().map(|(id, joined)| (*id, registered(*id, joined)));
        let mut peers: BTreeMap<NodeId, String> = members.collect();
        let connector = self.leader.channels.connector();
        let others = self.join.iter().filter(|address| **address != self.own_address);
        let asked = others.map(|address| describe(connector, address));
        for found in join_all(asked).await.into_iter().flatten() {
            let Some((_, id)) = found.member_of.filter(|(of, _)| *of == cluster) else { continue };
            if let Some(registered) = peers.insert(id, found.addresses.peer.clone()) {
                self.leader.channels.moved(id, registered, found.addresses.peer);
            }
        }
        peers
    }

    async fn ask(&self, id: NodeId, address: &str, claim: peer::CompareRequest) -> (NodeId, VoterResponse) {
        let asked = tokio::time::timeout(JOIN_TIMEOUT, self.leader.compare_at(id, address, claim)).await;
        let answer = match asked {
            Ok(Ok(compare_response::Result::Agreed(_))) => VoterResponse::Accepted,
            Ok(Ok(compare_response::Result::Behind(reason))) => VoterResponse::RolledBack(reason),
            Ok(Err(error)) => {
                tracing::debug!(%id, address, %error, "rollback check request failed");
                VoterResponse::None
            }
            Err(_) => VoterResponse::None,
        };
        (id, answer)
    }
}

fn is_quorum(agreed: &BTreeSet<u64>, voters: &BTreeSet<u64>) -> bool {
    voters.intersection(agreed).count() > voters.len() / 2
}

/// Handles a rollback check request from the restarted node `source`.
pub(crate) fn compare(
    source: NodeId,
    request: &peer::CompareRequest,
    view: &RegistryView,
    consensus: &Consensus,
) -> compare_response::Result {
    let Some(node) = view.node(source) else {
        // This replica is behind and has no record of the node, so it has nothing to compare with.
        return compare_response::Result::Agreed(true);
    };
    let found = DiskClaim {
        storage: StorageId::from_bytes(&request.storage_id).unwrap_or_default(),
        boot: BootCounter(request.boot_counter),
        vote_term: request.vote_term,
        last_log: LogIndex(request.last_log_index),
    };
    let min_log_position = node.min_log_position.max(consensus.min_log_position(source));
    let expected = Expected { storage: node.storage, boot: node.boot, min_log_position };
    match rollback::check(&found, &expected) {
        Ok(()) => compare_response::Result::Agreed(true),
        Err(behind) => {
            tracing::warn!(node = %source, name = %node.name, %behind, "a restarted node's disk was rolled back");
            let name = &node.name;
            compare_response::Result::Behind(format!(
                "the disk of {name} (node {source}) was rolled back to an older state: {behind}. It may have \
                 lost votes and entries that the cluster relies on, so it must be treated as lost: remove \
                 the node (rollcall nodes remove {name}), then start it with an empty data directory and \
                 run `rollcall nodes admit {name}`"
            ))
        }
    }
}
