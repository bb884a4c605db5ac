//! Opens new sessions and updates their profiles.
//!
//! Each attach runs in a dedicated task. It commits the session to the registry. The connection then
//! adds the session to the table and queues `Attached` in one step.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use rollcall_proto::device::{self, CloseCode};
use rollcall_registry::{
    ChangeError, Opened, Registrar, Standing,
    commands::OpenSession,
    model::{
        feature_level::FeatureLevel,
        ids::{DeviceKey, Epoch},
        profile::Profile,
        refusal::ChangeRefusal,
    },
};
use tokio::time::Instant;

use super::{Attaches, later, names};
use crate::{
    limits,
    metrics::attach_refused,
    placement::group_load::GroupCount,
    sessions::{
        attach_request::AttachRequest,
        connection::{Connection, state::refusal},
        live_device::LiveSession,
        resume_token::resume_token,
        table::sites::site_of,
    },
};

/// Refusal message for an attach that was proposed but not confirmed.
const NOT_IN_TIME: &str = "the cluster did not commit the attach in time";

impl<R: Registrar> Attaches<R> {
    /// Resumes or opens a session on `slot` of `connection`, or sends a refusal. `opening`
    /// identifies this attach among those of the connection.
    pub(crate) async fn open(
        self: Arc<Self>,
        connection: Arc<Connection>,
        slot: u32,
        opening: u64,
        mut attach: AttachRequest,
    ) {
        attach.profile = self.profiles.shared(self.storable(attach.profile));
        match self.resume(&connection, slot, opening, &attach) {
            Some(Ok(())) => return,
            Some(Err(refused)) => {
                attach_refused(refused.code());
                return connection.not_opened(slot, opening, refused);
            }
            None => {}
        }
        if let Err(message) = self.check_names(&attach.key, &attach.profile) {
            attach_refused(CloseCode::Invalid);
            return connection.not_opened(slot, opening, refusal(CloseCode::Invalid, message));
        }
        if let Err(refused) = self.hold_back(&attach).await {
            attach_refused(refused.code());
            return connection.not_opened(slot, opening, refused);
        }
        let waiting = self.waiting.fetch_add(1, Ordering::Relaxed);
        // `None` for a new device, `Some(None)` for a known device without a session, and otherwise
        // the agent instance that has the session.
        let process = self.table.registry.view().device(&attach.key);
        let process = process.map(|device| device.session.map(|session| session.instance));
        // A slow start would refuse the calls that have waited for the device during a move.
        let has_moved = process.flatten().is_some() && connection.moves_as_new_instance();
        let is_returning = !has_moved && process.is_some_and(|process| process != Some(attach.instance));
        if process.flatten().is_some_and(|process| process != attach.instance) {
            // A different agent process holds the session, and this one may have copied its resume
            // token. Ignore the claimed previous session and its report on the device's calls.
            attach.previous = None;
        }
        let opened = match self.admit(&attach) {
            Err(refused) => Err(refused),
            Ok(()) if waiting < limits::OPENINGS => self.commit(&connection, &attach).await,
            Ok(()) => Err(later(
                CloseCode::Overloaded,
                "too many attaches are in progress; retry later",
                Duration::from_secs(1),
            )),
        };
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        match opened {
            Ok(opened) => self.opened(&connection, slot, opening, attach, (opened, is_returning)),
            Err(refused) => {
                attach_refused(refused.code());
                tracing::debug!(device = %attach.key, reason = refused.message, "attach refused");
                connection.not_opened(slot, opening, refused);
            }
        }
    }

    /// Omits the descriptions and the agent until every node can store them.
    fn storable(&self, mut profile: Arc<Profile>) -> Arc<Profile> {
        if self.table.registry.view().feature_level() < FeatureLevel::V0_4 {
            let profile = Arc::make_mut(&mut profile);
            profile.descriptions = Box::default();
            profile.agent.clear();
        }
        profile
    }

    fn check_names(&self, key: &DeviceKey, profile: &Profile) -> Result<(), String> {
        names::check(key, profile, None)
            .or_else(|_| names::check(key, profile, self.table.registry.view().device(key).as_ref()))
    }

    async fn commit(
        &self,
        connection: &Connection,
        attach: &AttachRequest,
    ) -> Result<Opened, device::AttachRefused> {
        if self.table.context.is_draining() {
            return Err(self.elsewhere(CloseCode::GoingAway, "the node is shutting down"));
        }
        if self.table.registry.standing() != Standing::Serving {
            if let Some(opened) = self.take_back(connection, attach) {
                return Ok(opened);
            }
            let refused =
                self.elsewhere(CloseCode::Unavailable, "the node has lost contact with its cluster");
            return Err(device::AttachRefused {
                retry_after: duration(limits::LAPSED_RETRY_AFTER),
                ..refused
            });
        }
        let open = OpenSession {
            instance: attach.instance,
            attach_number: attach.attach_number,
            profile: Arc::clone(&attach.profile),
            remote_addr: connection.remote_addr.as_ref().into(),
            only_if: attach.is_stopping.then(|| self.own_epoch(attach)),
        };
        self.table.opening.add(&attach.key);
        let opened =
            tokio::time::timeout(limits::OPEN_TIMEOUT, self.table.registry.open(attach.key.clone(), open))
                .await;
        let refused = match opened {
            Ok(Ok(opened)) => return Ok(opened),
            Ok(Err(error)) => self.refusal_of(&error),
            Err(_elapsed) => self.elsewhere(CloseCode::Unavailable, NOT_IN_TIME),
        };
        self.table.finish_opening(&attach.key);
        Err(refused)
    }

