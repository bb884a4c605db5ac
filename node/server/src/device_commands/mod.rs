//! Device commands: durable calls that the cluster stores until the device replies or the command
//! expires.
//!
//! Commands and their states are replicated in the registry. Any node can accept one: `request`
//! validates it, `store` commits it, `keyed` counts and cancels the commands that share a key, and
//! `rollout` controls the rollouts, whose state machine is in the registry. The leader's
//! `RolloutSurveyor` advances them.
//!
//! The node that a device is attached to delivers its commands:
//!
//! - `changes` broadcasts the registry's changes within the node.
//! - `scheduler` decides which command is sent next. It does no I/O, and reads the node's state
//!   through `context`.
//! - `delivery` drives the scheduler, and runs each `attempt` as a task.
//! - `repeat` decides whether a command that may have run is sent again.
//! - `gates` delay an attempt until its device is ready for it.
//! - `late_results` stores the results that arrive between attempts.
//! - `change_writer` batches the resulting state changes into Raft entries.
//!
//! An attempt is committed to the log before it is sent, so a command is never sent more often than
//! the registry records, even if a node fails.

mod attempt;
mod change_writer;
mod changes;
mod context;
mod delivery;
mod gates;
mod keyed;
mod late_results;
mod repeat;
mod request;
mod rollout;
mod scheduler;
mod store;
mod stored_result;

use std::{collections::HashMap, sync::Arc};

use compact_str::CompactString;
use parking_lot::Mutex;
use rollcall_registry::{
    AdminError, Registry,
    commands::DeviceCommandChange,
    model::{
        device_command::DeviceCommandRequest,
        ids::{DeviceCommandId, InstanceId, LogIndex},
    },
};
use rollcall_router::Router;
use rollcall_transport::critical_task;
use tokio::{sync::broadcast, task::JoinHandle};
use tokio_util::sync::CancellationToken;

pub(crate) use self::delivery::COMMANDS_IN_FLIGHT;
use self::{
    attempt::Attempts,
    change_writer::ChangeWriter,
    changes::ChangeFeed,
    delivery::{Delivery, InFlight},
    gates::Gates,
};
use crate::{
    access::AccessControl,
    calls::CallRecorder,
    calls::policy::{CommandRules, Policies},
    config::CallLimits,
};

pub(crate) use changes::CommandChanges;
pub(crate) use gates::{Gate, Stake};
pub(crate) use keyed::{Cancellation, Handlers};
pub(crate) use request::CommandRequest;
pub(crate) use rollout::RolloutRequest;
pub(crate) use store::{StoreError, StoredCommands};
pub(crate) use stored_result::TRUNCATED_KEY;

/// This node's handle to the cluster's device commands. Cheap to clone.
#[derive(Clone)]
pub struct DeviceCommands {
    inner: Arc<Inner>,
}

struct Inner {
    cluster: Registry,
    writer: ChangeWriter,
    feed: Arc<ChangeFeed>,
    policies: Policies,
    access: AccessControl,
    in_flight: InFlight,
    gates: Arc<Gates>,
    /// How many connections to this node have waited for a resent reply to each command.
    resend_waits: Mutex<HashMap<DeviceCommandId, u32>>,
}

impl DeviceCommands {
    /// Starts observing `cluster`. Must be called within a Tokio runtime, before the node joins.
    pub fn new(cluster: &Registry, policies: Policies, access: AccessControl) -> Self {
        let (writer, feed) = (ChangeWriter::start(cluster.clone()), ChangeFeed::observe(cluster));
        let inner = Inner {
            cluster: cluster.clone(),
            writer,
            feed,
            policies,
            access,
            in_flight: InFlight::default(),
            gates: Arc::default(),
            resend_waits: Mutex::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Spawns the task that delivers commands to this node's devices. Once `draining` is cancelled,
    /// the task exits as soon as its remaining attempts have ended.
    pub fn deliver(
        &self,
        router: Router<Registry>,
        limits: CallLimits,
        recorder: CallRecorder,
        draining: CancellationToken,
    ) -> JoinHandle<()> {
        let (cluster, writer) = (self.inner.cluster.clone(), self.inner.writer.clone());
        let policies = self.inner.policies.clone();
        let attempts = Attempts {
            cluster,
            router,
            policies,
            limits,
            recorder,
            writer,
            gates: Arc::clone(&self.inner.gates),
            sent: Mutex::default(),
        };
        let delivery = Delivery::new(attempts, self.inner.access.clone(), Arc::clone(&self.inner.in_flight));
        tokio::spawn(critical_task(delivery.run(self.inner.feed.subscribe(), draining)))
    }

    /// Makes the commands for the sessions of `instance` wait at the returned gate.
    pub(crate) fn gate(&self, instance: InstanceId) -> Gate {
        self.inner.gates.add(instance)
    }

    /// Returns the number of commands in flight on this node per namespace, as of at most half a
    /// second ago. The `commands_in_flight` quota limits this number.
    pub fn in_flight(&self) -> Vec<(CompactString, u64)> {
        self.inner.in_flight.lock().clone()
    }

    /// Returns the current policy rules that can hold commands back.
    pub(crate) fn rules(&self) -> CommandRules {
        self.inner.policies.command_rules()
    }

    /// Returns whether the commands of `request` are held back because their sender has been revoked.
    pub(crate) fn is_revoked(&self, request: &DeviceCommandRequest) -> bool {
        request.created_at < self.inner.access.revoked_before(&request.sender)
    }

    /// Cancels a command and stops its handler, unless it has already ended.
    ///
    /// # Errors
    /// Fails like [`Registry::administer`].
    pub(crate) async fn cancel(&self, command: DeviceCommandId) -> Result<LogIndex, AdminError> {
        self.inner.writer.write(DeviceCommandChange::Cancel(command)).await
    }

    /// Subscribes to future command changes.
    pub(crate) fn changes(&self) -> broadcast::Receiver<Arc<CommandChanges>> {
        self.inner.feed.subscribe()
    }
}
