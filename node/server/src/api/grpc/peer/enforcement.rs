//! Makes a committed change of access take effect on all nodes before its request succeeds, and finds
//! nodes whose rules differ.

use rollcall_proto::peer::{EnforceAccessRequest, EnforceAccessResponse};
use rollcall_registry::{Registrar, Registry, model::ids::LogIndex};
use rollcall_router::Outcome;
use tokio::time::{Instant, sleep};
use tonic::{Code, Request, Response};

use super::other_nodes::{OtherNodes, Responses, StatusClient};
use crate::{
    access::AccessControl,
    api::{
        error::{Refusal, status::kind},
        grpc::convert::node_name,
    },
    limits::{ENFORCE_TIMEOUT, STORED_RULES_POLL_INTERVAL},
};

/// This node's access control, and a client for that of the other nodes. Cheap to clone.
#[derive(Clone)]
pub struct Enforcement {
    pub cluster: Registry,
    pub others: OtherNodes,
    pub access: AccessControl,
}

impl Enforcement {
    /// Waits until every node enforces the change at `index`, or is down. Returns the names of those
    /// that are down.
    ///
    /// # Errors
    /// Fails with `NOT_CONFIRMED` if a node keeps its lease but does not confirm.
    pub(crate) async fn confirm(&self, index: LogIndex) -> Result<Vec<String>, Refusal> {
        let unconfirmed = |problem: String| {
            let message = format!(
                "the change is stored, but may not be in effect on all nodes: {problem}; \
                 run `rollcall doctor`, and stop any node that does not recover"
            );
            Refusal::new(kind::NOT_CONFIRMED, message).with("outcome", Outcome::Executed.as_str())
        };
        self.access.enforce().await.map_err(|panicked| unconfirmed(panicked.to_string()))?;
        let until = Instant::now() + ENFORCE_TIMEOUT;
        loop {
            let missing = self.ask(index).await.unanswered;
            let nodes = self.cluster.view().nodes();
            let is_up = |name: &str| nodes.iter().any(|node| node.up && node.name == name);
            match missing.iter().find(|missing| is_up(&missing.node)) {
                None => return Ok(missing.into_iter().map(|missing| missing.node).collect()),
                Some(missing) if Instant::now() >= until => return Err(unconfirmed(missing.problem.clone())),
                Some(_) => sleep(STORED_RULES_POLL_INTERVAL).await,
            }
        }
    }

    /// Returns the names of the nodes that report other rules than this one's.
    pub(crate) async fn nodes_with_other_rules(&self) -> Vec<String> {
        let view = self.cluster.view();
        let (_, responses) = tokio::join!(self.access.enforce(), self.ask(view.applied_index()));
        let own = self.access.digest();
        let differs = |digest: &[u8]| !digest.is_empty() && digest != own;
        let others = responses.answers.into_iter().filter(|(_, answer)| differs(&answer.rules_digest));
        others.map(|(node, _)| node_name(node, view)).collect()
    }

    async fn ask(&self, index: LogIndex) -> Responses<EnforceAccessResponse> {
        let request = EnforceAccessRequest { min_index: index.0 };
        let ask = |mut client: StatusClient, request: Request<EnforceAccessRequest>| async move {
            match client.enforce_access(request).await {
                // During a rolling upgrade, nodes of 0.3 only poll for changes.
                Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(Default::default())),
                result => result,
            }
        };
        self.others.scan(|_| true, &request, ask).await
    }
}
