//! The request handlers of `rollcall.v1.CommandService`.

use std::{pin::Pin, sync::Arc};

use futures::Stream;
use rollcall_proto::{
    api::{
        CancelCommandRequest, CancelCommandResponse, CancelCommandsRequest, CancelCommandsResponse,
        CancelRolloutRequest, CancelRolloutResponse, CommandState, CountCommandsRequest,
        CountCommandsResponse, GetCommandRequest, GetCommandResponse, GetRolloutRequest, GetRolloutResponse,
        ListCommandsRequest, ListCommandsResponse, ListRolloutsRequest, ListRolloutsResponse,
        ResumeRolloutRequest, ResumeRolloutResponse, SendCommandRequest, SendCommandResponse,
        StartRolloutRequest, StartRolloutResponse, WatchCommandsRequest, WatchCommandsResponse,
        command_service_server::CommandService,
    },
    duration::from_proto,
};
use rollcall_registry::{
    Registrar, Registry,
    clock::unix_now,
    model::{device_command::DeviceCommand, ids::DeviceCommandId},
    view::DeviceCommandFilter,
};
use rollcall_router::ListingTurn;
use rollcall_router::{Reason, Router};
use rollcall_transport::Peer;
use tonic::{Extensions, Request, Response, Status};

use super::{convert, watch};
use crate::{
    access::{CallScope, Identity, StreamCaller, Verb, audit},
    api::{
        error::{Refusal, status},
        grpc::{
            authorization::{self, permit},
            connection_end::{DrainSignals, connection_end},
            consistency::{catch_up, cluster_id, fresh},
            page::Page,
        },
    },
    calls::{InvalidField, validate},
    device_commands::{CommandRequest, DeviceCommands, Handlers, StoreError, StoredCommands},
    limits::IN_FLIGHT_RETRY_AFTER,
};

/// Implements `rollcall.v1.CommandService`.
#[derive(Clone)]
pub struct CommandApi {
    pub(super) cluster: Registry,
    router: Router<Registry>,
    pub(super) commands: DeviceCommands,
    closing: DrainSignals,
}

/// Describes a request by the names under which the audit log has recorded its start.
fn origin(request: Option<&rollcall_registry::model::device_command::DeviceCommandRequest>) -> String {
    request
        .map(|it| format!(", key {:?}: action {:?} in {}/{}", it.key, it.action, it.namespace, it.group))
        .unwrap_or_default()
}

impl CommandApi {
    /// Describes a rollout for the audit log.
    fn rollout_name(&self, id: &str) -> String {
        let rollout = self.rollout(id, |_| true).ok();
        format!("rollout {id:?}{}", origin(rollout.as_ref().map(|rollout| &rollout.request)))
    }

    /// Creates the service. `closing` ends its watch streams when the node drains.
    pub fn new(
        cluster: Registry,
        router: Router<Registry>,
        commands: DeviceCommands,
        closing: DrainSignals,
    ) -> Self {
        Self { cluster, router, commands, closing }
    }

    async fn listing_turn(&self) -> Result<ListingTurn, Status> {
        self.router.listing_turn().await.map_err(|failure| status::of_failure(&failure))
    }

    /// Looks up a command. A command for which `may` returns `false` is reported as not found, to
    /// hide its existence.
    fn find(
        &self,
        command_id: &str,
        may: impl Fn(&DeviceCommand) -> bool,
    ) -> Result<Arc<DeviceCommand>, Refusal> {
        let id = command_id.parse().map(DeviceCommandId).unwrap_or_default();
        let known = self.cluster.view().device_command(id).filter(|command| may(command));
        known.ok_or_else(|| Refusal::unknown_command(command_id))
    }

    /// Stores the commands of a request.
    ///
    /// If the request names a single device and the local replica already contains that device, the
    /// command is stored without catching up with the leader first. This keeps latency low.
    async fn store(&self, asked: &CommandRequest) -> Result<StoredCommands, Refusal> {
        // Some commands may have been stored. Include the request's idempotency key in the error,
        // so that a retry with that key does not duplicate them.
        let with_key = |refusal: Refusal| refusal.with("key", asked.key.as_str());
        let refusal = |error| match error {
            StoreError::Change(_) => with_key(error.into()),
            _ => error.into(),
        };
        if asked.device_id.is_empty() {
            // Reject an invalid request without waiting for the leader.
            asked.check(unix_now())?;
        } else {
            match self.commands.send(asked).await {
                Err(StoreError::UnknownDevice(_)) => {}
                sent => return sent.map_err(refusal),
            }
        }
        catch_up(&self.cluster).await.map_err(with_key)?;
        self.commands.send(asked).await.map_err(refusal)
    }

