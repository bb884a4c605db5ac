//! Orphaned calls, whose link broke after they may have reached the device.
//!
//! An orphan waits until a late result arrives, a different agent process takes over the device, or
//! the resume window ends. The window does not run while the device is attached to another node.

use std::sync::atomic::Ordering;

use rollcall_proto::peer::{CancelForward, PickedDevice};
use rollcall_registry::{
    model::ids::{DeviceKey, Epoch, InstanceId},
    rng::SeededMap,
};
use tokio::time::Instant;

use super::{OutboundLink, wake};
use crate::{
    limits,
    links::{
        outbound_state::{FrameStatus, State},
        pending::{PendingCalls, SettledResults},
    },
    model::{
        call_token::CallToken,
        delivery::DeliveryResult,
        outcome::{Failure, Outcome, Reason},
    },
    sessions::failures::{EndCause, session_ended},
};

/// The IDs of orphaned calls, by device. Completed calls remain listed until the next
/// `end_orphans`.
#[derive(Default)]
pub(in crate::links) struct Orphans {
    by_device: SeededMap<DeviceKey, Vec<u64>>,
}

impl Orphans {
    pub(in crate::links) fn len(&self) -> usize {
        self.by_device.values().map(Vec::len).sum()
    }

    pub(in crate::links) fn add(&mut self, orphans: Vec<(DeviceKey, u64)>) {
        for (device, call_id) in orphans {
            self.by_device.entry(device).or_default().push(call_id);
        }
    }

    fn forget_ended(&mut self, pending: &PendingCalls) {
        self.by_device.retain(|_, calls| {
            calls.retain(|call_id| pending.get(*call_id).is_some());
            !calls.is_empty()
        });
    }
}

impl State {
    /// Records which device the holder picked for a group call. The report may be repeated on the other lane,
    /// even after the result.
    pub(in crate::links) fn picked(&mut self, call_id: u64, picked: PickedDevice) -> FrameStatus {
        let unnamed = self.pending.get_mut(call_id).filter(|pending| pending.sent.target.session.is_none());
        let Some(pending) = unnamed else { return FrameStatus::Expected };
        pending.sent.target.device.device = picked.device_id.into();
        pending.sent.target.session = Some((Epoch(picked.epoch), InstanceId(picked.instance)));
        FrameStatus::Picked
    }
}

impl OutboundLink {
    /// Returns the number of orphaned calls, including any that completed since the last
    /// `end_orphans`.
    pub(crate) fn orphaned_calls(&self) -> usize {
        self.orphaned.load(Ordering::Acquire)
    }

    pub(crate) fn has_orphans(&self) -> bool {
        self.orphaned_calls() > 0
    }

    /// Returns the devices that have orphaned calls.
    pub(crate) fn orphaned_devices(&self) -> Vec<DeviceKey> {
        self.state.lock().orphans.by_device.keys().cloned().collect()
    }

    /// Completes a pending call with a late result from `device`. Returns `Some(answer)` if this
    /// link has no such call to that device.
    pub(crate) fn answered_elsewhere(
        &self,
        token: CallToken,
        device: &DeviceKey,
        answer: DeliveryResult,
    ) -> Option<DeliveryResult> {
        let mut answers = SettledResults::default();
        let waker = {
            let mut state = self.state.lock();
            let named = state.pending.get(token.call).is_some_and(|pending| {
                let sent = &pending.sent;
                sent.incarnation == token.incarnation
                    && sent.target.session.is_some()
                    && sent.target.device == *device
            });
            let Some(pending) = named.then(|| state.remove(token.call)).flatten() else {
                return Some(answer);
            };
            if pending.frame_sent && pending.orphaned.is_none() {
                state.send_cancel(
                    token.call,
                    pending.cancel_lane(),
                    CancelForward { deadline: false, answered: true },
                );
            }
            answers.push(pending.waiter, answer);
            state.waker.take()
        };
        wake(waker);
        answers.send();
        None
    }

    /// Returns `true` if the call is pending on this link and the holder has not yet reported which
    /// device it picked.
    pub(crate) fn awaits_name(&self, token: CallToken) -> bool {
        let state = self.state.lock();
        state.pending.get(token.call).is_some_and(|pending| {
            pending.sent.incarnation == token.incarnation && pending.sent.target.session.is_none()
        })
    }

    /// Handles a new session of `device`.
    ///
    /// Orphans that were sent to a different agent process fail. Returns the remaining ones,
    /// grouped by the epoch they were sent to, so that the new session can be queried about them.
    /// If `until` is set, it becomes the end of their resume window.
    pub(crate) fn on_new_session(
        &self,
        device: &DeviceKey,
        epoch: Epoch,
        instance: InstanceId,
        until: Option<Instant>,
        now: Instant,
    ) -> Vec<(Epoch, Vec<CallToken>)> {
        let mut answers = SettledResults::default();
        let mut questions: Vec<(Epoch, Vec<CallToken>)> = Vec::new();
        {
            let mut state = self.state.lock();
            let State { orphans, pending: table, .. } = &mut *state;
            for call_id in orphans.by_device.get(device).into_iter().flatten() {
                let Some(pending) = table.get_mut(*call_id) else { continue };
                let Some((previous, was)) = pending.sent.target.session else { continue };
                let Some(orphaned) = &mut pending.orphaned else { continue };
                if epoch > previous
                    && let Some(until) = until
                {
                    orphaned.until = until;
                }
                // Repeat a query after a timeout: it may have been lost, or the session may have
                // been detached when it arrived.
                let is_asked =
                    |(of, at): (Epoch, Instant)| of == epoch && now < at + limits::QUESTION_TIMEOUT;
                if epoch <= previous || orphaned.asked.is_some_and(is_asked) {
                    continue;
                }
                if was != instance {
                    if let Some(pending) = table.remove(*call_id) {
                        let failure = session_ended(EndCause::Superseded, Outcome::Unknown);
                        answers.push(pending.waiter, Err(failure.on_device(device.device.clone())));
                    }
                    continue;
                }
                orphaned.asked = Some((epoch, now));
                let token = CallToken {
                    origin: self.me,
                    incarnation: pending.sent.incarnation,
                    call: pending.call_id(),
                };
                match questions.iter_mut().find(|(epoch, _)| *epoch == previous) {
                    Some((_, tokens)) => tokens.push(token),
                    None => questions.push((previous, vec![token])),
                }
            }
        }
        answers.send();
        questions
    }

    /// Fails the orphans whose resume window has ended. Called periodically.
    pub(crate) fn end_orphans(&self, now: Instant) {
        let mut answers = SettledResults::default();
        {
            let mut state = self.state.lock();
            let State { orphans, pending: table, .. } = &mut *state;
            for call_id in orphans.by_device.values().flatten() {
                let orphaned = table.get(*call_id).and_then(|pending| pending.orphaned.as_ref());
                if orphaned.is_some_and(|orphaned| orphaned.until <= now)
                    && let Some(pending) = table.remove(*call_id)
                {
                    let message =
                        "the link to the device's node broke, and no result arrived within the resume window";
                    let failure = Failure::new(Reason::HolderUnreachable, Outcome::Unknown, message);
                    let device = pending.sent.target.device.device;
                    answers.push(pending.waiter, Err(failure.on_device(device)));
                }
            }
            orphans.forget_ended(table);
            self.orphaned.store(orphans.len(), Ordering::Release);
        }
        answers.send();
    }
}
