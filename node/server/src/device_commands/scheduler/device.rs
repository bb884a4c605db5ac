//! The attempts of one device: how many may be in flight, and the order in which they are released,
//! that is, sent to the device.

use std::{sync::Arc, time::Duration};

use rollcall_registry::model::{
    device_command::DeviceCommand,
    ids::{DeviceCommandId, Epoch},
};
use tokio::time::Instant;

use super::{Context, Effect, End, Queue, ThrottleKey};

/// The maximum window: the number of attempts in flight per device. A larger window would only
/// delay the device's ordinary calls.
const MAX_WINDOW: usize = 4;
/// How long a handler runs alone before the next command is released. An agent reports the start
/// before the handler's thread or process runs, so two handlers that start together would race.
pub(super) const HEAD_START: Duration = Duration::from_millis(50);
/// The initial poll interval for a session that does not accept calls. Usually it is about to open.
const MIN_SESSION_POLL: Duration = Duration::from_millis(10);
/// The maximum poll interval, so that a device receives its commands within a second of resuming
/// its session.
const MAX_SESSION_POLL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Waiting to be released.
    Waiting,
    /// An earlier attempt has failed, so this attempt must be withdrawn (ended without being sent)
    /// to preserve the order of commands.
    Overtaking,
    Withdrawn,
    Released,
    /// The handler has been running since this time.
    Started(Instant),
    Replied,
}

#[derive(Debug)]
struct Attempt {
    command: DeviceCommandId,
    epoch: Epoch,
    phase: Phase,
    has_started: bool,
    is_concurrent: bool,
}

/// The delivery state of one device.
#[derive(Debug, Default)]
pub(super) struct Device {
    /// Whether the device is waiting in a group's line, the rate-limited queue of devices that have
    /// a command to send.
    pub(super) is_in_line: bool,
    /// The lines in which the device is waiting because a policy rule has throttled its commands.
    pub(super) throttled_in: Vec<ThrottleKey>,
    /// Whether the device was just dequeued from a throttled line to check whether the rule now
    /// admits its command. Another refusal then postpones the whole line.
    pub(super) is_retrying: bool,
    epoch: Epoch,
    /// How many times the window has doubled. The window starts at one attempt, so that a device
    /// that has just attached is not flooded.
    doublings: u32,
    /// Oldest first.
    attempts: Vec<Attempt>,
    /// Commands that must not be sent before the given time.
    backoffs: Vec<(DeviceCommandId, Instant)>,
    session_poll: Duration,
}

impl Device {
    /// Records the device's current session and drops expired backoffs. A new session resets the
    /// window and all backoffs.
    pub(super) fn observe(&mut self, epoch: Epoch, now: Instant) {
        let is_same_session = std::mem::replace(&mut self.epoch, epoch) == epoch;
        self.backoffs.retain(|(_, until)| is_same_session && *until > now);
        if !is_same_session {
            self.doublings = 0;
            self.session_poll = Duration::ZERO;
        }
    }

    /// Returns whether the device's state can be dropped, which would only reset its window size.
    pub(super) fn is_idle(&self, now: Instant) -> bool {
        !self.is_in_line
            && self.throttled_in.is_empty()
            && self.attempts.is_empty()
            && self.backoffs.iter().all(|(_, until)| *until <= now)
    }

    /// Returns whether the window has a free slot. A withdrawn command keeps its position in the
    /// queue, so no new attempt begins until the withdrawn attempt has ended.
    pub(super) fn may_begin(&self) -> bool {
        let is_withdrawn = |attempt: &Attempt| matches!(attempt.phase, Phase::Overtaking | Phase::Withdrawn);
        self.attempts.len() < 1 << self.doublings && !self.attempts.iter().any(is_withdrawn)
    }