    async fn page(
        &self,
        request: ListCommandsRequest,
        who: &Identity,
    ) -> Result<ListCommandsResponse, Refusal> {
        let filter = filter(&request.namespace, &request.group, &request.device_id, &request.key)?;
        validate::group(self.cluster.view(), &request.namespace, &request.group)?;
        let mut states = Vec::new();
        for state in &request.states {
            let named = CommandState::try_from(*state).map(convert::states).unwrap_or_default();
            if named.is_empty() {
                return Err(InvalidField::new("states", "contains an unknown command state").into());
            }
            states.extend_from_slice(named);
        }
        states.sort_unstable();
        let namespace = validate::namespace(&request.namespace);
        let sorted = format!("{states:?}");
        let filters = ["commands", namespace, &request.group, &request.device_id, &request.key, &sorted];
        let page = Page::read(request.page_size, &request.page_token, &filters)?;
        let after = page.after.as_deref().map_or(Ok(0), str::parse);
        let after = after.map_err(|_| {
            InvalidField::new("page_token", "is not valid for this list: start again without a page token")
        })?;
        let index = fresh(&self.cluster, 0, request.min_index).await?;
        let filter = DeviceCommandFilter { states: &states, ..filter };
        let rules = self.commands.rules();
        let view = self.cluster.view();
        let found = view.device_commands_after(DeviceCommandId(after), &filter, page.limit());
        let found: Vec<_> = found.into_iter().map(|command| (command.id.to_string(), command)).collect();
        let (commands, next_page_token) = page.fill(
            &found,
            |(id, _)| id.as_str(),
            |(_, command)| convert::command(command, &rules, &self.commands, who),
        );
        let cluster_id = cluster_id(&self.cluster);
        Ok(ListCommandsResponse { commands, next_page_token, index: index.0, cluster_id })
    }
}

/// Builds a filter from request fields. It matches commands in any state.
///
/// # Errors
/// Fails if a field is too long.
pub(super) fn filter<'a>(
    namespace: &'a str,
    group: &'a str,
    device_id: &'a str,
    key: &'a str,
) -> Result<DeviceCommandFilter<'a>, InvalidField> {
    for (field, name) in [("namespace", namespace), ("group", group), ("device_id", device_id), ("key", key)]
    {
        validate::name(field, name)?;
    }
    let namespace = validate::namespace(namespace);
    Ok(DeviceCommandFilter {
        namespace,
        group: given(group),
        device: given(device_id),
        key: given(key),
        states: &[],
    })
}

/// Returns `name`, or `None` if it is empty.
pub(crate) fn given(name: &str) -> Option<&str> {
    Some(name).filter(|name| !name.is_empty())
}

/// Returns whether `who` may read a command, which requires read access to its group.
fn may_read(who: &Identity, command: &DeviceCommand) -> bool {
    let request = &command.request;
    who.may(Verb::Read, &request.namespace, Some(&request.group))
}

pub(super) fn duration(
    field: &'static str,
    given: Option<prost_types::Duration>,
) -> Result<Option<std::time::Duration>, InvalidField> {
    let negative = || InvalidField::new(field, "must not be negative");
    given.map(|given| from_proto(given).ok_or_else(negative)).transpose()
}

/// Authorizes a request to send commands, and converts it.
pub(super) fn asked(request: SendCommandRequest, extensions: &Extensions) -> Result<CommandRequest, Status> {
    let who = Identity::of(extensions);
    // The audit log must not receive an unbounded name.
    validate::name("device_id", &request.device_id)?;
    let scope = CallScope {
        namespace: validate::namespace(&request.namespace),
        group: &request.group,
        action: &request.action,
        device: given(&request.device_id),
    };
    let is_key_generated = request.key.is_empty();
    let key = validate::request_id(request.key);
    audit::about(extensions, || audit::work(&scope, &request.labels, ("key", &key)));
    let Ok(among) = who.permitted_devices(&scope) else {
        return Err(authorization::refuse(extensions, &who, &scope.to_string()));
    };
    let address = extensions.get::<Peer>().and_then(|peer| peer.address).map(|address| address.ip());
    Ok(CommandRequest {
        ttl: duration("ttl", request.ttl)?,
        timeout: duration("timeout", request.timeout)?,
        namespace: request.namespace,
        group: request.group,
        action: request.action,
        device_id: request.device_id,
        among,
        payload: request.payload,
        headers: rollcall_router::Headers::new(request.content_type, request.metadata),
        labels: request.labels,
        all_devices: request.all_devices,
        idempotent: request.idempotent,
        concurrent: request.concurrent,
        is_key_generated,
        key: key.into(),
        max_attempts: request.max_attempts,
        sender: who.name.clone(),
        sender_address: address,
        percent: request.percent,
    })
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        let message = error.to_string();
        match error {
            StoreError::Invalid(invalid) => invalid.into(),
            StoreError::UnknownDevice(device) => {
                Self::new(status::kind::UNKNOWN_DEVICE, message).with("device_id", device)
            }
            StoreError::NoDevice(_) => Self::new(status::kind::UNKNOWN_DEVICE, message),
            StoreError::Full | StoreError::ShareExceeded { .. } | StoreError::TooManyRollouts => {
                Self::new(status::kind::TOO_MANY_COMMANDS, message).with("outcome", "NOT_EXECUTED")
            }
            StoreError::BehindRollout { .. } => {
                Self::new(status::kind::ROLLOUT_UNFINISHED, message).with("outcome", "NOT_EXECUTED")
            }
            StoreError::KeyTaken(_)
            | StoreError::KeyOfRollout(_)
            | StoreError::KeyOutsideRollout(_)
            | StoreError::OtherRollout(_)
            | StoreError::OtherPayload { .. } => Self::not_executed(Reason::RequestIdConflict, message),
            StoreError::Busy => {
                Self::not_executed(Reason::Overloaded, message).retry_after(IN_FLIGHT_RETRY_AFTER)
            }
            StoreError::Change(error) => Self::of_administration("", &error),
        }
    }
}

