//! The batcher's state machine, free of I/O. It decides what goes into each batch, when a batch is
//! proposed again, and the result of each change.
//!
//! A batch is proposed repeatedly until this node has *applied* it. The leader's response only
//! affects retry timing, so lost responses, leader changes and delayed duplicates need no special
//! handling. The batch number makes duplicates idempotent.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use super::linger::Linger;
use crate::{
    clock::BootInstant,
    commands::{Batch, ChangeKind, Command, SessionChange},
    handle::{ChangeError, Opened},
    limits::{BATCH_BYTES, BATCH_CHANGES, BATCH_REGROUP, BATCH_REGROUP_FROM, BATCH_RETRY, BATCH_RETRY_AFTER},
    model::{
        event::BatchOutcome,
        ids::{BatchNumber, Epoch, Incarnation, LogIndex, NodeId, UnixMillis},
        refusal::ChangeRefusal,
    },
};

/// Identifies a submitter that is waiting for the result of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Ticket(pub u64);

/// The result of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Completion {
    /// The change was applied. For an open, the epoch is that of the new session; otherwise it is
    /// the epoch given in the change.
    Done(Opened),
    /// The change was not applied, or its outcome is unknown.
    Failed(ChangeError),
}

/// An action that the worker must perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Propose this batch to the leader, then call [`Batcher::proposal_ended`].
    Propose(Arc<Command>),
    /// Send the result to the waiting submitter.
    Complete(Ticket, Completion),
}

/// Collects session changes into batches and tracks the one batch in flight.
#[derive(Debug)]
pub struct Batcher {
    node: NodeId,
    incarnation: Option<Incarnation>,
    last_number: BatchNumber,
    /// The wall-clock time recorded in new batches.
    at: UnixMillis,
    queue: VecDeque<(SessionChange, Submitter)>,
    in_flight: Option<InFlight>,
    /// Set after a large batch to delay the next one briefly. The submitters of the large batch are
    /// likely to send further changes soon, and the delay collects those into a single batch.
    regroup: Option<Regroup>,
    linger: Linger,
    /// A lower bound on all submitters' deadlines. Avoids scanning thousands of deadlines on every
    /// poll.
    first_deadline: Option<BootInstant>,
}

/// A short delay that ends early once the queue holds as many changes as the previous batch.
#[derive(Debug)]
struct Regroup {
    changes: usize,
    /// When the delay ends. Set by the first call to [`Batcher::poll`].
    until: Option<BootInstant>,
}

/// The submitter of a change, if one is still waiting, and its deadline.
#[derive(Debug, Clone, Copy)]
struct Submitter {
    ticket: Option<Ticket>,
    deadline: BootInstant,
}

#[derive(Debug)]
struct InFlight {
    number: BatchNumber,
    command: Arc<Command>,
    /// One element per change in the batch, in the same order.
    waiting: Vec<Submitter>,
    proposal: Proposal,
}

