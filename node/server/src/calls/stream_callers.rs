//! Records who uses each stream through this node, for operators. Streams do not depend on this table.
//!
//! An entry shows only that a caller has recently sent a request. Its stream may have ended since, or
//! may never have existed, so readers confirm each entry with its device.

use std::{collections::HashMap, net::IpAddr, time::SystemTime};

use compact_str::CompactString;
use rollcall_proto::{api::OpenStream, peer::DescribeStreamsResponse};
use rollcall_registry::model::ids::DeviceKey;
use rollcall_router::Call;
use rollcall_session::{
    limits::STREAM_IDLE,
    stream::{Operation, Request, StreamId},
};
use tokio::time::Instant;

use crate::{
    limits::{LISTED_STREAMS, RECORDED_STREAMS},
    telemetry::Caller,
};

/// Has every field that decides whether a request reaches its stream, so that a request that does not
/// can neither replace nor remove the stream's entry.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Key {
    id: StreamId,
    device: DeviceKey,
    group: CompactString,
    action: CompactString,
}

#[derive(Debug)]
struct Entry {
    caller: CompactString,
    display_name: CompactString,
    address: Option<IpAddr>,
    request_id: CompactString,
    since: SystemTime,
    /// When the device has given the stream up, unless it has received requests through other nodes.
    expires: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct StreamCallers {
    entries: HashMap<Key, Entry>,
    next_sweep: Option<Instant>,
    /// The latest expiry of an entry that did not fit.
    incomplete_until: Option<Instant>,
}

impl StreamCallers {
    /// Records that `caller` has sent `request` in `call`.
    pub(super) fn record(&mut self, request: Request, call: &Call, caller: Caller<'_>, display_name: &str) {
        if self.next_sweep <= Some(call.arrived) {
            self.entries.retain(|_, entry| entry.expires > call.arrived);
            self.next_sweep = Some(call.arrived + STREAM_IDLE);
        }
        let device = DeviceKey::new(&call.namespace, call.device_id.as_deref().unwrap_or_default());
        let key = Key { id: request.id, device, group: call.group.clone(), action: call.action.clone() };
        let expires = call.deadline + STREAM_IDLE;
        if request.operation == Operation::Close {
            self.entries.remove(&key);
        } else if let Some(entry) = self.entries.get_mut(&key) {
            entry.expires = entry.expires.max(expires);
        } else if self.entries.len() < RECORDED_STREAMS {
            let entry = Entry {
                caller: caller.name.into(),
                display_name: display_name.into(),
                address: caller.address,
                request_id: call.request_id.clone(),
                since: SystemTime::now(),
                expires,
            };
            self.entries.insert(key, entry);
        } else {
            self.incomplete_until = self.incomplete_until.max(Some(expires));
        }
    }

    /// Returns the streams of `device`, with their secret IDs.
    pub(crate) fn describe(&self, device: &DeviceKey, now: Instant) -> DescribeStreamsResponse {
        let mut current =
            self.entries.iter().filter(|(key, entry)| key.device == *device && entry.expires > now);
        let streams = current.by_ref().take(LISTED_STREAMS).map(|(key, entry)| OpenStream {
            id: key.id.to_string(),
            group: key.group.to_string(),
            action: key.action.to_string(),
            caller: entry.caller.to_string(),
            display_name: entry.display_name.to_string(),
            address: entry.address.map(|address| address.to_string()).unwrap_or_default(),
            request_id: entry.request_id.to_string(),
            start_time: Some(entry.since.into()),
            confirmed: false,
        });
        let streams = streams.collect();
        DescribeStreamsResponse {
            streams,
            truncated: current.next().is_some() || self.incomplete_until > Some(now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_table_is_reported_until_its_entries_expire() {
        let mut table = StreamCallers::default();
        let mut call = Call { device_id: Some("d".into()), ..Call::new("g", "a", "r") };
        let keep = |id| Request { id: StreamId(id), operation: Operation::Keep };
        for id in 0..=RECORDED_STREAMS as u128 {
            table.record(keep(id), &call, Caller::new("me", None), "");
        }
        assert_eq!(table.entries.len(), RECORDED_STREAMS);
        assert!(table.describe(&DeviceKey::new("", "other"), call.arrived).truncated);

        call.arrived = call.deadline + STREAM_IDLE;
        call.deadline = call.arrived;
        table.record(keep(u128::MAX), &call, Caller::new("me", None), "");
        let described = table.describe(&DeviceKey::new("", "d"), call.arrived);
        assert_eq!((described.streams.len(), described.truncated), (1, false));
    }
}
