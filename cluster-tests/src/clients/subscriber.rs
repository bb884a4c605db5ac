//! A client that subscribes to device events and counts lost ones.

use std::fmt;

use anyhow::{Context, ensure};
use rollcall_proto::api::{
    Event, SubscribeEventsRequest, SubscribeEventsResponse, event_service_client::EventServiceClient,
};
use tokio::time::timeout;
use tonic::Streaming;

use crate::{HEAL_TIMEOUT, Node};

/// An event subscription on one node.
pub struct Subscriber {
    node: String,
    events: Streaming<SubscribeEventsResponse>,
    lost: u64,
}

impl fmt::Debug for Subscriber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscriber").field("node", &self.node).finish_non_exhaustive()
    }
}

impl Subscriber {
    /// Subscribes and waits until the subscription is active.
    pub async fn new(node: &Node, request: SubscribeEventsRequest) -> anyhow::Result<Self> {
        let mut client = EventServiceClient::new(node.api()?.channel);
        let mut events = client.subscribe_events(request).await?.into_inner();
        let first = events.message().await?;
        ensure!(
            first == Some(SubscribeEventsResponse::default()),
            "unexpected first message from {}: {first:?}",
            node.name
        );
        Ok(Self { node: node.name.clone(), events, lost: 0 })
    }

    /// Subscribes to a topic of a group's devices.
    pub async fn to_topic(node: &Node, group: &str, topic: &str) -> anyhow::Result<Self> {
        let request =
            SubscribeEventsRequest { group: group.into(), topic: topic.into(), ..Default::default() };
        Self::new(node, request).await
    }

    /// Receives the next message. Returns `None` if it only reports lost events.
    pub async fn message(&mut self) -> anyhow::Result<Option<Event>> {
        let next = timeout(HEAL_TIMEOUT, self.events.message()).await;
        let next = next.with_context(|| format!("timed out waiting for an event from {}", self.node))??;
        let SubscribeEventsResponse { event, lost, .. } = next.context("the subscription has ended")?;
        self.lost += lost;
        Ok(event)
    }

    /// Receives the next event, skipping loss reports.
    pub async fn next(&mut self) -> anyhow::Result<Event> {
        loop {
            if let Some(event) = self.message().await? {
                return Ok(event);
            }
        }
    }

    /// Receives the given number of events.
    pub async fn take(&mut self, events: usize) -> anyhow::Result<Vec<Event>> {
        let mut taken = Vec::new();
        while taken.len() < events {
            let next = self.next().await;
            taken.push(next.with_context(|| format!("received only {} of {events} events", taken.len()))?);
        }
        Ok(taken)
    }

    /// Reads until delivered and lost events add up to `emitted`, and fails if they exceed it.
    /// Returns the delivered events.
    pub async fn account_for(&mut self, emitted: u64) -> anyhow::Result<Vec<Event>> {
        let (mut delivered, lost_before) = (Vec::new(), self.lost);
        loop {
            let (count, lost) = (delivered.len() as u64, self.lost - lost_before);
            let balance =
                || format!("{emitted} events were emitted, {count} delivered and {lost} counted as lost");
            ensure!(count + lost <= emitted, balance());
            if count + lost == emitted {
                return Ok(delivered);
            }
            delivered.extend(self.message().await.with_context(balance)?);
        }
    }

    /// Returns the number of events that the node has reported as lost.
    pub fn lost(&self) -> u64 {
        self.lost
    }
}
