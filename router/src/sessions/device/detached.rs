//! Carries a session's calls across a connection loss.
//!
//! Tags are valid on only one connection, so after a reconnect the device refers to earlier calls
//! by token. Its [`ResumeReport`] shows which of them are still running, which have finished, and
//! which it never received.

use super::{Device, EndedCall, Phase, SessionMode, calls::Tag};
use crate::{
    model::{
        call_token::CallToken,
        delivery::OnLoss,
        outcome::{Outcome, Stage},
    },
    sessions::resume_report::{CallDisposition, ResumeReport},
};

/// A waiting call that, according to the resume report, will never produce a result.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SettledCall<W> {
    pub(crate) waiter: W,
    /// Never [`CallDisposition::Wait`].
    pub(crate) disposition: CallDisposition,
}

impl<W, C> Device<W, C> {
    /// Detaches the session. Unsent calls end, as do sent calls with `OnLoss::End`. All others wait
    /// for the device to reconnect.
    pub(crate) fn suspend(&mut self, ended: &mut Vec<EndedCall<W>>) {
        if matches!(self.mode, SessionMode::Serving | SessionMode::Stopping) {
            self.mode = SessionMode::Detached;
        }
        self.end_unsent(ended);
        let ending_on_loss: Vec<Tag> =
            self.calls.sent().filter(|entry| entry.on_loss == OnLoss::End).map(|entry| entry.tag()).collect();
        for tag in ending_on_loss {
            let waiter = self.remove(tag).and_then(|entry| entry.waiter);
            let (stage, outcome) = (Stage::Device, Outcome::Unknown);
            ended.extend(waiter.map(|waiter| EndedCall { waiter, stage, outcome, cancel: None }));
        }
        self.carried = self.calls.sent().map(|entry| (entry.token, entry.tag())).collect();
    }

    /// Accepts calls again after [`Self::suspend`].
    pub(crate) fn resume(&mut self) {
        // The device reports its streams again, unless all of them have ended in the meantime.
        self.set_streams(0);
        if self.mode == SessionMode::Detached {
            self.mode = SessionMode::Serving;
        }
    }

    /// Reconciles the waiting calls with the report of a device that has reconnected.
    ///
    /// Calls that will never produce a result are moved to `settled`. Returns the cancelled calls
    /// that the device may still be running, which must be cancelled again. Other running calls in
    /// the report are counted against the capacity.
    pub(crate) fn settle(
        &mut self,
        resume_report: &ResumeReport,
        settled: &mut Vec<SettledCall<W>>,
    ) -> Vec<CallToken> {
        let carried: Vec<(CallToken, Tag)> = self.carried.iter().map(|(token, tag)| (*token, *tag)).collect();
        let mut unwanted = Vec::new();
        for (token, tag) in carried {
            match resume_report.disposition(token) {
                CallDisposition::Wait => {
                    let entry = self.calls.get(tag);
                    if entry.is_some_and(|entry| matches!(entry.phase, Phase::Cancelling { .. })) {
                        unwanted.push(token);
                    }
                }
                disposition @ (CallDisposition::NeverBegan | CallDisposition::ReplyLost) => {
                    self.carried.remove(&token);
                    let waiter = self.remove(tag).and_then(|entry| entry.waiter);
                    settled.extend(waiter.map(|waiter| SettledCall { waiter, disposition }));
                }
            }
        }
        self.reserve(resume_report);
        unwanted
    }

    /// Returns the tag of the sent call with `token`.
    pub(crate) fn tag_of(&self, token: CallToken) -> Option<Tag> {
        let carried = self.carried.get(&token).copied().filter(|tag| self.expects(*tag));
        // Fall back to a scan if the device reconnected before the connection loss was detected.
        carried.or_else(|| self.calls.sent().find(|entry| entry.token == token).map(|entry| entry.tag()))
    }

    /// Returns the call's token if it was sent on an earlier connection, in which case the device
    /// cannot identify it by tag.
    pub(crate) fn carried(&self, tag: Tag) -> Option<CallToken> {
        let token = self.calls.get(tag)?.token;
        self.carried.get(&token).filter(|carried| **carried == tag).map(|_| token)
    }

    /// Returns the calls that were sent on an earlier connection and still have a caller.
    pub(crate) fn awaited(&self) -> Vec<CallToken> {
        self.carried.iter().filter(|(_, tag)| self.waiter(**tag).is_some()).map(|(token, _)| *token).collect()
    }

    /// Reserves capacity for the running calls in `resume_report` that this session does not track.
    pub(crate) fn reserve(&mut self, resume_report: &ResumeReport) {
        // Reserve nothing if the report is incomplete, because the device may still be using its
        // old connection. It would send the results there, and this session would never free the
        // capacity.
        let here = resume_report
            .running()
            .filter(|token| resume_report.lists_all() && !self.carried.contains_key(token));
        let previous = u32::try_from(here.count()).unwrap_or(u32::MAX);
        self.occupied = self.occupied - self.previous + previous;
        self.previous = previous;
    }

    /// Frees the capacity reserved for `token`, if `resume_report` listed that call as running.
    pub(crate) fn release(&mut self, token: CallToken, resume_report: &ResumeReport) {
        if self.previous > 0 && resume_report.runs(token) {
            self.previous -= 1;
            self.occupied -= 1;
        }
    }
}