#[tonic::async_trait]
impl CommandService for CommandApi {
    async fn send_command(
        &self,
        request: Request<SendCommandRequest>,
    ) -> Result<Response<SendCommandResponse>, Status> {
        let (_, extensions, request) = request.into_parts();
        let asked = asked(request, &extensions)?;
        let stored = self.store(&asked).await?;
        Ok(Response::new(SendCommandResponse {
            command: stored.command.map(|command| {
                convert::command(&command, &self.commands.rules(), &self.commands, &Identity::of(&extensions))
            }),
            devices: stored.devices,
            key: stored.key.into(),
            commands: stored.commands,
            refused: stored.refused,
            index: stored.index.0,
            cluster_id: cluster_id(&self.cluster),
        }))
    }

    async fn get_command(
        &self,
        request: Request<GetCommandRequest>,
    ) -> Result<Response<GetCommandResponse>, Status> {
        let who = Identity::of(request.extensions());
        let request = request.into_inner();
        fresh(&self.cluster, 0, request.min_index).await?;
        let known = self.find(&request.command_id, |command| may_read(&who, command))?;
        let command = convert::command(&known, &self.commands.rules(), &self.commands, &who);
        if command.redacted {
            return Ok(Response::new(GetCommandResponse { command: Some(command), ..Default::default() }));
        }
        let metadata = known.request.metadata.iter();
        Ok(Response::new(GetCommandResponse {
            command: Some(command),
            payload: known.request.payload.clone(),
            content_type: known.request.content_type.to_string(),
            metadata: metadata.map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        }))
    }

    async fn list_commands(
        &self,
        request: Request<ListCommandsRequest>,
    ) -> Result<Response<ListCommandsResponse>, Status> {
        permit(&request, Verb::Read, &request.get_ref().namespace, &request.get_ref().group)?;
        let _turn = self.listing_turn().await?;
        let who = Identity::of(request.extensions());
        Ok(Response::new(self.page(request.into_inner(), &who).await?))
    }

    async fn cancel_command(
        &self,
        request: Request<CancelCommandRequest>,
    ) -> Result<Response<CancelCommandResponse>, Status> {
        let who = Identity::of(request.extensions());
        let command_id = &request.get_ref().command_id;
        audit::about(request.extensions(), || {
            let command = self.find(command_id, |_| true).ok();
            format!("command {command_id:?}{}", origin(command.as_ref().map(|command| &*command.request)))
        });
        let may_cancel = |command: &DeviceCommand| convert::may_send(&who, command);
        catch_up(&self.cluster).await?;
        let known = self.find(command_id, may_cancel)?;
        let cancelled = self.commands.cancel(known.id).await;
        let index = cancelled.map_err(|error| Refusal::of_administration("", &error))?;
        let known = self.find(command_id, may_cancel)?;
        let command = convert::command(&known, &self.commands.rules(), &self.commands, &who);
        let cluster_id = cluster_id(&self.cluster);
        Ok(Response::new(CancelCommandResponse { command: Some(command), index: index.0, cluster_id }))
    }

