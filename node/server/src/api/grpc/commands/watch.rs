//! `WatchCommands`: streams the current device commands, followed by their changes.

use std::future::Future;

use rollcall_proto::api::{WatchCommandsRequest, WatchCommandsResponse};
use rollcall_registry::{RegistryView, model::ids::DeviceCommandId, view::DeviceCommandFilter};
use rollcall_router::Reason;
use tokio::sync::{broadcast::error::RecvError, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{convert, service::given};
use crate::{
    access::StreamCaller,
    api::{error::Refusal, grpc::connection_end::ConnectionEnd},
    calls::validate,
    device_commands::DeviceCommands,
    limits::{COMMANDS_READ, WATCH_CHANNEL},
};

type Sender = mpsc::Sender<Result<WatchCommandsResponse, Status>>;

/// Opens a watch.
///
/// The stream yields all matching commands, then an empty message that marks the end of this
/// listing, and then changes. It ends when the client disconnects, `connection_end` resolves or the
/// node has `drained`.
///
/// # Errors
/// Fails if a request field is invalid.
pub(super) fn open(
    view: RegistryView,
    commands: DeviceCommands,
    mut caller: StreamCaller,
    request: WatchCommandsRequest,
    connection_end: impl Future<Output = ConnectionEnd> + Send + 'static,
    drained: CancellationToken,
) -> Result<ReceiverStream<Result<WatchCommandsResponse, Status>>, Refusal> {
    validate::name("namespace", &request.namespace)?;
    validate::group(&view, &request.namespace, &request.group)?;
    validate::name("device_id", &request.device_id)?;
    validate::name("key", &request.key)?;
    let (sender, stream) = mpsc::channel(WATCH_CHANNEL);
    tokio::spawn(async move {
        let why = tokio::select! {
            // `follow` returns only when the client has disconnected.
            None = follow(&view, &commands, &mut caller, &request, &sender) => return,
            () = sender.closed() => return,
            () = drained.cancelled() => "this node is shutting down; reopen the watch on another node",
            why = connection_end => why.message(),
        };
        let ended = Refusal::not_executed(Reason::ShuttingDown, why);
        drop(sender.send(Err(ended.into())).await);
    });
    Ok(ReceiverStream::new(stream))
}

/// Sends the listing and then the changes. Returns only once the client has disconnected.
async fn follow(
    view: &RegistryView,
    commands: &DeviceCommands,
    caller: &mut StreamCaller,
    request: &WatchCommandsRequest,
    sender: &Sender,
) -> Option<std::convert::Infallible> {
    let filter = DeviceCommandFilter {
        namespace: &request.namespace,
        group: given(&request.group),
        device: given(&request.device_id),
        key: given(&request.key),
        states: &[],
    };
    // Subscribe before listing, so that no change is missed.
    let mut changes = commands.changes();
    send_all(view, commands, caller, &filter, sender).await?;
    sender.send(Ok(WatchCommandsResponse { command: None })).await.ok()?;
    loop {
        match changes.recv().await {
            Ok(changes) if !changes.all => {
                let rules = commands.rules();
                for command in changes.changed.iter().filter(|command| filter.selects(command)) {
                    let command = Some(convert::command(command, &rules, commands, caller.identity()));
                    sender.send(Ok(WatchCommandsResponse { command })).await.ok()?;
                }
            }
            // Changes were missed, so send the full listing again.
            Ok(_) | Err(RecvError::Lagged(_)) => send_all(view, commands, caller, &filter, sender).await?,
            Err(RecvError::Closed) => return None,
        }
    }
}

/// Sends the current state of all matching commands. Returns `None` if the client has disconnected.
async fn send_all(
    view: &RegistryView,
    commands: &DeviceCommands,
    caller: &mut StreamCaller,
    filter: &DeviceCommandFilter<'_>,
    sender: &Sender,
) -> Option<()> {
    let rules = commands.rules();
    let mut after = DeviceCommandId(0);
    loop {
        let page = view.device_commands_after(after, filter, COMMANDS_READ);
        for command in &page {
            let command = Some(convert::command(command, &rules, commands, caller.identity()));
            sender.send(Ok(WatchCommandsResponse { command })).await.ok()?;
        }
        match page.last() {
            Some(last) if page.len() == COMMANDS_READ => after = last.id,
            Some(_) | None => return Some(()),
        }
    }
}
