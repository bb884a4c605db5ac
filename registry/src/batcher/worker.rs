//! The task that drives the batcher's state machine and owns the proposal in flight.

use std::{future::Future, pin::Pin, sync::Arc};

use hashbrown::HashMap;
use rollcall_transport::critical_task;
use tokio::{
    sync::{mpsc, oneshot},
    task::AbortHandle,
};

use super::{
    core::{Batcher, Completion, Effect, Ticket},
    handle::BatcherHandle,
    message::{LogEvent, Submission},
};
use crate::{
    clock::{BootInstant, unix_now},
    commands::{ChangeKind, Command, SessionChange},
    limits::{BATCH_CHANGES, BATCH_QUEUE, BATCH_TICK, CLOSE_QUEUE},
    model::ids::{BatchNumber, DeviceKey, Epoch, LogIndex, NodeId},
};

/// Proposes a command to the leader. The future yields `true` if the command is known to be
/// committed.
pub(crate) type Propose = Arc<dyn Fn(Arc<Command>) -> Proposal + Send + Sync>;
pub(crate) type Proposal = Pin<Box<dyn Future<Output = bool> + Send>>;
/// Maps a log index and a position within that entry to an epoch.
pub(crate) type EpochOf = Arc<dyn Fn(LogIndex, u32) -> Epoch + Send + Sync>;

/// Spawns the worker for `node`. It exits when all handles have been dropped.
pub(crate) fn spawn(node: NodeId, propose: Propose, epoch_of: EpochOf) -> (BatcherHandle, AbortHandle) {
    let (submissions, submitted) = mpsc::channel(BATCH_QUEUE);
    let (closes, closed) = mpsc::channel(CLOSE_QUEUE);
    let (log_events, applied) = mpsc::unbounded_channel();
    let worker = Worker {
        core: Batcher::new(node),
        waiting: HashMap::new(),
        last_ticket: 0,
        proposal: None,
        effects: Vec::new(),
        propose,
        epoch_of,
    };
    let task = tokio::spawn(critical_task(worker.run(submitted, closed, applied))).abort_handle();
    (BatcherHandle { submissions, closes, log_events }, task)
}

struct Worker {
    core: Batcher,
    waiting: HashMap<Ticket, Waiter>,
    last_ticket: u64,
    proposal: Option<(BatchNumber, Proposal)>,
    effects: Vec<Effect>,
    propose: Propose,
    epoch_of: EpochOf,
}

struct Waiter {
    answer: oneshot::Sender<Completion>,
    /// For an open, the device whose session must be closed if the submitter stops waiting.
    opens: Option<DeviceKey>,
}

impl Worker {
    async fn run(
        mut self,
        mut submitted: mpsc::Receiver<Submission>,
        mut closed: mpsc::Receiver<SessionChange>,
        mut applied: mpsc::UnboundedReceiver<LogEvent>,
    ) {
        let mut submissions = Vec::new();
        let mut closes = Vec::new();
        loop {
            let now = BootInstant::now();
            let delay = self.core.next_poll(now).unwrap_or(std::time::Duration::from_secs(3_600));
            // Apply backpressure by leaving further changes in the bounded channels.
            let has_capacity = self.core.pending() < 2 * BATCH_CHANGES;
            tokio::select! {
                biased;
                Some(event) = applied.recv() => self.on_log_event(event),
                committed = Self::ended(&mut self.proposal) => self.proposal_ended(committed),
                count = submitted.recv_many(&mut submissions, BATCH_CHANGES), if has_capacity => {
                    if count == 0 {
                        return;
                    }
                    self.submit(&mut submissions);
                    // Also receive closes here. The `select!` is biased, so a burst of opens would
                    // otherwise starve them.
                    self.close_some(&mut closed);
                }
                count = closed.recv_many(&mut closes, BATCH_CHANGES), if has_capacity => {
                    if count == 0 {
                        return;
                    }
                    for change in closes.drain(..) {
                        self.core.submit(change, None, BootInstant::default());
                    }
                }
                () = tokio::time::sleep(delay.max(BATCH_TICK)) => {}
            }
            self.core.set_wall_clock(unix_now());
            self.core.poll(BootInstant::now(), &mut self.effects);
            self.run_effects();
        }
    }

    fn submit(&mut self, submissions: &mut Vec<Submission>) {
        for submission in submissions.drain(..) {
            self.last_ticket += 1;
            let ticket = Ticket(self.last_ticket);
            let opens = matches!(submission.change.kind, ChangeKind::Open(_));
            let opens = opens.then(|| submission.change.device.clone());
            self.waiting.insert(ticket, Waiter { answer: submission.answer, opens });
            self.core.submit(submission.change, Some(ticket), submission.deadline);
        }
    }

    fn close_some(&mut self, closed: &mut mpsc::Receiver<SessionChange>) {
        for _ in 0..BATCH_CHANGES {
            let Ok(change) = closed.try_recv() else { return };
            self.core.submit(change, None, BootInstant::default());
        }
    }

    fn on_log_event(&mut self, event: LogEvent) {
        match event {
            LogEvent::Registered(incarnation) => self.core.registered(incarnation, &mut self.effects),
            LogEvent::Lapsed => self.core.lapsed(&mut self.effects),
            LogEvent::Applied(outcome) => {
                let epoch_of = Arc::clone(&self.epoch_of);
                self.core.applied(&outcome, |index, at| epoch_of(index, at), &mut self.effects);
            }
        }
    }

    /// Waits for the proposal in flight to end. Stays pending if there is none.
    async fn ended(proposal: &mut Option<(BatchNumber, Proposal)>) -> bool {
        match proposal {
            Some((_, running)) => running.await,
            None => std::future::pending().await,
        }
    }

    fn proposal_ended(&mut self, committed: bool) {
        if let Some((number, _)) = self.proposal.take() {
            self.core.proposal_ended(number, committed, BootInstant::now());
        }
    }

    fn run_effects(&mut self) {
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::Propose(command) => {
                    if let Command::Batch(batch) = &*command {
                        metrics::histogram!(crate::metrics::BATCH_CHANGES).record(batch.changes.len() as f64);
                        self.proposal = Some((batch.number, (self.propose)(Arc::clone(&command))));
                    }
                }
                Effect::Complete(ticket, completion) => {
                    if let Some(waiter) = self.waiting.remove(&ticket) {
                        self.complete(waiter, completion);
                    }
                }
            }
        }
    }

    fn complete(&mut self, waiter: Waiter, completion: Completion) {
        let Err(completion) = waiter.answer.send(completion) else {
            return;
        };
        // The device disconnected while its session was being opened, so close the session.
        if let (Completion::Done(opened), Some(device)) = (completion, waiter.opens) {
            let close = SessionChange { device, kind: ChangeKind::Close(opened.epoch, Default::default()) };
            self.core.submit(close, None, BootInstant::default());
        }
    }
}
