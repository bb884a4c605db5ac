//! Drives a node's startup: polls the join list, founds or joins a cluster, and waits until the
//! node is registered. The decisions are made in `crate::membership::bootstrap`.

use std::{collections::BTreeMap, future::Future, sync::Arc};

use futures::future::join_all;
use rollcall_proto::{
    peer::{self, join_response, membership_service_client::MembershipServiceClient},
    storage,
};
use rollcall_transport::Connector;
use tonic::{Code, Status};

use super::member_id::MemberId;
use crate::{
    clock::BootInstant,
    codec,
    commands::{FoundCluster, FoundingMember},
    limits::{JOIN_EVERY, JOIN_TIMEOUT},
    membership::{
        bootstrap::{BootstrapStep, PeerDescription, next_step},
        founding::{Founding, founding_to_proto},
        level,
    },
    model::{
        feature_level::FeatureLevel,
        ids::{ClusterId, NodeId, StorageId},
    },
    raft::{
        consensus::Consensus,
        network::{
            peer_channel::{self, PeerChannel},
            peer_context::PeerContext,
        },
        node,
        type_config::Member,
    },
    registry::Registry,
    rng,
    start_error::StartError,
};

/// Founds or joins a cluster, then waits until this node is registered and may serve.
pub(crate) async fn join(registry: &Registry) -> Result<(), StartError> {
    let inner = &registry.inner;
    let context = PeerContext { inner: Arc::clone(inner) };
    let mut bootstrap = Bootstrap { context, last_logged: String::new() };
    bootstrap.find_cluster().await?;
    let raft_node = node::start_once(inner).await?;
    let member_id = raft_node.member_id();
    bootstrap.check_cluster(member_id).await?;
    if let Some(founding) = inner.directory.founding()
        && founding.candidate == inner.directory.name()
    {
        bootstrap.found(&founding, &raft_node.leader.consensus).await;
    }
    bootstrap.wait_registered(member_id).await?;
    inner.reported.by_id.lock().clear();
    inner.directory.joined(member_id)?;
    wait_for_level(registry).await
}

/// Waits until the cluster is at a feature level at which this version can serve, and the leader
/// has no reason to raise it.
async fn wait_for_level(registry: &Registry) -> Result<(), StartError> {
    let mut last_logged = None;
    let view = &registry.inner.view;
    while view.feature_level() < level::common(&view.nodes()).max(FeatureLevel::OLDEST) {
        let obstacle = registry.level_obstacle();
        if obstacle.is_some() && obstacle != last_logged {
            tracing::warn!(reason = obstacle, "this node cannot serve yet");
            last_logged = obstacle;
        }
        tokio::select! {
            biased;
            reason = registry.fatal() => return Err(StartError::Refused(reason.to_string())),
            () = tokio::time::sleep(JOIN_EVERY / 10) => {}
        }
    }
    Ok(())
}

/// Logged when a removed node has `bootstrap_expect = 1`. If its join list contains only itself, it
/// would otherwise found a second cluster without ever contacting the first.
const MUST_JOIN: &str = "this node was removed from a cluster and will not found a new one: add a member's \
                         address to `join`, or start with an empty data directory to found a new cluster";

struct Bootstrap {
    context: PeerContext,
    /// The last logged reason for waiting, to avoid repeating it every round.
    last_logged: String,
}

impl Bootstrap {
    /// Runs until the identity file contains a cluster id. The caller then starts Raft.
    ///
    /// # Errors
    /// Fails on an error that retrying cannot resolve.
    async fn find_cluster(&mut self) -> Result<(), StartError> {
        loop {
            if self.context.inner.directory.member_id().is_some() {
                return Ok(());
            }
            let (answers, denial) = self.describe_peers().await;
            let expect = self.context.inner.config.bootstrap_expect;
            let must_join = expect == 1 && self.context.inner.directory.was_member();
            let step = next_step(&self.context.describe(), if must_join { 0 } else { expect }, &answers);
            let is_denied = denial.is_some();
            // A peer that refuses this node may have a cluster, so do not found a second one.
            match denial
                .filter(|_| !matches!(step, BootstrapStep::Join { .. }))
                .map_or(step, BootstrapStep::Wait)
            {
                BootstrapStep::Join { addresses } => self.try_members(addresses).await?,
                BootstrapStep::Propose(members) => self.propose(&members)?,
                BootstrapStep::Wait(_) if must_join && !is_denied => self.log_wait(MUST_JOIN.to_owned()),
                BootstrapStep::Wait(reason) => self.log_wait(reason),
                BootstrapStep::Stop(reason) => return Err(StartError::Refused(reason)),
            }
            tokio::time::sleep(JOIN_EVERY).await;
        }
    }

