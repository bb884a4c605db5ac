//! Device events, with subscribers that read them and subscribers that do not.

use std::{sync::Arc, time::Duration};

use rollcall_proto::api::SubscribeEventsRequest;
use tokio::time::sleep;

use super::{mqtt, tally::ChurnEvent, targets::Targets};
use crate::{Subscriber, TestDevice, pattern};

/// The topic on which all devices publish.
pub(super) const TOPIC: &str = "reading";
const EMIT_INTERVAL: Duration = Duration::from_secs(3);
const PAYLOAD_BYTES: usize = 200;

/// Emits events forever.
pub(super) async fn emit(device: &TestDevice) {
    loop {
        sleep(EMIT_INTERVAL).await;
        // This fails while the device is between connections.
        let _ = device.emit(TOPIC, pattern(PAYLOAD_BYTES));
    }
}

/// Reads events from a new queue on one node, beside a subscriber that reads nothing.
pub(super) async fn subscribe(targets: Arc<Targets>, round: u64) -> anyhow::Result<()> {
    let node = targets.node(round);
    let _stalled = Subscriber::new(node, SubscribeEventsRequest::default()).await?;
    let request =
        SubscribeEventsRequest { topic: TOPIC.into(), queue: format!("queue-{round}"), ..Default::default() };
    let mut subscriber = Subscriber::new(node, request).await?;
    loop {
        let is_mqtt = subscriber.next().await?.groups == [mqtt::GROUP];
        targets.tally.add(if is_mqtt { ChurnEvent::MqttEvent } else { ChurnEvent::AgentEvent });
    }
}
