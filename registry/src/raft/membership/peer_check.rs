//! Checks a peer's certificate against the members that this node knows of. The rules are in
//! `crate::membership::admission`.
//!
//! A node that is joining or was down must accept a leader that its replica does not list yet. When
//! it refuses a certificate while it has no lease, it therefore asks the peers that it already trusts
//! for the current members, and the leader's next attempt succeeds.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use parking_lot::Mutex;
use rollcall_proto::storage::Member;
use rollcall_transport::PeerCertificate;
use tokio::{sync::Semaphore, time::sleep};
use tonic::Status;

use super::{bootstrap::request_description, member_id::removed};
use crate::{
    handle::Registrar,
    limits::MEMBERS_LOOKUP_EVERY,
    membership::admission::{self, NotAdmitted},
    model::{
        feature_level::FeatureLevel,
        ids::{ClusterId, NodeId},
    },
    registry::Registry,
};

/// The members that other nodes have reported.
pub(crate) struct ReportedMembers {
    pub(super) by_id: Mutex<BTreeMap<u64, Member>>,
    lookup: Arc<Semaphore>,
}

impl Default for ReportedMembers {
    fn default() -> Self {
        Self { by_id: Mutex::default(), lookup: Arc::new(Semaphore::new(1)) }
    }
}

impl Registry {
    /// Checks that a certificate from the peer CA belongs to a member or to a node that may join.
    ///
    /// # Errors
    /// See [`NotAdmitted`].
    pub fn check_peer(&self, certificate: &PeerCertificate) -> Result<(), NotAdmitted> {
        let (view, config) = (&self.inner.view, &self.inner.config);
        // Below this level nobody can admit a node. The lease shows that the level is current.
        if view.feature_level() < FeatureLevel::V0_4 && self.lease_held() {
            return Ok(());
        }
        let covers = |name: &str| match name.strip_prefix('*').filter(|domain| domain.starts_with('.')) {
            Some(domain) => certificate.dns_names.iter().any(|covered| covered.ends_with(domain)),
            None => certificate.covers(name),
        };
        let members = self.known_members();
        let configured = config.join.iter().chain([&config.advertise.peer]);
        let checked = admission::check(covers, &members, &view.admissions(), configured);
        if checked.is_err() && !self.lease_held() {
            self.look_up_members(members);
        }
        checked
    }

    /// Returns the status that makes the node `source` stop, if it has been removed.
    pub fn removal_notice(&self, source: NodeId) -> Option<Status> {
        self.inner.view.was_removed(source).then(|| removed(source))
    }

    /// Returns the members in the replica, and those that it has not applied yet.
    fn known_members(&self) -> Vec<Member> {
        let view = &self.inner.view;
        let mut members = self.inner.reported.by_id.lock().clone();
        if let Some(raft_node) = self.inner.raft_node.get() {
            let metrics = raft_node.leader.consensus.metrics();
            members.extend(metrics.membership_config.nodes().map(|(id, member)| {
                (*id, Member { name: member.name.clone(), peer_addr: member.peer_addr.clone() })
            }));
        }
        members.retain(|id, _| !view.was_removed(NodeId(*id)));
        members.extend(view.peer_addresses());
        members.into_values().collect()
    }

    fn look_up_members(&self, known: Vec<Member>) {
        let inner = Arc::clone(&self.inner);
        let permit = Arc::clone(&inner.reported.lookup).try_acquire_owned();
        let (Some(me), Ok(permit)) = (inner.directory.member_id(), permit) else { return };
        tokio::spawn(async move {
            let addresses = known.iter().map(|member| &member.peer_addr).chain(&inner.config.join);
            let asked = addresses.map(|address| request_description(&inner.config.connector, address));
            for response in join_all(asked).await.into_iter().flatten() {
                if ClusterId::from_bytes(&response.cluster_id) == Some(me.cluster) {
                    inner.reported.by_id.lock().extend(response.members);
                }
            }
            inner.reported.by_id.lock().retain(|id, _| !inner.view.was_removed(NodeId(*id)));
            drop(inner);
            sleep(MEMBERS_LOOKUP_EVERY).await;
            drop(permit);
        });
    }
}
