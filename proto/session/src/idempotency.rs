//! Deduplicates idempotent calls by request id.
//!
//! The first call with a given key is executed. A duplicate that arrives during the execution joins
//! it as a further waiter, and one that arrives later receives the cached result. A digest of the
//! action and the payload detects a key that is reused for a different call.
//!
//! ```text
//! begin -> Running --Executed--> Answered --over the byte limit--> Lost
//!             |                     |                                |
//!           Void                    +---- too old, or too many ------+
//!             v                                    v
//!          removed                              removed
//! ```
//!
//! An entry whose result was evicted stays in the table as `Lost`, so that a duplicate is refused
//! rather than executed again.
//!
//! Nodes and devices each keep a table. A node's table covers only the calls that passed through
//! that node, whereas a device's table also covers calls from other nodes and earlier sessions.

use std::{collections::VecDeque, hash::Hash, ops::Add, time::Duration};

use hashbrown::HashMap;
use sha2::{Digest as _, Sha256};

/// The first half of a SHA-256, which distinguishes different calls with the same request id.
pub type Digest = [u8; 16];

/// Returns the key under which a call is remembered, so that no caller receives the reply meant for another.
/// A request ID has no control characters.
pub fn scoped_request_id(caller: &str, request_id: &str) -> String {
    if caller.is_empty() { request_id.to_owned() } else { [caller, request_id].join("\n") }
}

/// Returns the digest of a call's action and the `parts` of its payload.
pub fn call_digest<'a>(action: &str, parts: impl IntoIterator<Item = &'a [u8]>) -> Digest {
    let mut hash = Sha256::new();
    // The length prefix distinguishes (ab, c) from (a, bc).
    hash.update((action.len() as u64).to_be_bytes());
    hash.update(action.as_bytes());
    parts.into_iter().for_each(|part| hash.update(part));
    let whole: [u8; 32] = hash.finalize().into();
    let mut digest = Digest::default();
    digest.copy_from_slice(&whole[..16]);
    digest
}

/// A point in time on the owner's clock: an `Instant`, or a `Duration` since some start.
pub trait Timestamp: Copy + Ord + Add<Duration, Output = Self> {}

impl<T: Copy + Ord + Add<Duration, Output = T>> Timestamp for T {}

/// The limits of an [`IdempotencyTable`].
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// The maximum total size of cached results. Beyond it, the oldest is evicted and marked as
    /// lost.
    pub bytes: u64,
    /// The maximum number of completed calls. Beyond it, the oldest is removed.
    pub names: usize,
    /// How long a completed call is retained.
    pub age: Duration,
    /// The maximum number of waiters per execution, including the first.
    pub waiters: usize,
}

/// Distinguishes an execution from later ones with the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ExecutionId(u64);

/// Identifies a waiter of an execution.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaiterId(u64);

/// How to handle an incoming call, as decided by [`IdempotencyTable::begin`].
#[derive(Debug, PartialEq, Eq)]
pub enum Begun<W, A> {
    /// The call is new and must be executed.
    Execute(ExecutionId, WaiterId),
    /// The call is already running, and the waiter will receive its result.
    Joined(ExecutionId, WaiterId),
    /// The call has already run. Respond with this cached result.
    Replay(W, A),
    /// The call must be refused.
    Refused(W, Refusal),
}

/// The state of a call that is in the table.
#[derive(Debug, PartialEq, Eq)]
pub enum Known<'a, A, H> {
    /// The call is running. Contains its cancellation handle once that has been registered.
    Running(Option<&'a H>),
    /// The call has completed with this result.
    Answered(&'a A),
    /// A duplicate would be refused.
    Refused(Refusal),
}

/// Why a call can neither be executed nor served from the cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The key is in use with a different action or payload.
    Conflict,
    /// The call was executed, but its result has been evicted.
    Lost,
    /// Too many duplicates are waiting for the same execution.
    Crowded,
}

