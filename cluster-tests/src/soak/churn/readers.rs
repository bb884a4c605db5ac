//! Read load: watching and listing devices, and scraping metrics.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use rollcall_proto::api::{ListDevicesRequest, ListGroupsRequest, WatchDevicesRequest, WatchDevicesResponse};
use tonic::Streaming;

use super::{
    tally::ChurnEvent,
    targets::{GROUP, Targets},
};
use crate::Api;

/// The delay between rounds of reads.
const READ_EVERY: Duration = Duration::from_secs(1);
/// The number of concurrent watchers. They stop reading after their first message, to check that
/// nodes do not buffer more for stalled watchers.
const WATCHERS: usize = 8;

/// Reads from each node in turn, forever.
pub(super) async fn read(targets: Arc<Targets>) {
    let mut watchers = VecDeque::new();
    for number in 0.. {
        targets.pause(READ_EVERY).await;
        if let Ok(api) = targets.api(number)
            && let Ok(watcher) = read_once(&api).await
        {
            // The new watcher replaces the oldest.
            watchers.push_front(watcher);
            watchers.truncate(WATCHERS);
            targets.tally.add(ChurnEvent::Read);
        }
        for node in &targets.nodes {
            if node.metrics().await.is_ok() {
                targets.tally.add(ChurnEvent::Scraped);
            }
        }
    }
}

async fn read_once(api: &Api) -> Result<Streaming<WatchDevicesResponse>, tonic::Status> {
    let mut registry = api.registry.clone();
    let mut changes = registry.watch_devices(WatchDevicesRequest::default()).await?.into_inner();
    changes.message().await?;
    registry.list_devices(ListDevicesRequest { group: GROUP.into(), ..Default::default() }).await?;
    registry.list_groups(ListGroupsRequest::default()).await?;
    Ok(changes)
}