    /// Checks that no node in the join list belongs to a different cluster.
    ///
    /// # Errors
    /// Fails if one does, which means that either the join list or the data directory is wrong.
    async fn check_cluster(&self, member_id: MemberId) -> Result<(), StartError> {
        for (address, answer) in self.describe_peers().await.0 {
            let other = answer.and_then(|it| it.member_of).map(|(cluster, _)| cluster);
            if let Some(other) = other.filter(|other| *other != member_id.cluster) {
                return Err(StartError::Refused(format!(
                    "{address} belongs to cluster {other}, but this node's data directory belongs to cluster \
                     {}: fix the join list, or start with an empty data directory to join that cluster",
                    member_id.cluster
                )));
            }
        }
        Ok(())
    }

    /// Runs on the node that proposed the cluster: collects the consent of every founding member,
    /// then initializes Raft with all of them as voters.
    async fn found(&mut self, founding: &Founding, consensus: &Consensus) {
        while !consensus.is_initialized().await {
            let members =
                founding.cluster.members.iter().filter(|it| it.name != self.context.inner.directory.name());
            let asked = members.map(|member| {
                request_consent(&self.context.inner.config.connector, &member.addresses.peer, founding)
            });
            let refused: Vec<String> = join_all(asked).await.into_iter().filter_map(Result::err).collect();
            if refused.is_empty() {
                let voters = founding.cluster.members.iter().map(|member| {
                    let peer_addr = member.addresses.peer.clone();
                    (member.node.0, Member { name: member.name.to_string(), peer_addr })
                });
                if let Err(error) = consensus.initialize(voters.collect::<BTreeMap<_, _>>()).await {
                    tracing::error!(%error, "failed to initialise the cluster");
                }
                return;
            }
            self.log_wait(format!("waiting for consent to found the cluster: {}", refused.join("; ")));
            tokio::time::sleep(JOIN_EVERY).await;
        }
    }

    /// Waits until this node's registration has been applied and the leader has granted it a lease.
    ///
    /// # Errors
    /// Fails if the cluster rejects the node.
    async fn wait_registered(&mut self, member_id: MemberId) -> Result<(), StartError> {
        let inner = Arc::clone(&self.context.inner);
        let registered = async {
            while inner.view.cluster_id() != Some(member_id.cluster) || !inner.lease.held(BootInstant::now())
            {
                self.log_wait("waiting for the cluster to accept this node's registration".to_owned());
                tokio::time::sleep(JOIN_EVERY / 10).await;
            }
        };
        tokio::select! {
            biased;
            () = registered => Ok(()),
            reason = inner.fatal.stopped() => Err(StartError::Refused(reason.to_string())),
        }
    }

    fn log_wait(&mut self, reason: String) {
        if self.last_logged != reason {
            tracing::info!(reason, "not in a cluster yet");
            self.last_logged = reason;
        }
    }

    /// Returns each peer's description, and the reason if one has not admitted this node.
    async fn describe_peers(&self) -> (Vec<(String, Option<PeerDescription>)>, Option<String>) {
        let config = &self.context.inner.config;
        // A node that founds a cluster alone does not need to list itself in `join`.
        let itself =
            (config.join.is_empty() && config.bootstrap_expect == 1).then_some(&config.advertise.peer);
        let addresses = config.join.iter().chain(itself);
        let asked = addresses.clone().map(|address| async move {
            // Behind NAT, a node may be unable to reach its own advertised address.
            if *address == config.advertise.peer {
                return Ok(self.context.offer());
            }
            request_description(&config.connector, address).await.map(description)
        });
        let responses = join_all(asked).await;
        let mut errors = responses.iter().filter_map(|response| response.as_ref().err());
        let denial = errors.find(|error| error.code() == Code::PermissionDenied);
        let denial = denial.map(|error| error.message().to_owned());
        let answers = responses.into_iter().map(|response| response.ok().flatten());
        (addresses.cloned().zip(answers).collect(), denial)
    }

    /// Creates a proposal and consents to it. [`Self::found`] collects the other members' consent.
    fn propose(&mut self, members: &[PeerDescription]) -> Result<(), StartError> {
        let feature_level = members.iter().map(|member| member.feature_level).min().unwrap_or_default();
        let members = (1..).zip(members).map(|(id, member)| FoundingMember {
            node: NodeId(id),
            name: member.name.as_str().into(),
            storage: member.storage,
            addresses: member.addresses.clone(),
        });
        let founding = Founding {
            candidate: self.context.inner.directory.name().to_owned(),
            feature_level,
            cluster: FoundCluster {
                cluster_id: ClusterId(rng::random()),
                members: members.collect(),
                token_key: rng::random(),
                epoch_base: 0,
                registration: self.context.inner.config.registration,
            },
        };
        tracing::info!(cluster = %founding.cluster.cluster_id, "proposing to found a cluster");
        self.context.inner.directory.consent(&founding)?;
        Ok(())
    }

    /// Tries each member in turn, because the first may be partitioned from the leader.
    async fn try_members(&mut self, members: Vec<String>) -> Result<(), StartError> {
        for member in members {
            self.request_join(member).await?;
            if self.context.inner.directory.member_id().is_some() {
                return Ok(());
            }
        }
        Ok(())
    }

