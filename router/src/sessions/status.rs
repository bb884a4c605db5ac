//! Session state that can be read without the connection's lock.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering},
};

use parking_lot::{Mutex, RwLock};
use rollcall_proto::device::CloseCode;
use rollcall_registry::{clock::unix_now, model::ids::UnixMillis};
use std::time::Duration;
use tokio::time::Instant;

use super::device::SessionMode;
use crate::{
    CredentialEnd,
    model::call_filter::{CallFilter, CallSize, Mismatch},
    placement::{
        devices::{Intake, Load},
        failing::{FailingAction, Streaks},
    },
};

/// The load and availability of a session. Shared by all versions of the session.
#[derive(Debug)]
pub(crate) struct SessionStatus {
    calls: AtomicU32,
    limit: AtomicU32,
    percent: AtomicU32,
    out: AtomicBool,
    suspect: AtomicBool,
    silent: AtomicBool,
    unsubscribed: AtomicBool,
    asleep: AtomicBool,
    stopping: AtomicBool,
    moving: AtomicBool,
    /// Whether `filter` is set. Most sessions have none, and then skip its lock.
    has_filter: AtomicBool,
    filter: RwLock<Option<Arc<dyn CallFilter>>>,
    /// Whether `streaks` has an entry. Most sessions have none, and then skip its lock.
    has_streaks: AtomicBool,
    streaks: Mutex<Streaks>,
    left: AtomicBool,
    reconnected: AtomicBool,
    /// An index into [`CredentialEnd::ALL`], or `u8::MAX` while the credential is valid.
    credential_end: AtomicU8,
    /// The close code with which the session last lost its connection.
    lost_by: AtomicU8,
    /// When the device last sent data, in Unix milliseconds. Set when a connection or the session ends.
    last_seen: AtomicU64,
}

impl Default for SessionStatus {
    fn default() -> Self {
        Self {
            calls: 0.into(),
            limit: u32::MAX.into(),
            percent: 100.into(),
            out: false.into(),
            suspect: false.into(),
            silent: false.into(),
            unsubscribed: false.into(),
            asleep: false.into(),
            stopping: false.into(),
            moving: false.into(),
            has_filter: false.into(),
            filter: None.into(),
            has_streaks: false.into(),
            streaks: Mutex::default(),
            left: false.into(),
            reconnected: false.into(),
            credential_end: u8::MAX.into(),
            lost_by: 0.into(),
            last_seen: 0.into(),
        }
    }
}

impl SessionStatus {
    /// Sets the call count and returns the previous one.
    pub(crate) fn swap_calls(&self, calls: u32) -> u32 {
        self.calls.swap(calls, Ordering::Relaxed)
    }

    /// Sets the concurrency limit, the slow start weight, and whether the device is ejected
    /// (`out`).
    pub(crate) fn set(&self, limit: u32, percent: u32, out: bool) {
        self.limit.store(limit, Ordering::Relaxed);
        self.percent.store(percent, Ordering::Relaxed);
        self.out.store(out, Ordering::Relaxed);
    }

    /// Blocks calls until the device responds, because its site is considered lost.
    pub(crate) fn suspect(&self) {
        self.suspect.store(true, Ordering::Relaxed);
    }

    /// Reverses [`Self::suspect`] after the device has responded.
    pub(crate) fn trust(&self) {
        self.suspect.store(false, Ordering::Relaxed);
    }

    /// Returns `true` if the device has not responded since its site was lost.
    pub(crate) fn is_suspect(&self) -> bool {
        self.suspect.load(Ordering::Relaxed)
    }

    /// Sets whether the device's connection has stopped responding to calls and pings.
    pub(crate) fn set_silent(&self, silent: bool) {
        self.silent.store(silent, Ordering::Relaxed);
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.silent.load(Ordering::Relaxed)
    }

    /// Sets whether the device lacks an MQTT subscription on which to receive calls.
    pub(crate) fn set_unsubscribed(&self, unsubscribed: bool) {
        self.unsubscribed.store(unsubscribed, Ordering::Relaxed);
    }

    pub(crate) fn is_unsubscribed(&self) -> bool {
        self.unsubscribed.load(Ordering::Relaxed)
    }

    /// Sets whether a device that cannot be pinged has sent nothing since a call to it timed out.
    pub(crate) fn set_asleep(&self, asleep: bool) {
        self.asleep.store(asleep, Ordering::Relaxed);
    }

    pub(crate) fn is_asleep(&self) -> bool {
        self.asleep.load(Ordering::Relaxed)
    }