    /// Returns the epoch of the agent process's latest session, or one that no session has. The agent
    /// may have missed an `Attached`, and this replica may be behind.
    fn own_epoch(&self, attach: &AttachRequest) -> Epoch {
        let session = self.table.registry.view().device(&attach.key).and_then(|device| device.session);
        let recorded = session.filter(|it| it.instance == attach.instance).map(|it| it.epoch);
        recorded.max(self.verified_previous(attach).map(|previous| previous.epoch)).unwrap_or(Epoch(u64::MAX))
    }

    /// Makes a committed session callable and sends `Attached` to the agent.
    fn opened(
        &self,
        connection: &Arc<Connection>,
        slot: u32,
        opening: u64,
        attach: AttachRequest,
        (opened, is_returning): (Opened, bool),
    ) {
        let site = site_of(&attach.profile);
        let registered_profile = self.table.registered_profile(&attach.key, opened.epoch);
        let profile = registered_profile.unwrap_or_else(|| Arc::clone(&attach.profile));
        let live = Arc::new(LiveSession {
            key: attach.key.clone(),
            epoch: opened.epoch,
            attached_as: opened.epoch,
            instance: attach.instance,
            attach_number: attach.attach_number,
            incarnation: self.table.registry.incarnation(),
            resume_report: self
                .verified_previous(&attach)
                .map(|previous| Arc::clone(&previous.resume_report)),
            own: one_copy(attach.profile, &profile),
            profile,
            connection: Arc::clone(connection),
            since: Instant::now(),
            slot,
            site,
            is_returning,
            status: Arc::default(),
            counted: GroupCount::default(),
        });
        connection.opened(opening, Arc::clone(&live), self.attached(&live, SessionStart::New));
        self.table.finish_opening(&attach.key);
        // Compare the session with its record, which later Raft entries may have changed before the
        // session was in the table.
        self.table.compare(&live);
        self.table.arrivals.add();
    }

    pub(crate) fn attached(&self, live: &LiveSession, stream: SessionStart) -> device::Attached {
        let view = self.table.registry.view();
        let cluster = view.cluster_id().unwrap_or_default();
        let token = view.token_key().map(|key| resume_token(&key, cluster, &live.key, live.epoch));
        device::Attached {
            cluster_id: cluster.to_string(),
            epoch: live.epoch.0,
            resume_token: token.unwrap_or_default(),
            resumed: stream == SessionStart::Continued,
            replay: live.resume_report.is_some(),
            next_event: 0,
        }
    }

    /// Commits a new profile for a session. Closes the session if the profile is invalid or the
    /// commit fails.
    pub(crate) async fn update(self: Arc<Self>, live: Arc<LiveSession>, number: u64, profile: Arc<Profile>) {
        let profile = self.storable(profile);
        if let Err(message) = self.check_names(&live.key, &profile) {
            return live.connection.close(&live, CloseCode::Invalid, &message);
        }
        let update = self.table.registry.update(live.key.clone(), live.epoch, Arc::clone(&profile));
        let updated = tokio::time::timeout(limits::OPEN_TIMEOUT, update).await;
        if !matches!(updated, Ok(Ok(_))) {
            // It is unknown which profile is in effect, so make the agent attach again.
            return self.close_after_failed_update(&live);
        }
        let registered_profile =
            self.table.registered_profile(&live.key, live.epoch).unwrap_or_else(|| Arc::clone(&profile));
        let own = one_copy(profile, &registered_profile);
        if live.connection.updated(&live, own, registered_profile, number) {
            self.table.sync_with_record(live.epoch);
            self.table.arrivals.add();
        }
    }

    fn close_after_failed_update(&self, live: &LiveSession) {
        live.connection.close(live, CloseCode::Unavailable, "the cluster did not commit the profile update");
    }

    fn refusal_of(&self, error: &ChangeError) -> device::AttachRefused {
        match error {
            ChangeError::NoLeader { retry_after } => {
                let refused = self.elsewhere(CloseCode::Unavailable, "the cluster has no leader");
                device::AttachRefused { retry_after: duration(*retry_after), ..refused }
            }
            ChangeError::Unknown { retry_after } => {
                let refused = self.elsewhere(CloseCode::Unavailable, NOT_IN_TIME);
                device::AttachRefused { retry_after: duration(*retry_after), ..refused }
            }
            ChangeError::QueueFull { retry_after } => {
                later(CloseCode::Overloaded, "too many attaches are in progress; retry later", *retry_after)
            }
            ChangeError::Refused(rejection) => match rejection {
                ChangeRefusal::OlderAttach { .. } | ChangeRefusal::EpochMismatch { .. } => {
                    refusal(CloseCode::Superseded, rejection.to_string())
                }
                ChangeRefusal::Disabled | ChangeRefusal::NotRegistered => {
                    refusal(CloseCode::Forbidden, rejection.to_string())
                }
            },
            ChangeError::TooLarge { .. } => refusal(CloseCode::Invalid, error.to_string()),
            ChangeError::Lapsed => self.elsewhere(
                CloseCode::Unavailable,
                "the node lost its lease and is re-registering with its cluster",
            ),
            ChangeError::Stopping => self.elsewhere(CloseCode::GoingAway, "the node is shutting down"),
        }
    }
}

/// Whether an `Attached` frame starts or continues a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionStart {
    New,
    /// An existing session continues, possibly with a new epoch.
    Continued,
}

/// Returns the registry's shared copy of the profile if it equals `own`, to save memory.
fn one_copy(own: Arc<Profile>, registered_profile: &Arc<Profile>) -> Arc<Profile> {
    if own == *registered_profile { Arc::clone(registered_profile) } else { own }
}

fn duration(duration: Duration) -> Option<prost_types::Duration> {
    prost_types::Duration::try_from(duration).ok()
}