    /// The commands that may begin now, in order, unless a rule throttles them.
    pub(super) fn candidates<'q>(
        &self,
        queue: &'q Queue,
        context: &impl Context,
    ) -> impl Iterator<Item = &'q Arc<DeviceCommand>> {
        // Use at most half of the device's capacity, and leave the rest for ordinary calls.
        let has_slot = self.may_begin() && self.attempts.len() < (queue.capacity as usize / 2).max(1);
        let has_slot = has_slot && self.attempts.iter().all(|attempt| attempt.is_concurrent);
        let commands = if has_slot { queue.commands.as_slice() } else { &[] };
        commands
            .iter()
            .filter(|command| self.attempts.iter().all(|attempt| attempt.command != command.id))
            .take_while(|command| !context.is_elsewhere(command))
            .filter(|command| !context.is_denied(command))
            .take_while(|command| self.attempts.is_empty() || command.request.is_concurrent())
            // A retry would only use up an attempt while the last one still waits in the connection.
            .take_while(|command| !(was_sent_to(command, queue.epoch) && context.is_asleep(queue.epoch)))
            .take_while(|command| self.backoffs.iter().all(|(id, _)| *id != command.id))
    }

    /// Delays `command` with exponential backoff, because the session does not accept calls.
    /// Returns when to retry.
    pub(super) fn not_ready(&mut self, command: DeviceCommandId, now: Instant) -> Instant {
        self.session_poll = (self.session_poll * 2).clamp(MIN_SESSION_POLL, MAX_SESSION_POLL);
        self.backoffs.push((command, now + self.session_poll));
        now + self.session_poll
    }

    pub(super) fn begin(&mut self, command: &DeviceCommand) {
        self.session_poll = Duration::ZERO;
        self.attempts.push(Attempt {
            command: command.id,
            epoch: self.epoch,
            phase: Phase::Waiting,
            has_started: false,
            is_concurrent: command.request.is_concurrent(),
        });
    }

    pub(super) fn started(&mut self, command: DeviceCommandId, now: Instant) {
        if let Some(attempt) = self.attempts.iter_mut().find(|attempt| attempt.command == command) {
            attempt.phase = Phase::Started(now);
            attempt.has_started = true;
        }
    }

    pub(super) fn replied(&mut self, command: DeviceCommandId) {
        if let Some(attempt) = self.attempts.iter_mut().find(|attempt| attempt.command == command) {
            attempt.phase = Phase::Replied;
        }
    }

    pub(super) fn ended(&mut self, command: DeviceCommandId, end: End, now: Instant) {
        let Some(at) = self.attempts.iter().position(|attempt| attempt.command == command) else { return };
        let attempt = self.attempts.remove(at);
        let is_current = attempt.epoch == self.epoch;
        match end {
            // Grow the window only if the agent reports when its handlers start. Other agents
            // receive one command at a time anyway.
            End::Finished if is_current && attempt.has_started && attempt.phase == Phase::Replied => {
                self.doublings = (self.doublings + 1).min(MAX_WINDOW.ilog2());
            }
            End::Finished => {}
            End::Retry(backoff) => {
                self.doublings = 0;
                if is_current {
                    self.backoffs.push((command, now + backoff));
                }
                let behind = self.attempts[at..].iter_mut().filter(|later| later.phase == Phase::Waiting);
                behind.for_each(|later| later.phase = Phase::Overtaking);
            }
        }
    }

    /// Withdraws the attempts that are queued behind a failed attempt. Releases the next attempt
    /// once each earlier attempt has replied or has run for `HEAD_START`. Returns when to call this
    /// method again.
    pub(super) fn advance<P>(&mut self, now: Instant, effects: &mut Vec<Effect<P>>) -> Option<Instant> {
        for attempt in self.attempts.iter_mut().filter(|attempt| attempt.phase == Phase::Overtaking) {
            attempt.phase = Phase::Withdrawn;
            effects.push(Effect::Withdraw(attempt.command));
        }
        let retry_at = self.backoffs.iter().map(|(_, until)| *until).filter(|until| *until > now).min();
        let Some(next) = self.attempts.iter().position(|attempt| attempt.phase == Phase::Waiting) else {
            return retry_at;
        };
        let mut release_at = now;
        for earlier in &self.attempts[..next] {
            match earlier.phase {
                Phase::Replied => {}
                Phase::Started(at) => release_at = release_at.max(at + HEAD_START),
                Phase::Waiting | Phase::Overtaking | Phase::Withdrawn | Phase::Released => return retry_at,
            }
        }
        if release_at > now {
            return Some(retry_at.map_or(release_at, |at| at.min(release_at)));
        }
        self.attempts[next].phase = Phase::Released;
        effects.push(Effect::Release(self.attempts[next].command));
        retry_at
    }
}

/// Returns whether the last attempt of `command` went to the session `epoch`, and ended without a reply.
fn was_sent_to(command: &DeviceCommand, epoch: Epoch) -> bool {
    command.result.is_some() && command.last_attempt.as_ref().is_some_and(|attempt| attempt.epoch == epoch)
}
