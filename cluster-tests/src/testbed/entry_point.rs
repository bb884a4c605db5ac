//! The entry point of a caller: one node, or the client library with all nodes.

use std::sync::Arc;

use rollcall_proto::{
    api::{InvokeRequest, Outcome},
    client::{CallError, Client},
};

use super::caller_ending;
use crate::{
    Api, Node,
    history::{CallOutcome, Ending},
};

/// The nodes that each caller is configured with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KnownNodes {
    /// Each caller uses a single node.
    OneNode,
    /// Each caller uses the client library with all nodes.
    AnyNode,
}

/// The entry point of one caller.
#[derive(Clone)]
pub(super) enum EntryPoint {
    Node(Box<Api>),
    Client(Client),
}

impl EntryPoint {
    /// Returns one entry point per node, or a single client for all nodes.
    pub(super) fn of(entry_points: KnownNodes, nodes: &[Arc<Node>]) -> anyhow::Result<Vec<Self>> {
        match entry_points {
            KnownNodes::OneNode => nodes.iter().map(|node| Ok(Self::Node(Box::new(node.api()?)))).collect(),
            KnownNodes::AnyNode => {
                let client = Client::builder(nodes.iter().map(|node| node.api_url())).build()?;
                Ok(vec![Self::Client(client)])
            }
        }
    }

    /// Returns the name under which the journal records this entry point.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Node(api) => &api.node,
            Self::Client(_) => "any",
        }
    }

    pub(super) async fn call(&self, request: InvokeRequest) -> Ending {
        match self {
            Self::Node(api) => caller_ending(api.call(request).await),
            Self::Client(client) => match client.invoke(request).await {
                Ok(answer) => caller_ending(Ok(answer)),
                Err(error) => failed(&error),
            },
        }
    }
}

fn failed(error: &CallError) -> Ending {
    let known = match error.outcome {
        Outcome::NotExecuted => CallOutcome::NotExecuted,
        Outcome::Executed => CallOutcome::Executed,
        Outcome::Unknown | Outcome::Unspecified => CallOutcome::Unknown,
    };
    Ending::Refused { code: error.code, reason: error.reason_name.to_string(), known }
}
