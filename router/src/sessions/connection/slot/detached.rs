//! Detaching a session when its connection is lost, and resuming it on a new one.

use rollcall_proto::device::{self, attach_response::Frame};
use rollcall_session::ReceiveCredit;
use tokio::time::Instant;

use super::{OpenSlot, Outbox, PayloadKey, frame};
use crate::{
    model::{
        call_token::CallToken,
        delivery::{DeliveryResult, DeviceReply, ReplyTo},
    },
    placement::health::Health,
    sessions::{
        connection::effects::Effects,
        failures::{self, EndCause},
        resume_report::ResumeReport,
    },
};

/// The state of a session that has no connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Detachment {
    /// End of the resume window.
    pub(crate) until: Instant,
}

impl OpenSlot {
    /// Detaches the session until `until`. Unsent calls fail, and calls that the device may have
    /// received wait for it to reconnect.
    pub(crate) fn suspend(
        &mut self,
        until: Instant,
        outbox: &mut Outbox,
        effects: &mut Effects,
        receiving: &mut ReceiveCredit<PayloadKey>,
    ) {
        let tags: Vec<_> = self.results.keys().copied().collect();
        tags.into_iter().for_each(|tag| self.drop_result(tag, receiving));
        self.drop_replay(receiving);
        self.interrupt_events();
        self.report_dropped_events(effects);
        self.detachment = Some(Detachment { until });
        let mut ended = Vec::new();
        self.device.suspend(&mut ended);
        self.report(ended, outbox, effects, |ended| failures::session_ended(EndCause::Lost, ended.outcome));
    }

    /// Resumes the session on a new connection and reconciles its calls with `resume_report`. The
    /// `Attached` frame must already be queued.
    pub(crate) fn resume(
        &mut self,
        resume_report: &ResumeReport,
        now: Instant,
        outbox: &mut Outbox,
        effects: &mut Effects,
    ) {
        self.detachment = None;
        // Reconnecting proves that the device is reachable, so clear the `suspect` flag (set when
        // its site was lost) and the `silent` flag. Both block calls to the device.
        self.live.status.trust();
        self.live.status.set_silent(false);
        // Reset the health state, because any outstanding probe was lost with the old connection.
        self.forget_health();
        self.health = Health::new();
        self.device.readmit(now);
        self.device.resume();
        self.show(now);
        for token in self.settle(resume_report, effects) {
            let cancel = device::Cancel { tag: 0, token: token.to_bytes() };
            outbox.push_control(frame(self.live.slot, Frame::Cancel(cancel)));
        }
        self.promote(now, outbox, effects);
    }

    fn settle(&mut self, resume_report: &ResumeReport, effects: &mut Effects) -> Vec<CallToken> {
        let mut settled = Vec::new();
        let unwanted = self.device.settle(resume_report, &mut settled);
        for settled in settled {
            if let Some(failure) = failures::failure_after_resume(settled.disposition) {
                effects.answer(settled.waiter, Err(self.name(failure)));
            }
        }
        unwanted
    }

    /// Returns the calls that are waiting for the device to reconnect.
    pub(crate) fn awaited(&self) -> Vec<CallToken> {
        self.device.awaited()
    }

    /// Completes a call with a result that arrived on another connection, possibly via another
    /// node. If this slot has no pending call for `token`, returns the result unchanged.
    pub(crate) fn answered_elsewhere(
        &mut self,
        token: CallToken,
        answer: DeliveryResult,
        now: Instant,
        effects: &mut Effects,
    ) -> Option<DeliveryResult> {
        let Some(tag) = self.device.tag_of(token) else { return Some(answer) };
        let Some((reply, timings)) = self.device.finish(tag, now) else { return Some(answer) };
        effects.answer(reply, answer.map(|device_reply| DeviceReply { timings, ..device_reply }));
        None
    }

    /// Ends all calls, but reports nothing for forwarded ones. Their origins wait for late results once
    /// the links have closed.
    pub(crate) fn leave_calls_to_origins(&mut self, outbox: &mut Outbox, effects: &mut Effects) {
        let mut ended = Vec::new();
        self.device.end(&mut ended);
        ended.retain(|call| !matches!(&call.waiter, ReplyTo::Sink(sink, _) if sink.is_link()));
        self.report(ended, outbox, effects, |ended| failures::session_ended(EndCause::Lost, ended.outcome));
    }

    /// Reserves capacity for the calls of previous sessions that the device is still running.
    pub(crate) fn reserve(&mut self) {
        if let Some(resume_report) = &self.live.resume_report {
            self.device.reserve(resume_report);
        }
    }
}