    async fn count_commands(
        &self,
        request: Request<CountCommandsRequest>,
    ) -> Result<Response<CountCommandsResponse>, Status> {
        permit(&request, Verb::Read, &request.get_ref().namespace, &request.get_ref().group)?;
        let request = request.into_inner();
        let filter = filter(&request.namespace, &request.group, &request.device_id, &request.key)?;
        validate::group(self.cluster.view(), &request.namespace, &request.group)?;
        let index = fresh(&self.cluster, 0, request.min_index).await?;
        // Load shedding does not apply to counting by key. Clients need the counts to stop a bad
        // rollout, which may be the cause of the overload.
        let _turn = if request.key.is_empty() { Some(self.listing_turn().await?) } else { None };
        let counts = self.commands.count(&filter);
        Ok(Response::new(CountCommandsResponse {
            queued: counts.queued,
            sent: counts.sent,
            running: counts.running,
            succeeded: counts.succeeded,
            failed: counts.failed,
            expired: counts.expired,
            cancelled: counts.cancelled,
            active: counts.active,
            unanswered: counts.unanswered,
            percent_supported: true,
            index: index.0,
            cluster_id: cluster_id(&self.cluster),
        }))
    }

    async fn cancel_commands(
        &self,
        request: Request<CancelCommandsRequest>,
    ) -> Result<Response<CancelCommandsResponse>, Status> {
        let who = Identity::of(request.extensions());
        let (_, extensions, request) = request.into_parts();
        let CancelCommandsRequest { namespace, group, key, force, .. } = &request;
        let (namespace, group) = (validate::namespace(namespace), given(group).unwrap_or("*"));
        audit::about(&extensions, || format!("key {key:?} in {namespace}/{group}, force={force}"));
        validate::required("key", &request.key)?;
        let filter = filter(&request.namespace, &request.group, "", &request.key)?;
        validate::group(self.cluster.view(), &request.namespace, &request.group)?;
        catch_up(&self.cluster).await?;
        let first_two = self.cluster.view().device_commands_after(DeviceCommandId(0), &filter, 2);
        let is_single = matches!(&first_two[..], [only] if only.request.rollout().is_none());
        let handlers = if request.force || is_single { Handlers::Stop } else { Handlers::Finish };
        let done = self.cancel_key(&who, &filter, handlers).await?;
        Ok(Response::new(CancelCommandsResponse {
            cancelled: done.cancelled,
            commands: done.commands,
            running: done.running,
            index: done.index.0,
            cluster_id: cluster_id(&self.cluster),
        }))
    }

    async fn start_rollout(
        &self,
        request: Request<StartRolloutRequest>,
    ) -> Result<Response<StartRolloutResponse>, Status> {
        Box::pin(self.start(request)).await.map(Response::new)
    }

    async fn get_rollout(
        &self,
        request: Request<GetRolloutRequest>,
    ) -> Result<Response<GetRolloutResponse>, Status> {
        Ok(Response::new(self.get(&Identity::of(request.extensions()), request.get_ref()).await?))
    }

    async fn list_rollouts(
        &self,
        request: Request<ListRolloutsRequest>,
    ) -> Result<Response<ListRolloutsResponse>, Status> {
        Ok(Response::new(self.list(&Identity::of(request.extensions()), request.get_ref()).await?))
    }

    async fn resume_rollout(
        &self,
        request: Request<ResumeRolloutRequest>,
    ) -> Result<Response<ResumeRolloutResponse>, Status> {
        let ResumeRolloutRequest { rollout_id, retry_failed, .. } = request.get_ref();
        audit::about(request.extensions(), || {
            format!("{}, retry_failed={retry_failed}", self.rollout_name(rollout_id))
        });
        Ok(Response::new(self.resume(&Identity::of(request.extensions()), request.get_ref()).await?))
    }

    async fn cancel_rollout(
        &self,
        request: Request<CancelRolloutRequest>,
    ) -> Result<Response<CancelRolloutResponse>, Status> {
        let CancelRolloutRequest { rollout_id, force, .. } = request.get_ref();
        audit::about(request.extensions(), || format!("{}, force={force}", self.rollout_name(rollout_id)));
        Ok(Response::new(self.cancel(&Identity::of(request.extensions()), request.get_ref()).await?))
    }

    type WatchCommandsStream = Pin<Box<dyn Stream<Item = Result<WatchCommandsResponse, Status>> + Send>>;

    async fn watch_commands(
        &self,
        request: Request<WatchCommandsRequest>,
    ) -> Result<Response<Self::WatchCommandsStream>, Status> {
        let charge = self.router.admit_watch().map_err(|failure| status::of_failure(&failure))?;
        authorization::permit_watch(&request, &request.get_ref().namespace, &request.get_ref().group)?;
        let connection_end = connection_end(&request, &self.closing);
        let drained = self.closing.drained.clone();
        let view = self.cluster.view().clone();
        let commands = self.commands.clone();
        let caller = StreamCaller::of(request.extensions());
        let watch = watch::open(view, commands, caller, request.into_inner(), connection_end, drained)?;
        Ok(Response::new(Box::pin(charge.held_by(watch))))
    }
}