    async fn request_join(&mut self, member: String) -> Result<(), StartError> {
        let mut address = member.clone();
        // Follow a few redirects to the leader. If leadership keeps changing, the next round
        // retries.
        for _ in 0..3 {
            match self.join_at(&address).await {
                Ok(Some(join_response::Result::Admitted(admitted))) => {
                    return self.admitted(&admitted, address);
                }
                Ok(Some(join_response::Result::Refused(reason))) => return Err(StartError::Refused(reason)),
                Ok(Some(join_response::Result::LeaderAddr(leader))) if !leader.is_empty() => address = leader,
                Ok(Some(join_response::Result::Wait(reason))) => {
                    self.log_wait(reason);
                    return Ok(());
                }
                Ok(_) => {
                    self.log_wait(format!("{member} has no leader yet"));
                    return Ok(());
                }
                Err(error) => {
                    self.log_wait(format!("failed to join through {address}: {error}"));
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    async fn join_at(&self, address: &str) -> Result<Option<join_response::Result>, String> {
        let request = peer::JoinRequest {
            name: self.context.inner.directory.name().to_owned(),
            storage_id: self.context.inner.directory.storage().to_bytes().to_vec().into(),
            addresses: Some(codec::addresses_to_proto(&self.context.inner.config.advertise)),
            feature_level: self.context.inner.config.max_feature_level.0,
            ephemeral: self.context.inner.config.ephemeral,
            was_member: self.context.inner.directory.was_member(),
        };
        let connector = &self.context.inner.config.connector;
        let response = ask(connector, address, |mut client| async move { client.join(request).await }).await;
        Ok(response.map_err(|error| error.message().to_owned())?.result)
    }

    fn admitted(&self, admitted: &peer::Admitted, leader_addr: String) -> Result<(), StartError> {
        let cluster = ClusterId::from_bytes(&admitted.cluster_id)
            .ok_or_else(|| StartError::Refused("the cluster sent a malformed join response".to_owned()))?;
        let member_id = MemberId { cluster, node: NodeId(admitted.node_id) };
        tracing::info!(cluster = %member_id.cluster, node = %member_id.node, "admitted to the cluster");
        // The leader is about to send the log, and may not be in `join`. Its id is not known yet.
        let leader = storage::Member { name: String::new(), peer_addr: leader_addr };
        self.context.inner.reported.by_id.lock().insert(0, leader);
        Ok(self.context.inner.directory.joined(member_id)?)
    }
}

async fn request_consent(connector: &Connector, address: &str, founding: &Founding) -> Result<(), String> {
    let request = peer::ConsentRequest { founding: Some(founding_to_proto(founding)) };
    let asked = ask(connector, address, |mut client| async move { client.consent(request).await });
    let response = asked.await.map_err(|error| error.message().to_owned())?;
    if response.consented { Ok(()) } else { Err(response.reason) }
}

/// Sends `Describe` to `address`. Returns `None` if there is no valid response.
pub(crate) async fn describe(connector: &Connector, address: &str) -> Option<PeerDescription> {
    description(request_description(connector, address).await.ok()?)
}

pub(super) async fn request_description(
    connector: &Connector,
    address: &str,
) -> Result<peer::DescribeResponse, Status> {
    let asked =
        ask(connector, address, |mut client| async move { client.describe(peer::DescribeRequest {}).await });
    asked.await.inspect_err(|error| tracing::debug!(error = error.message(), "failed to query a peer"))
}

/// Returns `None` if the response is malformed.
fn description(response: peer::DescribeResponse) -> Option<PeerDescription> {
    Some(PeerDescription {
        name: response.name,
        storage: StorageId::from_bytes(&response.storage_id)?,
        addresses: codec::addresses_from_proto(response.addresses),
        member_of: ClusterId::from_bytes(&response.cluster_id).map(|id| (id, NodeId(response.node_id))),
        consented_to: (!response.consented_to.is_empty()).then_some(response.consented_to),
        feature_level: FeatureLevel(response.feature_level),
    })
}

/// Sends one request over a new connection. These requests are rare, and the id of the node at
/// `address` is not known, so they do not use the cached channels.
async fn ask<T, F>(
    connector: &Connector,
    address: &str,
    request: impl FnOnce(MembershipServiceClient<PeerChannel>) -> F,
) -> Result<T, Status>
where
    F: Future<Output = Result<tonic::Response<T>, Status>>,
{
    let asking = async {
        let channel = peer_channel::connect(connector, address).await;
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        request(MembershipServiceClient::new(channel)).await.map(tonic::Response::into_inner)
    };
    let answered = tokio::time::timeout(JOIN_TIMEOUT, asking).await;
    let answered = answered.unwrap_or_else(|_| Err(Status::deadline_exceeded("request timed out")));
    answered.map_err(|error| Status::new(error.code(), format!("{address}: {}", error.message())))
}