/// The result of [`IdempotencyTable::leave`].
#[derive(Debug, PartialEq, Eq)]
pub enum Left<W, H> {
    /// The execution has already ended, or the waiter was already removed.
    Over,
    /// The waiter was removed, and the execution continues for the remaining waiters.
    Others(W),
    /// This was the last waiter. The caller should cancel the execution with the handle. The waiter
    /// stays registered and receives the result of the cancellation.
    Last(Option<H>),
}

/// How an execution ended.
#[derive(Debug)]
pub enum Ending<A> {
    /// The call was executed. The result is cached and accounted as the given number of bytes.
    Executed(A, u64),
    /// The call was not executed, or its outcome is unknown. The key becomes free again.
    Void,
}

#[derive(Debug)]
enum Stage<W, A, H> {
    Running { waiters: Vec<(WaiterId, W)>, handle: Option<H> },
    Answered(A, u64),
    Lost,
}

#[derive(Debug)]
struct Entry<W, A, H> {
    digest: Digest,
    execution: ExecutionId,
    stage: Stage<W, A, H>,
}

/// The idempotent calls that are running or have recently completed.
///
/// `K` identifies a call on its device, `W` is a waiter, `A` is a result, `H` is a handle that
/// cancels an execution, and `T` is a point in time.
#[derive(Debug)]
pub struct IdempotencyTable<K, W, A, H, T> {
    bounds: Bounds,
    entries: HashMap<K, Entry<W, A, H>>,
    /// Completed calls and their expiry times, oldest first.
    ended: VecDeque<(K, ExecutionId, T)>,
    /// The subset of `ended` whose results are still cached, oldest first.
    answers: VecDeque<(K, ExecutionId)>,
    bytes: u64,
    last_id: u64,
}

impl<K: Clone + Eq + Hash, W, A: Clone, H: Clone, T: Timestamp> IdempotencyTable<K, W, A, H, T> {
    pub fn new(bounds: Bounds) -> Self {
        let (ended, answers) = (VecDeque::new(), VecDeque::new());
        Self { bounds, entries: HashMap::new(), ended, answers, bytes: 0, last_id: 0 }
    }

    /// Registers an incoming call and decides how to handle it.
    pub fn begin(&mut self, key: K, digest: Digest, waiter: W, now: T) -> Begun<W, A> {
        self.expire(now);
        self.last_id += 1;
        let id = WaiterId(self.last_id);
        let Some(entry) = self.entries.get_mut(&key) else {
            let execution = ExecutionId(self.last_id);
            let stage = Stage::Running { waiters: vec![(id, waiter)], handle: None };
            self.entries.insert(key, Entry { digest, execution, stage });
            return Begun::Execute(execution, id);
        };
        if entry.digest != digest {
            return Begun::Refused(waiter, Refusal::Conflict);
        }
        match &mut entry.stage {
            Stage::Running { waiters, .. } if waiters.len() >= self.bounds.waiters => {
                Begun::Refused(waiter, Refusal::Crowded)
            }
            Stage::Running { waiters, .. } => {
                waiters.push((id, waiter));
                Begun::Joined(entry.execution, id)
            }
            Stage::Answered(answer, _) => Begun::Replay(waiter, answer.clone()),
            Stage::Lost => Begun::Refused(waiter, Refusal::Lost),
        }
    }

