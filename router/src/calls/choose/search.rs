//! The rule for choosing a device, as a pure state machine.
//!
//! Every candidate is *untried*, *full* or *out*. A call goes to the best untried candidate, which
//! must start it immediately or refuse it. When none is left, the call queues at the best full one.
//! A candidate that refuses for any other cause, or whose queue is full, is out.
//!
//! The search stores only refusals. Its caller looks up the best of the remaining candidates for each
//! attempt, so load, zones and affinity affect the order and nothing else.

#[cfg(test)]
mod tests;

use std::time::Duration;

use rollcall_registry::model::ids::{Epoch, InstanceId, NodeId};
use tokio::time::Instant;

use super::refusal::{Kind, Scope, Selection, classify, relevance};
use crate::{
    limits::{SATURATED_ATTEMPTS, SEARCH_ATTEMPTS},
    model::{
        call::Call,
        call_filter::end_of_subscribe_wait,
        delivery::Queueing,
        outcome::{Failure, Reason},
    },
};

/// The destination of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::calls) struct Target {
    /// The node to which the device is connected (its holder).
    pub(in crate::calls) node: NodeId,
    /// The session's epoch and agent instance, or `None` to let `node` pick a device of the group.
    pub(in crate::calls) session: Option<(Epoch, InstanceId)>,
    /// Whether the call may be queued if the device has no spare capacity.
    pub(in crate::calls) queueing: Queueing,
}

/// The best of the candidates that a lookup did not skip.
#[derive(Debug, Clone, Copy)]
pub(in crate::calls) struct Best {
    pub(in crate::calls) node: NodeId,
    pub(in crate::calls) session: Option<(Epoch, InstanceId)>,
    pub(in crate::calls) is_only: bool,
}

/// The result of [`Search::next`].
#[derive(Debug)]
pub(in crate::calls) enum Step {
    Try(Target),
    /// Like `Fail`, but a new search may succeed soon, because a new device may still subscribe.
    Wait(Box<Failure>),
    Fail(Box<Failure>),
}

/// The result of [`Search::refused`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::calls) enum Verdict {
    Continue,
    /// Continue once the registry shows the device's new session.
    AwaitMove,
    /// The failure ends the call.
    Final,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    /// The device has moved, and its new session is untried.
    Untried,
    Full,
    Out,
}

/// The result of one attempt.
#[derive(Debug)]
struct Mark {
    node: NodeId,
    scope: Scope,
    standing: Standing,
}

/// The candidates that a lookup must skip.
#[derive(Debug, Clone, Copy)]
pub(in crate::calls) struct Skip<'a> {
    marks: &'a [Mark],
    from: Standing,
}

impl<'a> Skip<'a> {
    /// Returns the number of attempts so far.
    pub(super) fn attempts(self) -> usize {
        self.marks.len()
    }

    pub(in crate::calls) fn node(self, node: NodeId) -> bool {
        self.scopes(node).any(|scope| *scope == Scope::Node)
    }

    /// Returns whether to skip the device of `node` that has `score` for the call's affinity key.
    pub(super) fn device(self, node: NodeId, score: u64) -> bool {
        self.node(node)
            || self.scopes(node).any(|it| matches!(it, Scope::Scores(all) if all.contains(&score)))
    }

    /// Returns the devices that `node` must not pick.
    #[inline]
    pub(in crate::calls) fn avoided(self, node: NodeId) -> Vec<&'a str> {
        let mut devices = Vec::new();
        for scope in self.scopes(node) {
            if let Scope::Device(device) = scope {
                devices.push(device.as_str());
            }
        }
        devices
    }

    fn scopes(self, node: NodeId) -> impl Iterator<Item = &'a Scope> {
        self.marks.iter().filter(move |it| it.node == node && it.standing >= self.from).map(|it| &it.scope)
    }
}

/// The state of one call's search. It allocates nothing before the first refusal.
#[derive(Debug, Default)]
pub(in crate::calls) struct Search {
    /// Whether the group's recent searches were futile. The call then queues at its first candidate.
    pub(super) is_saturated: bool,
    /// The number of refusals for lack of capacity.
    pub(super) full_refusals: u8,
    marks: Vec<Mark>,
    /// The most relevant failure of a candidate that is out.
    cause: Option<Box<Failure>>,
    may_subscribe: bool,
    /// The call's age in seconds when it first waited for a subscription. An `Instant` would enlarge every call.
    first_wait: Option<u16>,
}

