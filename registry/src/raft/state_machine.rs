//! Implements openraft's state machine: applies entries to the model, and builds and installs
//! snapshots.

use std::{io, sync::Arc, time::Instant};

use futures::{Stream, TryStreamExt};
use metrics::Histogram;
use openraft::{
    EntryPayload, RaftSnapshotBuilder, Snapshot as RaftSnapshot,
    alias::SnapshotMetaOf,
    storage::{EntryResponder, RaftStateMachine},
};

use super::{
    snapshot::{self, SnapshotData},
    type_config::{LogId, Snapshot, StoredMembership, TypeConfig},
};
use crate::{
    faults,
    metrics::RAFT_APPLY_SECONDS,
    model::{event::Event, ids::LogIndex, response::Response, snapshot::SnapshotView, state::State},
    observers::Observers,
    runtime,
    storage::SnapshotStore,
    view::RegistryView,
};

type Meta = SnapshotMetaOf<TypeConfig>;

/// The model, together with the last applied log id and membership that openraft requires.
pub struct StateMachine {
    state: State,
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: SnapshotStore,
    observers: Observers,
    apply_seconds: Histogram,
}

impl StateMachine {
    /// Loads the newest snapshot, or starts with an empty state. Performs blocking I/O.
    ///
    /// # Errors
    /// Fails if the snapshot is unreadable or corrupt.
    pub(crate) fn open(snapshots: SnapshotStore, observers: Observers) -> Result<Self, io::Error> {
        let (meta, state) = match snapshots.newest() {
            Some(file) => snapshot::read(&file)?,
            None => (Meta::default(), State::new()),
        };
        let (applied, membership) = (meta.last_log_id, meta.last_membership);
        let apply_seconds = metrics::histogram!(RAFT_APPLY_SECONDS);
        Ok(Self { state, applied, membership, snapshots, observers, apply_seconds })
    }

    pub(crate) fn view(&self) -> RegistryView {
        self.state.view()
    }

    fn apply_entry(&mut self, log_id: LogId, payload: EntryPayloadOf) -> Response {
        let index = LogIndex(log_id.index);
        self.applied = Some(log_id);
        match payload {
            EntryPayload::Normal(command) => {
                let begun = Instant::now();
                let applied = self.state.apply(index, command.command());
                self.observers.applied(index, &applied.events);
                self.apply_seconds.record(begun.elapsed());
                applied.response
            }
            EntryPayload::Blank => self.skip(index),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(log_id), membership);
                self.skip(index)
            }
        }
    }

    /// Marks an entry without a command as applied.
    fn skip(&mut self, index: LogIndex) -> Response {
        self.state.advance(index);
        self.observers.applied(index, &[]);
        Response::Done
    }
}

type EntryPayloadOf = openraft::alias::EntryPayloadOf<TypeConfig>;

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        let mut is_first = true;
        while let Some((entry, responder)) = entries.try_next().await? {
            if std::mem::take(&mut is_first) && responder.is_none() {
                faults::before_apply().await;
            }
            let response = self.apply_entry(entry.log_id, entry.payload);
            if let Some(responder) = responder {
                responder.send(response);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        Some(SnapshotBuilder { may_fail: !force, ..self.get_snapshot_builder().await })
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            may_fail: false,
            meta: Meta { last_log_id: self.applied, last_membership: self.membership.clone() },
            view: Some(Arc::new(self.state.snapshot())),
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &Meta, data: SnapshotData) -> Result<(), io::Error> {
        let (store, wanted) = (self.snapshots.clone(), meta.clone());
        let restored = runtime::spawn_blocking(move || {
            let file = snapshot::adopt(&store, &wanted, data)?;
            snapshot::read(&file)
        });
        let (meta, state) = restored.await.map_err(io::Error::other)??;
        self.state.install(state);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership;
        let index = self.state.applied_index();
        tracing::info!(%index, "installed a snapshot");
        // The snapshot may include this node's batch in flight, so report the batch outcomes to the
        // batcher.
        let batches: Vec<_> = self.state.last_batches().map(Event::BatchApplied).collect();
        if !batches.is_empty() {
            self.observers.applied(index, &batches);
        }
        self.observers.snapshot_installed(index);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let Some(file) = self.snapshots.newest() else {
            return Ok(None);
        };
        let reading = file.clone();
        let meta = runtime::spawn_blocking(move || snapshot::read_meta(&reading)).await;
        let meta = meta.map_err(io::Error::other)??;
        Ok(Some(RaftSnapshot { meta, snapshot: SnapshotData::Stored(file) }))
    }
}

/// Writes one snapshot while entries continue to be applied.
pub struct SnapshotBuilder {
    /// Whether Raft can continue if the snapshot cannot be written.
    may_fail: bool,
    meta: Meta,
    view: Option<Arc<SnapshotView>>,
    snapshots: SnapshotStore,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let view = self.view.take().ok_or_else(|| io::Error::other("the snapshot builder was used twice"))?;
        let (meta, store) = (self.meta.clone(), self.snapshots.clone());
        let written = runtime::spawn_blocking(move || {
            let file = snapshot::write(&store, &meta, |writer| view.write(writer).map(drop))?;
            Ok::<_, io::Error>(RaftSnapshot { meta, snapshot: SnapshotData::Stored(file) })
        });
        match written.await.map_err(io::Error::other)? {
            Err(error) if self.may_fail => {
                tracing::warn!(%error, "failed to write a snapshot; will retry");
                self.snapshots.failures().add(error.to_string());
                // Returning an error would stop Raft, whereas openraft ignores an empty snapshot.
                Ok(RaftSnapshot { meta: Meta::default(), snapshot: SnapshotData::Unwritten })
            }
            written => written,
        }
    }
}
