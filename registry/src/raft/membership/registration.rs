//! The task that keeps this node registered. It proposes `NodeUp` until that is applied, then
//! renews the lease, and registers again if the lease lapses.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use super::rollback_check::Participation;
use crate::{
    clock::{BootInstant, unix_now},
    commands::{Command, NodeUp},
    fatal::{FatalReason, FatalSender},
    leases::{
        node_lease::NodeLease,
        table::LeaseRenewal,
        withdrawal::{Stake, Withdrawal},
    },
    limits::LEASE_HEARTBEAT,
    model::{
        feature_level::FeatureLevel,
        ids::{BootCounter, Incarnation, LogIndex, RegistrationCounter, StorageId},
        node::Addresses,
    },
    raft::leader::client::{LeaderClient, ProposalResult},
    view::NodeView,
};

/// Delay before retrying a failed registration or heartbeat.
const RETRY: Duration = Duration::from_millis(100);

/// The next step after proposing a registration.
#[derive(Debug, PartialEq, Eq)]
enum NextStep {
    /// Check again shortly. The registration may still be applied, or there is no leader.
    Wait,
    /// The registration is committed at this index, so wait until this node has applied it.
    CatchUp(LogIndex),
    /// Register again with the next registration counter.
    RegisterAgain,
    /// Stop the node with this human-readable reason, because a retry would also be rejected.
    Stop(String),
}

/// Interprets a rejected registration, given this node's record in the local replica.
fn after_refusal(
    known: Option<&NodeView>,
    storage: StorageId,
    boot: BootCounter,
    reason: String,
) -> NextStep {
    match known {
        Some(known) if known.storage != storage => NextStep::Stop(reason),
        Some(known) if known.boot > boot => NextStep::Stop(format!(
            "{reason}: the cluster has seen boot {} of this data directory, but its boot counter is {boot}. \
             The disk was rolled back and must be treated as lost: remove this node (rollcall nodes remove \
             {name}), then start it with an empty data directory and run `rollcall nodes admit {name}`",
            known.boot,
            name = known.name
        )),
        Some(known) if known.boot == boot => NextStep::RegisterAgain,
        // The local replica is behind. Decide again once it has caught up.
        Some(_) | None => NextStep::Wait,
    }
}

pub(crate) struct RegistrationTask {
    pub(crate) leader: LeaderClient,
    pub(crate) lease: Arc<NodeLease>,
    /// Notified when an applied entry changes this node's registration.
    pub(crate) changed: Arc<Notify>,
    pub(crate) storage: StorageId,
    pub(crate) boot: BootCounter,
    pub(crate) addresses: Addresses,
    pub(crate) version: String,
    /// The newest feature level that this node accepts.
    pub(crate) feature_level: FeatureLevel,
    pub(crate) fatal: FatalSender,
    /// Delays registration until peers have confirmed that this node's disk was not rolled back.
    pub(crate) participation: Participation,
}

impl RegistrationTask {
    /// Runs until the task is aborted or the cluster rejects the node permanently.
    pub(crate) async fn run(self) {
        self.participation.allowed().await;
        let mut registration = RegistrationCounter(1);
        let mut registered_as = Incarnation(0);
        let mut committed_at = LogIndex(0);
        // A heartbeat does not wait for the previous one, whose late response still extends the lease.
        let mut renewals = FuturesUnordered::new();
        let mut withdrawal = Withdrawal::default();
        loop {
            let incarnation = self.lease.incarnation();
            if registered_as != Incarnation(0) && incarnation != registered_as {
                registration.0 += 1;
            }
            registered_as = incarnation;
            let impairment = self.leader.health.impairment();
            let delay = if !withdrawal.wants_lease(impairment, self.stake(incarnation), BootInstant::now()) {
                RETRY
            } else if incarnation != Incarnation(0) {
                renewals.push(self.renew_lease(incarnation));
                LEASE_HEARTBEAT
            } else if self.leader.view.cluster_id().is_none()
                || self.leader.view.applied_index() < committed_at
            {
                // The cluster's first command or the last registration has not been applied yet.
                RETRY
            } else {
                match self.register(registration).await {
                    NextStep::Wait => {}
                    NextStep::CatchUp(index) => committed_at = index,
                    NextStep::RegisterAgain => registration.0 += 1,
                    NextStep::Stop(reason) => return self.fatal.stop(FatalReason::Refused(reason)),
                }
                RETRY
            };
            let mut next = Instant::now() + delay;
            loop {
                tokio::select! {
                    biased;
                    Some(is_renewed) = renewals.next() => if !is_renewed && renewals.is_empty() {
                        next = next.min(Instant::now() + RETRY);
                    },
                    // `Notify` stores a permit, so a notification sent earlier in this iteration is not
                    // lost and ends the wait immediately.
                    () = self.changed.notified() => break,
                    () = sleep_until(next) => break,
                }
            }
        }
    }

    fn stake(&self, incarnation: Incarnation) -> Stake {
        if incarnation == Incarnation(0) {
            Stake::Nothing
        } else if self.leader.view.sessions_of(self.leader.consensus.member_id().node) == 0 {
            Stake::Registration
        } else {
            Stake::Sessions
        }
    }

    async fn register(&self, registration: RegistrationCounter) -> NextStep {
        let up = NodeUp {
            node: self.leader.consensus.member_id().node,
            storage: self.storage,
            boot: self.boot,
            registration,
            addresses: self.addresses.clone(),
            version: self.version.as_str().into(),
            at: unix_now(),
            feature_level: self.feature_level,
        };
        match self.leader.propose_anywhere(&Arc::new(Command::NodeUp(up))).await {
            Ok(ProposalResult::Committed(index)) => {
                tracing::info!(%index, %registration, "registered");
                return NextStep::CatchUp(index);
            }
            Ok(ProposalResult::Rejected(reason)) => {
                tracing::warn!(reason, %registration, "the cluster rejected this node's registration");
                let known = self.leader.view.node(self.leader.consensus.member_id().node);
                return after_refusal(known.as_deref(), self.storage, self.boot, reason);
            }
            Ok(ProposalResult::RecordRejected(_)) => {}
            Err(error) => tracing::debug!(%error, "failed to register; will retry"),
        }
        NextStep::Wait
    }

    /// Sends one heartbeat and returns whether it has renewed the lease.
    async fn renew_lease(&self, incarnation: Incarnation) -> bool {
        let sent = BootInstant::now();
        match self.leader.renew_lease(incarnation).await {
            Ok(Some(LeaseRenewal::Granted(ttl))) => {
                self.lease.renewed(incarnation, sent, ttl);
                return true;
            }
            // The `NodeDown` entry will be applied here shortly. Stop using the rest of the lease
            // right away.
            Ok(Some(LeaseRenewal::Lapsed)) => self.lease.refused(incarnation),
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, "failed to renew the lease"),
        }
        false
    }
}