impl Search {
    /// Returns when `call` stops waiting for a subscription. That wait follows `connect_wait`, and any time
    /// that the call has spent waiting for its device to move.
    pub(super) fn end_of_wait(&mut self, call: &Call, now: Instant) -> Instant {
        let age = now.saturating_duration_since(call.arrived).as_secs();
        let first_wait = *self.first_wait.get_or_insert(u16::try_from(age).unwrap_or(u16::MAX));
        let start = call.arrived + call.connect_wait.max(Duration::from_secs(first_wait.into()));
        end_of_subscribe_wait(call.deadline.min(start), call.deadline)
    }

    /// Makes all candidates untried, without extending the wait for a subscription.
    pub(super) fn restart(&mut self) {
        *self = Self { first_wait: self.first_wait, ..Self::default() };
    }

    /// Makes the candidate that refused last untried again. Its attempt still counts towards the limit.
    pub(super) fn retry_last(&mut self) {
        if let Some(mark) = self.marks.last_mut() {
            mark.standing = Standing::Untried;
        }
    }

    /// Returns the candidates that are out.
    pub(in crate::calls) fn out(&self) -> Skip<'_> {
        Skip { marks: &self.marks, from: Standing::Out }
    }

    /// Returns the next step. `best` looks up a candidate, or returns why there is none.
    pub(in crate::calls) fn next(&mut self, mut best: impl FnMut(Skip<'_>) -> Result<Best, Failure>) -> Step {
        let left = SEARCH_ATTEMPTS.saturating_sub(self.marks.len());
        let has_full = self.marks.iter().any(|mark| mark.standing == Standing::Full);
        let mut skip = Skip { marks: &self.marks, from: Standing::Full };
        let mut missing = None;
        for _ in 0..left.min(1 + usize::from(has_full)) {
            // The last attempt is kept for queueing.
            if left == 1 || missing.is_some() {
                skip = self.out();
            }
            match best(skip) {
                Ok(Best { node, session, is_only }) => {
                    // Nodes have no order, so the last one is as good a place to queue as a full one.
                    let is_last = is_only && (!has_full || session.is_none());
                    let may_queue = is_last || self.is_saturated || skip.from == Standing::Out;
                    let queueing = if may_queue { Queueing::Allowed } else { Queueing::Forbidden };
                    return Step::Try(Target { node, session, queueing });
                }
                Err(failure) => missing = Some(failure),
            }
        }
        missing.inspect(|failure| self.consider(failure));
        let cause = self.cause.take().unwrap_or_else(|| Box::new(super::no_device()));
        let is_full = matches!(cause.reason, Reason::DeviceBusy | Reason::QueueFull);
        if self.may_subscribe && !is_full { Step::Wait(cause) } else { Step::Fail(cause) }
    }

    /// Records that the attempt at `target` ended with `failure`.
    pub(in crate::calls) fn refused(
        &mut self,
        target: Target,
        selection: Selection<'_>,
        failure: &mut Failure,
    ) -> Verdict {
        let Some((kind, scope)) = classify(failure, selection) else { return Verdict::Final };
        let node = target.node;
        let is_named = matches!(selection, Selection::Name);
        let is_repeated = self.marks.iter().any(|it| is_named || (it.node == node && it.scope == scope));
        // Queueing does not help at a device that its holder found to have room.
        let may_queue = target.queueing == Queueing::Forbidden && !matches!(scope, Scope::Device(_));
        let standing = match kind {
            Kind::Moved if !is_repeated => Standing::Untried,
            _ if is_named => return Verdict::Final,
            Kind::Full if may_queue => Standing::Full,
            _ => Standing::Out,
        };
        if kind == Kind::Full {
            self.full_refusals += 1;
            let is_overload = scope == Scope::Node || failure.reason == Reason::QueueFull;
            if self.is_saturated && (is_overload || self.full_refusals >= SATURATED_ATTEMPTS) {
                return Verdict::Final;
            }
        }
        // That a node has no device besides those that have refused is no cause of its own.
        let is_exhausted =
            matches!(failure.reason, Reason::StaleRoute | Reason::NotConnected | Reason::HolderDraining)
                && failure.device_id.is_none()
                && !self.out().avoided(node).is_empty();
        if standing == Standing::Out && !is_exhausted {
            self.consider(failure);
        }
        // The last candidate has no device, so this node's replica is behind, or a session is still opening.
        let is_vacated = matches!(failure.reason, Reason::StaleRoute | Reason::HolderDraining)
            && failure.device_id.is_none()
            && target.queueing == Queueing::Allowed
            && !is_exhausted;
        self.may_subscribe |= kind == Kind::MaySubscribe;
        self.marks.push(Mark { node, scope, standing });
        if standing == Standing::Untried || is_vacated { Verdict::AwaitMove } else { Verdict::Continue }
    }

    fn consider(&mut self, failure: &Failure) {
        if self.cause.as_deref().is_none_or(|cause| relevance(cause) < relevance(failure)) {
            self.cause = Some(Box::new(failure.clone()));
        }
    }
}
