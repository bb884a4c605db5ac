//! `WatchDevices`: streams registry events as device changes.

use std::future::Future;

use rollcall_proto::api::{
    Device, DeviceEventKind, Session, WatchCursor, WatchDevicesRequest, WatchDevicesResponse,
};
use rollcall_registry::{
    Cursor, Registrar, Registry, Watch, WatchError, WatchItem,
    model::{
        event::Event,
        ids::{ClusterId, DeviceKey, LogIndex},
        profile::Profile,
    },
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::{
    api::{
        error::Refusal,
        grpc::{connection_end::ConnectionEnd, convert},
    },
    calls::{InvalidField, validate},
    events::{patterns, presence::disconnect_reason},
    limits::WATCH_CHANNEL,
};

type Changes = mpsc::Sender<Result<WatchDevicesResponse, Status>>;

/// Selects the devices to watch. An empty `group` or `device_id` matches all.
struct Filter {
    namespace: String,
    group: String,
    device_id: String,
}

/// Opens a watch.
///
/// The stream yields its starting cursor, followed by changes. It ends when the client disconnects,
/// `connection_end` resolves or the node has `drained`.
///
/// # Errors
/// Fails if a request field is invalid or the watch cannot resume from the given cursor.
pub(super) fn open(
    cluster: &Registry,
    request: WatchDevicesRequest,
    connection_end: impl Future<Output = ConnectionEnd> + Send + 'static,
    drained: CancellationToken,
) -> Result<ReceiverStream<Result<WatchDevicesResponse, Status>>, Refusal> {
    let group = patterns::group_filter(&request.group).to_owned();
    patterns::check_scope(cluster.view(), &request.namespace, &group)?;
    validate::name("device_id", &request.device_id)?;
    let after = request.after.map(read_cursor).transpose()?;
    // Read the index before opening the watch. Resuming from it may repeat a change, but never
    // misses one.
    let now = LogIndex(cluster.view().applied_index().0);
    let changes = cluster.watch(after)?;
    let start = after.or_else(|| {
        cluster.view().cluster_id().map(|id| Cursor { cluster: id, index: now, position: u32::MAX })
    });
    let filter = Filter {
        namespace: validate::namespace(&request.namespace).to_owned(),
        group,
        device_id: request.device_id,
    };
    let (sender, stream) = mpsc::channel(WATCH_CHANNEL);
    let mut watcher = Watcher { cluster: cluster.clone(), changes, filter, sender, skipped: None };
    tokio::spawn(async move {
        let end = tokio::select! {
            end = watcher.follow(start) => end,
            why = connection_end => Some(why.refusal()),
            () = drained.cancelled() => Some(WatchError::Stopping.into()),
        };
        if let Some(end) = end {
            watcher.finish(end).await;
        }
    });
    Ok(ReceiverStream::new(stream))
}

struct Watcher {
    cluster: Registry,
    changes: Watch,
    filter: Filter,
    sender: Changes,
    /// The cursor of the latest event, if the filter excluded that event.
    skipped: Option<Cursor>,
}

impl Watcher {
    /// Sends changes until the watch fails, and returns the error. Returns `None` if the client has
    /// disconnected.
    async fn follow(&mut self, start: Option<Cursor>) -> Option<Refusal> {
        self.sender.send(Ok(cursor_only(start))).await.ok()?;
        loop {
            let item = tokio::select! {
                item = self.changes.next() => item,
                () = self.sender.closed() => return None,
            };
            let item = match item {
                Ok(item) => item,
                Err(error) => return Some(error.into()),
            };
            self.skipped = Some(item.cursor);
            if let Some(change) = change(&self.cluster, &self.filter, item) {
                self.skipped = None;
                self.sender.send(Ok(change)).await.ok()?;
            }
        }
    }

    /// Ends the stream with `end`. The latest cursor is sent first, because a client whose filter
    /// matches few events may otherwise hold a cursor that is too old to resume from.
    async fn finish(self, end: Refusal) {
        let cursor = self.skipped.map(|cursor| Ok(cursor_only(Some(cursor))));
        for message in cursor.into_iter().chain([Err(end.into())]) {
            // Sending fails only if the client has disconnected.
            let _ = self.sender.send(message).await;
        }
    }
}

fn cursor_only(cursor: Option<Cursor>) -> WatchDevicesResponse {
    WatchDevicesResponse { cursor: cursor.map(write_cursor), ..WatchDevicesResponse::default() }
}

/// Converts a registry event to a response, or returns `None` if `filter` excludes it.
fn change(cluster: &Registry, filter: &Filter, item: WatchItem) -> Option<WatchDevicesResponse> {
    let view = cluster.view();
    let known = |device: &DeviceKey| view.device(device);
    let enabled = |device: &DeviceKey| known(device).is_none_or(|view| view.enabled);
    let (kind, device, session) = match &item.event {
        Event::Opened { device, session, profile, .. } => {
            let shown = filter.show(device, profile, enabled(device))?;
            (DeviceEventKind::Connected, shown, Some(convert::session_of(session, profile, view)))
        }
        Event::Updated { device, session, profile } => {
            let shown = filter.show(device, profile, enabled(device))?;
            (DeviceEventKind::Updated, shown, Some(convert::session_of(session, profile, view)))
        }
        Event::Closed { device, profile, .. } => {
            (DeviceEventKind::Disconnected, filter.show(device, profile, enabled(device))?, None::<Session>)
        }
        Event::Created { device, profile } => {
            (DeviceEventKind::Created, filter.show(device, profile, enabled(device))?, None)
        }
        Event::Changed { device, profile } => {
            (DeviceEventKind::Updated, filter.show(device, profile, enabled(device))?, None)
        }
        Event::Removed { device, profile } => {
            (DeviceEventKind::Deleted, filter.show(device, profile, true)?, None)
        }
        Event::NodeUp { .. }
        | Event::NodeDown { .. }
        | Event::NodeAdmitted { .. }
        | Event::NodeRemoved { .. }
        | Event::LevelRaised { .. }
        | Event::BatchApplied(_)
        | Event::DeviceCommands(_)
        | Event::Rollout(_) => {
            return None;
        }
    };
    let device = Device { session, ..device };
    // A deleted device has no record.
    let shown = item.event.device().and_then(known).filter(|_| kind != DeviceEventKind::Deleted);
    let device = match shown {
        Some(known) => convert::on_record(device, &known, view),
        None => device,
    };
    let disconnect_reason = match &item.event {
        Event::Closed { cause, .. } => disconnect_reason(*cause) as i32,
        _ => 0,
    };
    let device = Device { disconnect_reason, ..device };
    Some(WatchDevicesResponse {
        kind: kind as i32,
        device: Some(device),
        cursor: Some(write_cursor(item.cursor)),
    })
}

impl Filter {
    fn show(&self, device: &DeviceKey, profile: &Profile, enabled: bool) -> Option<Device> {
        let wanted = device.namespace == self.namespace
            && (self.device_id.is_empty() || device.device == self.device_id)
            && (self.group.is_empty() || profile.belongs_to(&self.group));
        wanted.then(|| convert::bare(device, profile, enabled))
    }
}

fn read_cursor(cursor: WatchCursor) -> Result<Cursor, InvalidField> {
    let cluster = u128::from_str_radix(&cursor.cluster_id, 16)
        .map_err(|_| InvalidField::new("after.cluster_id", "is not a valid cluster ID"))?;
    Ok(Cursor { cluster: ClusterId(cluster), index: LogIndex(cursor.index), position: cursor.position })
}

fn write_cursor(cursor: Cursor) -> WatchCursor {
    WatchCursor { cluster_id: cursor.cluster.to_string(), index: cursor.index.0, position: cursor.position }
}