    /// Records whether the device is stopping or moving, which keeps group calls away from it.
    pub(crate) fn set_mode(&self, mode: SessionMode) {
        self.stopping.store(mode == SessionMode::Stopping, Ordering::Relaxed);
        self.moving.store(mode == SessionMode::Moving, Ordering::Relaxed);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    pub(crate) fn is_moving(&self) -> bool {
        self.moving.load(Ordering::Relaxed)
    }

    pub(crate) fn set_filter(&self, filter: Option<Arc<dyn CallFilter>>) {
        let mut current = self.filter.write();
        self.has_filter.store(filter.is_some(), Ordering::Relaxed);
        *current = filter;
    }

    /// See [`CallFilter::mismatch`].
    pub(crate) fn mismatch(&self, action: &str, size: impl FnOnce() -> CallSize) -> Option<Mismatch> {
        if !self.has_filter.load(Ordering::Relaxed) {
            return None;
        }
        self.filter.read().as_ref()?.mismatch(action, size())
    }

    pub(crate) fn has_streaks(&self) -> bool {
        self.has_streaks.load(Ordering::Relaxed)
    }

    pub(crate) fn change_streaks(&self, change: impl FnOnce(&mut Streaks)) {
        let mut streaks = self.streaks.lock();
        change(&mut streaks);
        self.has_streaks.store(!streaks.is_empty(), Ordering::Relaxed);
    }

    /// See [`Streaks::failing`].
    pub(crate) fn failing(&self, now: Instant) -> Option<FailingAction> {
        self.has_streaks().then(|| self.streaks.lock().failing(now)).flatten()
    }

    /// See [`Streaks::is_avoided`].
    pub(crate) fn is_avoided(&self, action: &str) -> bool {
        self.has_streaks() && self.streaks.lock().is_avoided(action, Instant::now())
    }

    /// Records that the agent ended the session deliberately.
    pub(crate) fn leave(&self) {
        self.left.store(true, Ordering::Relaxed);
    }

    /// Returns `true` if the agent ended the session deliberately.
    pub(crate) fn has_left(&self) -> bool {
        self.left.load(Ordering::Relaxed)
    }

    /// Records that the same agent process has opened a newer session.
    pub(crate) fn note_reconnect(&self) {
        self.reconnected.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_reconnected(&self) -> bool {
        self.reconnected.load(Ordering::Relaxed)
    }

    /// Sets why the credential of the session's latest connection stopped being valid, if it did.
    pub(crate) fn set_credential_end(&self, end: Option<CredentialEnd>) {
        self.credential_end.store(end.map_or(u8::MAX, |end| end as u8), Ordering::Relaxed);
    }

    pub(crate) fn credential_end(&self) -> Option<CredentialEnd> {
        CredentialEnd::ALL.get(usize::from(self.credential_end.load(Ordering::Relaxed))).copied()
    }

    /// Records why the connection was lost. `code` is `Unspecified` if the transport failed.
    pub(crate) fn lose(&self, code: CloseCode) {
        self.lost_by.store(u8::try_from(code as i32).unwrap_or_default(), Ordering::Relaxed);
    }

    /// Returns the code recorded by [`Self::lose`].
    pub(crate) fn lost_by(&self) -> CloseCode {
        CloseCode::try_from(i32::from(self.lost_by.load(Ordering::Relaxed))).unwrap_or_default()
    }

    /// Records that the device has sent nothing for `silence`.
    pub(crate) fn note_silence(&self, silence: Duration) {
        self.last_seen.store(unix_now().0.saturating_sub(silence.as_millis() as u64), Ordering::Relaxed);
    }

    pub(crate) fn last_seen(&self) -> UnixMillis {
        UnixMillis(self.last_seen.load(Ordering::Relaxed))
    }

    /// Returns the current load of a device with the given `capacity`.
    pub(crate) fn load(&self, capacity: u32) -> Load {
        // A moving device counts as full, so that a group call waits for it only as a last resort.
        let unusable = if self.is_moving() { capacity.max(1) } else { 0 };
        Load {
            calls: self.calls.load(Ordering::Relaxed).saturating_add(unusable),
            capacity: capacity.min(self.limit.load(Ordering::Relaxed)).max(1),
            percent: self.percent.load(Ordering::Relaxed),
            intake: if self.out.load(Ordering::Relaxed)
                || self.is_suspect()
                || self.is_silent()
                || self.is_stopping()
            {
                Intake::Nothing
            } else {
                Intake::Calls
            },
        }
    }
}
