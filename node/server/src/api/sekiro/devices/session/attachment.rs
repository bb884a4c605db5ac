//! Attaches a Sekiro device to the node, and handles refused attaches, takeovers of its device ID
//! by a newer connection, and node drains.
//!
//! Sekiro's clients reconnect within seconds, indefinitely and without backoff. The connection of a
//! refused device therefore stays open while the session retries the attach on its behalf. It is
//! closed only if another node might accept the device or a retry cannot succeed.

use std::time::Duration;

use rollcall_proto::{
    device::{Attach, Attached, CloseCode, Detach, GoAway, Hello, Profile, attach_request::Frame},
    duration,
};
use rollcall_registry::model::profile::ANY_ACTION;
use rollcall_session::{Backoff, Reconnect};
use tokio::time::Instant;

use super::{Effects, Session};

/// How often a superseded connection checks whether the connection that took over its device ID has
/// closed. This matches the reconnect delay of Sekiro's browser client.
const TAKEOVER_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a departing device may take to send its remaining replies.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_secs(15);
/// The backoff between attach attempts after a refusal.
const RETRY: Backoff =
    Backoff { min: Duration::from_secs(2), max: Duration::from_secs(60), jitter: Backoff::HALF_RANDOM };

/// The state of a device's attachment to its node.
#[derive(Debug)]
pub(super) struct Attachment {
    /// Distinguishes this connection from others with the same device ID.
    instance: u64,
    attaches: u64,
    /// The number of consecutive refusals.
    refusals: u32,
    state: State,
    /// The epoch of the current session. Calls that were routed to an earlier session are refused.
    epoch: u64,
    /// When the device stops accepting calls.
    leaves_at: Option<Instant>,
    /// Whether the device announced its own departure, in which case it closes the connection
    /// itself.
    is_device_initiated: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The device has a session, or an attach is in progress.
    Attached,
    /// The attach was refused, and is retried at this time.
    Refused(Instant),
    /// Another connection took over the device ID. Holds the time of the next check for whether
    /// that connection has closed.
    Superseded(Instant),
    /// The device has detached.
    Detached,
}

impl Attachment {
    pub(super) fn new(instance: u64) -> Self {
        Self {
            instance,
            attaches: 0,
            refusals: 0,
            state: State::Attached,
            epoch: 0,
            leaves_at: None,
            is_device_initiated: false,
        }
    }

    pub(super) fn has_timers(&self) -> bool {
        self.leaves_at.is_some() || matches!(self.state, State::Refused(_) | State::Superseded(_))
    }

    /// Records the device's announcement that it accepts no more calls.
    pub(super) fn offline(&mut self, now: Instant) {
        self.leaves_at = Some(now);
        self.is_device_initiated = true;
    }

    /// Returns whether a call with `epoch` was routed before the latest attach.
    pub(super) fn is_stale(&self, epoch: u64) -> bool {
        epoch < self.epoch
    }

    /// Returns whether the device has stopped accepting calls.
    pub(super) fn is_leaving(&self, now: Instant) -> bool {
        self.leaves_at.is_some_and(|at| at <= now)
    }

    /// Returns whether it is time to attach again. `is_free` returns whether the device ID is no
    /// longer in use by another connection.
    pub(super) fn is_due(&mut self, is_free: impl FnOnce() -> bool, now: Instant) -> bool {
        match self.state {
            State::Refused(until) => until <= now,
            State::Superseded(until) if until <= now => {
                self.state = State::Superseded(now + TAKEOVER_CHECK_INTERVAL);
                is_free()
            }
            State::Superseded(_) | State::Attached | State::Detached => false,
        }
    }
}

impl Session {
    /// Sends the initial `Hello` and `Attach` frames.
    pub(in crate::api::sekiro::devices) fn begin(&mut self, effects: &mut Effects) {
        effects.send_to_node(Frame::Hello(Hello {
            protocol_min: 1,
            protocol_max: 1,
            agent: "sekiro".to_owned(),
            ..Hello::default()
        }));
        self.attach(effects);
    }

