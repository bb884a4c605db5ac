//! The `Batch` command: session changes collected by one node. Each change is accepted or rejected
//! individually.

pub(super) mod by_change;
pub(super) mod close;
mod open;
mod pack;
mod unpack;
mod update;

use std::{fmt, sync::Arc};

use compact_str::CompactString;
use hashbrown::HashMap;
use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::CodecError,
    limits::{EPOCH_POSITION_BITS, LOG_ENTRY_BYTES, LOOKUP_BATCH},
    model::{
        enrolment::Enrolments,
        event::{BatchOutcome, Event},
        ids::{
            AttachNumber, BatchNumber, DeviceKey, Epoch, Incarnation, InstanceId, LogIndex, NodeId,
            UnixMillis,
        },
        policy::RegistrationMode,
        profile::Profile,
        refusal::{ChangeRefusal, CommandRefusal},
        response::Response,
        session_end::Ending,
        state::{Applied, State},
    },
    view::{holder::Holder, writer::Writer},
};

/// Session changes collected by one node.
///
/// A batch is applied exactly once. Its `number` must directly follow that of the node's previous
/// batch, and a duplicate of the previous batch returns the stored outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The node that collected the changes and holds the sessions.
    pub node: NodeId,
    /// The node's incarnation. If it has ended, the whole batch is rejected.
    pub incarnation: Incarnation,
    /// The sequence number within the incarnation.
    pub number: BatchNumber,
    /// The changes in order, at most [`crate::limits::BATCH_CHANGES`].
    pub changes: Vec<SessionChange>,
    /// The proposer's wall-clock time, recorded as the disconnect time of closed sessions.
    pub at: UnixMillis,
}

/// A change to one device's session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionChange {
    pub device: DeviceKey,
    pub kind: ChangeKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeKind {
    /// Opens a session held by the batch's node.
    Open(OpenSession),
    /// Closes the session if it has this epoch.
    Close(Epoch, Ending),
    /// Replaces the device's profile if the session has this epoch.
    Update(Epoch, Arc<Profile>),
}

/// The parameters of a new session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenSession {
    /// Identifies the agent process.
    pub instance: InstanceId,
    /// Orders the attaches of one agent process.
    pub attach_number: AttachNumber,
    /// The profile that the device announced.
    pub profile: Arc<Profile>,
    /// The device's network address, used in logs.
    pub remote_addr: CompactString,
    /// If set, the open succeeds only if the device's latest session has this epoch or the device
    /// has no valid session. Used when a node re-registers its sessions.
    pub only_if: Option<Epoch>,
}

impl SessionChange {
    /// Estimates the encoded size of the change. The estimate is never significantly too low.
    pub fn encoded_bytes(&self) -> usize {
        let profile = match &self.kind {
            ChangeKind::Open(open) => open.profile.encoded_bytes() + open.remote_addr.len(),
            ChangeKind::Update(_, profile) => profile.encoded_bytes(),
            ChangeKind::Close(..) => 0,
        };
        64 + self.device.namespace.len() + self.device.device.len() + profile
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch {} of node {}, {} changes", self.number, self.node, self.changes.len())
    }
}

impl LogCommand for Batch {
    type Message = proto::PackedBatch;
    const MAX_BYTES: usize = LOG_ENTRY_BYTES;

    fn to_proto(&self) -> proto::PackedBatch {
        self.pack()
    }

    fn from_proto(message: proto::PackedBatch) -> Result<Self, CodecError> {
        Self::unpack(&message)
    }

    fn apply(&self, state: &mut State, index: LogIndex) -> Result<Applied, CommandRefusal> {
        let (epoch_base, settings) = {
            let cluster = state.founded()?;
            (cluster.epoch_base, cluster.settings.clone())
        };
        let node = state.node_mut(self.node)?;
        let holder = node.holder.clone().filter(|it| it.incarnation == self.incarnation && it.is_up());
        let holder = holder.ok_or(CommandRefusal::DeadIncarnation(self.node))?;
        if let Some(last) = node.last_batch.as_ref().filter(|last| last.number == self.number) {
            return Ok(Response::Batch(last.clone()).into());
        }
        let expected = node.batch_number().0.saturating_add(1);
        if self.number.0 != expected {
            return Err(CommandRefusal::BatchOutOfOrder { expected });
        }
        if self.changes.len() > 1 << EPOCH_POSITION_BITS {
            return Err(CommandRefusal::BatchTooLarge { changes: self.changes.len() as u64 });
        }
        let mut context = Context {
            epoch_base,
            index,
            at: self.at,
            registration: settings.registration_policy.registration,
            enrolments: settings.enrolments,
            holder,
            draining: state.nodes.values().filter(|node| node.view.draining).map(|node| node.view.id).collect(),
            profiles: HashMap::new(),
        };
        Ok(self.apply_changes(state, &mut context))
    }
}

impl Batch {
    fn apply_changes(&self, state: &mut State, context: &mut Context) -> Applied {
        let mut events = Vec::with_capacity(self.changes.len() + 1);
        let mut refused = Vec::new();
        for (position, change) in (0..).zip(&self.changes) {
            if (position as usize).is_multiple_of(LOOKUP_BATCH) {
                let next = self.changes[position as usize..].iter().take(LOOKUP_BATCH);
                state.writer.prefetch(next.map(|change| &change.device));
            }
            match context.apply(&mut state.writer, position, change) {
                Ok(event) => events.extend(event),
                Err(refusal) => refused.push((position, refusal)),
            }
        }
        let outcome = BatchOutcome {
            node: self.node,
            incarnation: self.incarnation,
            number: self.number,
            index: context.index,
            refused,
        };
        if let Some(node) = state.nodes.get_mut(&self.node) {
            node.last_batch = Some(outcome.clone());
        }
        events.push(Event::BatchApplied(outcome.clone()));
        Applied { response: Response::Batch(outcome), events }
    }
}

/// State shared by all changes of a batch while it is applied.
struct Context {
    epoch_base: u64,
    index: LogIndex,
    at: UnixMillis,
    registration: RegistrationMode,
    enrolments: Arc<Enrolments>,
    holder: Arc<Holder>,
    draining: Vec<NodeId>,
    /// Maps the memory address of each profile in the batch to its interned copy, so that each
    /// profile is looked up only once.
    profiles: HashMap<*const Profile, Arc<Profile>>,
}

impl Context {
    fn apply(
        &mut self,
        writer: &mut Writer,
        position: u32,
        change: &SessionChange,
    ) -> Result<Option<Event>, ChangeRefusal> {
        let device = &change.device;
        match &change.kind {
            ChangeKind::Open(open) => {
                let epoch = Epoch::new(self.epoch_base, self.index, position);
                let profile = self.shared(writer, &open.profile);
                let is_known = self.registration == RegistrationMode::Open || self.has_key(device);
                open::open(writer, self, epoch, device, open, profile, is_known).map(Some)
            }
            ChangeKind::Close(epoch, ending) => close::close(writer, device, *epoch, self.at, *ending),
            ChangeKind::Update(epoch, profile) => {
                let profile = self.shared(writer, profile);
                update::update(writer, device, *epoch, &profile).map(Some)
            }
        }
    }

    fn has_key(&self, device: &DeviceKey) -> bool {
        self.enrolments.devices.get(device).is_some()
    }

    fn shared(&mut self, writer: &Writer, profile: &Arc<Profile>) -> Arc<Profile> {
        Arc::clone(self.profiles.entry(Arc::as_ptr(profile)).or_insert_with(|| writer.shared(profile)))
    }
}