impl InFlight {
    fn changes(&self) -> &[SessionChange] {
        match &*self.command {
            Command::Batch(batch) => &batch.changes,
            _ => &[],
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Proposal {
    /// A proposal is in flight.
    Running,
    /// The leader has committed the batch, but this node has not applied it yet.
    Committed { ask_again: BootInstant },
    /// The proposal failed, or its outcome is unknown.
    Failed { propose_again: BootInstant },
}

impl Batcher {
    /// Creates a batcher. It proposes nothing until [`Self::registered`] is called.
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            incarnation: None,
            last_number: BatchNumber(0),
            at: UnixMillis(0),
            queue: VecDeque::new(),
            in_flight: None,
            regroup: None,
            linger: Linger::default(),
            first_deadline: None,
        }
    }

    /// Sets the timestamp for subsequent batches.
    pub fn set_wall_clock(&mut self, at: UnixMillis) {
        self.at = at;
    }

    /// Returns the number of changes that are queued or in flight.
    pub fn pending(&self) -> usize {
        self.queue.len() + self.in_flight.as_ref().map_or(0, |batch| batch.waiting.len())
    }

    /// Queues a change. If `ticket` is `None`, no result is reported and `deadline` is ignored.
    pub fn submit(&mut self, change: SessionChange, ticket: Option<Ticket>, deadline: BootInstant) {
        if ticket.is_some() && self.first_deadline.is_none_or(|first| deadline < first) {
            self.first_deadline = Some(deadline);
        }
        self.queue.push_back((change, Submitter { ticket, deadline }));
    }

    /// Records that the node has registered as `incarnation`. Batch numbers restart at 1.
    pub fn registered(&mut self, incarnation: Incarnation, effects: &mut Vec<Effect>) {
        if self.incarnation == Some(incarnation) {
            return;
        }
        // Fail the batch in flight, because the state machine now rejects every batch of the
        // previous incarnation.
        self.fail_in_flight(effects);
        self.incarnation = Some(incarnation);
        self.last_number = BatchNumber(0);
    }

    /// Records that the incarnation has ended. Its sessions ended with it, so all pending changes
    /// fail.
    pub fn lapsed(&mut self, effects: &mut Vec<Effect>) {
        self.incarnation = None;
        self.linger = Linger::default();
        self.fail_in_flight(effects);
        let waiting = self.queue.drain(..).filter_map(|(_, waiting)| waiting.ticket);
        effects.extend(waiting.map(|ticket| fail(ticket, ChangeError::Lapsed)));
        self.first_deadline = None;
    }

    /// Records the end of a proposal. `committed` only determines the retry delay: the batch stays
    /// in flight until this node has applied it.
    pub fn proposal_ended(&mut self, number: BatchNumber, committed: bool, now: BootInstant) {
        if let Some(batch) = self.in_flight.as_mut().filter(|batch| batch.number == number) {
            let again = now + BATCH_RETRY;
            batch.proposal = if committed {
                Proposal::Committed { ask_again: again + BATCH_RETRY * 10 }
            } else {
                Proposal::Failed { propose_again: again }
            };
        }
    }

    /// Completes the batch in flight if `outcome` belongs to it. `epoch_of` maps a log index and a
    /// position within the batch to an epoch.
    pub fn applied(
        &mut self,
        outcome: &BatchOutcome,
        epoch_of: impl Fn(LogIndex, u32) -> Epoch,
        effects: &mut Vec<Effect>,
    ) {
        let ours = outcome.node == self.node && Some(outcome.incarnation) == self.incarnation;
        let Some(batch) = self.in_flight.take_if(|batch| ours && batch.number == outcome.number) else {
            return;
        };
        let mut refused = outcome.refused.iter().peekable();
        effects.reserve(batch.waiting.len());
        for (position, (change, waiting)) in (0..).zip(batch.changes().iter().zip(&batch.waiting)) {
            let rejection = refused.next_if(|(at, _)| *at == position).map(|(_, rejection)| *rejection);
            let epoch = match change.kind {
                ChangeKind::Open(_) => epoch_of(outcome.index, position),
                ChangeKind::Close(epoch, _) | ChangeKind::Update(epoch, _) => epoch,
            };
            let opened = Opened { epoch, index: outcome.index };
            self.complete(change, waiting.ticket, opened, rejection, effects);
        }
        let changes = batch.waiting.len();
        self.linger.batch_applied(changes + self.queue.len());
        self.regroup = (changes >= BATCH_REGROUP_FROM).then_some(Regroup { changes, until: None });
        if self.queue.is_empty() {
            self.first_deadline = None;
        }
    }

    /// Fails changes whose deadline has passed, and proposes a batch if one is due.
    pub fn poll(&mut self, now: BootInstant, effects: &mut Vec<Effect>) {
        self.expire(now, effects);
        let Some(incarnation) = self.incarnation else {
            return;
        };
        let is_regrouping = self.is_regrouping(now);
        let is_ready = self.in_flight.is_none() && !self.queue.is_empty() && !is_regrouping;
        if is_ready && self.linger.try_start(self.queue.len(), now) {
            self.in_flight = Some(self.gather(incarnation));
        }
        if let Some(batch) = &mut self.in_flight {
            let due = match batch.proposal {
                Proposal::Running => false,
                Proposal::Committed { ask_again: at } | Proposal::Failed { propose_again: at } => at <= now,
            };
            if due {
                batch.proposal = Proposal::Running;
                effects.push(Effect::Propose(Arc::clone(&batch.command)));
            }
        }
    }

    /// Returns the time until [`Self::poll`] next has work to do, or `None` if no timer is pending.
    pub fn next_poll(&self, now: BootInstant) -> Option<Duration> {
        let retry = self.in_flight.as_ref().and_then(|batch| match batch.proposal {
            Proposal::Running => None,
            Proposal::Committed { ask_again: at } | Proposal::Failed { propose_again: at } => Some(at),
        });
        let regrouped = self.regroup.as_ref().and_then(|regroup| regroup.until);
        let lingered = self.linger.until(self.queue.len()).filter(|_| self.in_flight.is_none());
        [retry, regrouped.max(lingered), self.first_deadline]
            .into_iter()
            .flatten()
            .min()
            .map(|at| at.since(now))
    }

    /// Returns whether the next batch should wait for more changes.
    fn is_regrouping(&mut self, now: BootInstant) -> bool {
        let waits = self.regroup.as_mut().is_some_and(|regroup| {
            let until = *regroup.until.get_or_insert(now + BATCH_REGROUP);
            self.queue.len() < regroup.changes && now < until
        });
        if !waits {
            self.regroup = None;
        }
        waits
    }

    fn gather(&mut self, incarnation: Incarnation) -> InFlight {
        // Allocate no more capacity than needed, because the log keeps recent batches in memory.
        let capacity = self.queue.len().min(BATCH_CHANGES);
        let (mut changes, mut waiting) = (Vec::with_capacity(capacity), Vec::with_capacity(capacity));
        let mut bytes = 0;
        while let Some((change, _)) = self.queue.front() {
            bytes += change.encoded_bytes();
            if changes.len() == BATCH_CHANGES || (bytes > BATCH_BYTES && !changes.is_empty()) {
                break;
            }
            let Some((change, waits)) = self.queue.pop_front() else { break };
            changes.push(change);
            waiting.push(waits);
        }
        let number = BatchNumber(self.last_number.0 + 1);
        self.last_number = number;
        let batch = Batch { node: self.node, incarnation, number, changes, at: self.at };
        let command = Arc::new(Command::Batch(batch));
        InFlight {
            number,
            command,
            waiting,
            proposal: Proposal::Failed { propose_again: BootInstant::default() },
        }
    }

    /// Fails the changes whose deadline has passed.
    ///
    /// Queued changes are dropped, so they are known not to have been applied. The batch in flight
    /// keeps being proposed, so the outcome of its changes is reported as unknown.
    fn expire(&mut self, now: BootInstant, effects: &mut Vec<Effect>) {
        if self.first_deadline.is_none_or(|first| now < first) {
            return;
        }
        let (not_applied, unknown) = (
            ChangeError::NoLeader { retry_after: BATCH_RETRY_AFTER },
            ChangeError::Unknown { retry_after: BATCH_RETRY_AFTER },
        );
        let mut first = None;
        let mut keep_waiting = |waiting: &Submitter, error: &ChangeError| match waiting.ticket {
            Some(ticket) if waiting.deadline <= now => {
                effects.push(fail(ticket, error.clone()));
                false
            }
            Some(_) => {
                first = Some(first.map_or(waiting.deadline, |first| waiting.deadline.min(first)));
                true
            }
            None => true,
        };
        self.queue.retain(|(_, waiting)| keep_waiting(waiting, &not_applied));
        for waiting in self.in_flight.iter_mut().flat_map(|batch| &mut batch.waiting) {
            if !keep_waiting(waiting, &unknown) {
                waiting.ticket = None;
            }
        }
        self.first_deadline = first;
    }

    fn complete(
        &mut self,
        change: &SessionChange,
        ticket: Option<Ticket>,
        done: Opened,
        rejection: Option<ChangeRefusal>,
        effects: &mut Vec<Effect>,
    ) {
        match (ticket, rejection) {
            (Some(ticket), None) => effects.push(Effect::Complete(ticket, Completion::Done(done))),
            (Some(ticket), Some(rejection)) => effects.push(fail(ticket, rejection.into())),
            // The submitter timed out, so close the session that was opened for it.
            (None, None) if matches!(change.kind, ChangeKind::Open(_)) => {
                let kind = ChangeKind::Close(done.epoch, Default::default());
                self.submit(
                    SessionChange { device: change.device.clone(), kind },
                    None,
                    BootInstant::default(),
                );
            }
            (None, _) => {}
        }
    }

    fn fail_in_flight(&mut self, effects: &mut Vec<Effect>) {
        let waiting = self.in_flight.take().map(|batch| batch.waiting).unwrap_or_default();
        let tickets = waiting.into_iter().filter_map(|waiting| waiting.ticket);
        effects.extend(tickets.map(|ticket| fail(ticket, ChangeError::Lapsed)));
    }
}

fn fail(ticket: Ticket, error: ChangeError) -> Effect {
    Effect::Complete(ticket, Completion::Failed(error))
}