    pub(super) fn attach(&mut self, effects: &mut Effects) {
        self.attachment.state = State::Attached;
        self.attachment.attaches += 1;
        let profile = Profile {
            groups: vec![self.registration.group.clone()],
            actions: vec![ANY_ACTION.to_owned()],
            capacity: self.capacity,
            ..Profile::default()
        };
        effects.send_to_node(Frame::Attach(Attach {
            device_id: self.registration.device_id(),
            instance: self.attachment.instance,
            attach_number: self.attachment.attaches,
            profile: Some(profile),
            ..Attach::default()
        }));
    }

    pub(super) fn attached(&mut self, session: &Attached) {
        self.attachment.refusals = 0;
        self.attachment.epoch = session.epoch;
    }

    /// Handles a takeover by a newer connection.
    pub(super) fn superseded(&mut self, now: Instant) {
        self.forget_calls();
        self.attachment.state = State::Superseded(now + TAKEOVER_CHECK_INTERVAL);
    }

    /// Handles a refused attach or a closed session.
    pub(super) fn closed(
        &mut self,
        code: CloseCode,
        message: &str,
        wait: Option<prost_types::Duration>,
        now: Instant,
        effects: &mut Effects,
    ) {
        self.forget_calls();
        effects.problem = problem(code, message);
        let attachment = &mut self.attachment;
        // Add jitter, so that connections refused together do not retry together.
        let jitter_fraction = attachment.instance as f64 / u64::MAX as f64;
        let wait =
            wait.and_then(duration::from_proto).unwrap_or(RETRY.pause(attachment.refusals, jitter_fraction));
        attachment.refusals = attachment.refusals.saturating_add(1);
        match Reconnect::from(code) {
            Reconnect::Retry | Reconnect::Slowly => attachment.state = State::Refused(now + wait),
            Reconnect::AfterMinute => attachment.state = State::Superseded(now + wait),
            Reconnect::Elsewhere | Reconnect::Never => effects.ends = true,
        }
    }

    /// Handles `GoAway`, which either schedules the device's departure or closes the connection.
    pub(super) fn sent_away(&mut self, go_away: &GoAway, now: Instant, effects: &mut Effects) {
        if go_away.code() == CloseCode::GoingAway {
            let wait = go_away.reconnect_after.and_then(duration::from_proto).unwrap_or_default();
            self.attachment.leaves_at.get_or_insert(now + wait);
        } else {
            effects.problem = problem(go_away.code(), &go_away.message);
            effects.ends = true;
        }
    }

    /// Detaches a departing device after its last reply. If the node initiated the departure, also
    /// closes the connection. The client then reconnects immediately, to another node if there is
    /// one.
    pub(super) fn leave_if_done(&mut self, now: Instant, effects: &mut Effects) {
        let Some(at) = self.attachment.leaves_at.filter(|at| *at <= now) else { return };
        let is_overdue = at + LAST_REPLIES_TIMEOUT <= now;
        let attachment = &mut self.attachment;
        if attachment.state != State::Detached
            && (is_overdue || self.calls.is_empty() && self.parts.is_empty())
        {
            attachment.state = State::Detached;
            effects.send_to_node(Frame::Detach(Detach { reason: "the device is disconnecting".to_owned() }));
        }
        effects.ends |=
            attachment.state == State::Detached && (is_overdue || !attachment.is_device_initiated);
    }
}

/// Returns the warning to log when the node refuses or closes a session. Returns `None` for routine
/// close codes, and for rejected credentials, which the audit log already records.
fn problem(code: CloseCode, message: &str) -> Option<String> {
    use CloseCode::{Disconnected, Forbidden, GoingAway, Superseded, Unauthenticated};
    let is_routine = matches!(code, GoingAway | Superseded | Disconnected | Forbidden | Unauthenticated);
    (!is_routine).then(|| format!("{message} ({})", code.as_str_name()))
}