    /// Looks up a call without joining it. Returns `None` if the call is new.
    pub fn find(&mut self, key: &K, digest: Digest, now: T) -> Option<Known<'_, A, H>> {
        self.expire(now);
        let entry = self.entries.get(key)?;
        Some(match &entry.stage {
            _ if entry.digest != digest => Known::Refused(Refusal::Conflict),
            Stage::Running { handle, .. } => Known::Running(handle.as_ref()),
            Stage::Answered(answer, _) => Known::Answered(answer),
            Stage::Lost => Known::Refused(Refusal::Lost),
        })
    }

    /// Registers `stop` as the handle that cancels the execution.
    pub fn started(&mut self, key: &K, execution: ExecutionId, stop: H) {
        if let Some(Stage::Running { handle, .. }) = self.stage(key, execution) {
            *handle = Some(stop);
        }
    }

    /// Returns the handle of a running execution.
    pub fn handle(&mut self, key: &K, execution: ExecutionId) -> Option<&H> {
        let Stage::Running { handle, .. } = self.stage(key, execution)? else { return None };
        handle.as_ref()
    }

    /// Ends an execution and returns its waiters, to which the caller must deliver the result.
    pub fn finish(
        &mut self,
        key: &K,
        execution: ExecutionId,
        ending: Ending<A>,
        now: T,
    ) -> Vec<(WaiterId, W)> {
        let Some(stage @ Stage::Running { .. }) = self.stage(key, execution) else { return Vec::new() };
        let Stage::Running { waiters, .. } = std::mem::replace(stage, Stage::Lost) else { return Vec::new() };
        match ending {
            Ending::Void => drop(self.entries.remove(key)),
            Ending::Executed(answer, bytes) => {
                *stage = Stage::Answered(answer, bytes);
                self.bytes += bytes;
                self.answers.push_back((key.clone(), execution));
                self.ended.push_back((key.clone(), execution, now + self.bounds.age));
                self.shrink();
            }
        }
        waiters
    }

    /// Handles the cancellation of one waiter.
    pub fn leave(&mut self, key: &K, execution: ExecutionId, waiter: WaiterId) -> Left<W, H> {
        let Some(Stage::Running { waiters, handle }) = self.stage(key, execution) else { return Left::Over };
        let Some(at) = waiters.iter().position(|(id, _)| *id == waiter) else { return Left::Over };
        if waiters.len() == 1 { Left::Last(handle.clone()) } else { Left::Others(waiters.swap_remove(at).1) }
    }

    /// Removes a waiter whose connection was lost. The execution continues even without waiters, so
    /// that a retry over another route finds its result.
    pub fn vanish(&mut self, key: &K, execution: ExecutionId, waiter: WaiterId) -> Option<W> {
        let Some(Stage::Running { waiters, .. }) = self.stage(key, execution) else { return None };
        let at = waiters.iter().position(|(id, _)| *id == waiter)?;
        Some(waiters.swap_remove(at).1)
    }

    /// Returns the number of running executions.
    pub fn running(&self) -> usize {
        self.entries.len() - self.ended.len()
    }

    /// Removes the completed calls that are older than `Bounds::age`.
    pub fn expire(&mut self, now: T) {
        while self.ended.front().is_some_and(|(_, _, until)| *until <= now) {
            self.forget_oldest();
        }
    }

    fn stage(&mut self, key: &K, execution: ExecutionId) -> Option<&mut Stage<W, A, H>> {
        self.entries.get_mut(key).filter(|entry| entry.execution == execution).map(|entry| &mut entry.stage)
    }

    fn shrink(&mut self) {
        while self.ended.len() > self.bounds.names {
            self.forget_oldest();
        }
        while self.bytes > self.bounds.bytes
            && let Some((key, execution)) = self.answers.pop_front()
        {
            if let Some(stage @ Stage::Answered(..)) = self.stage(&key, execution)
                && let Stage::Answered(_, bytes) = std::mem::replace(stage, Stage::Lost)
            {
                self.bytes -= bytes;
            }
        }
    }

    fn forget_oldest(&mut self) {
        let Some((key, execution, _)) = self.ended.pop_front() else { return };
        // `ended` and `answers` are both ordered by completion, so this call's result can only be
        // at the front of `answers`.
        if self.answers.front().is_some_and(|(_, oldest)| *oldest == execution) {
            self.answers.pop_front();
        }
        match self.stage(&key, execution) {
            Some(Stage::Answered(_, bytes)) => self.bytes -= *bytes,
            Some(Stage::Lost) => {}
            Some(Stage::Running { .. }) | None => return,
        }
        self.entries.remove(&key);
    }
}

#[cfg(test)]
mod tests;
