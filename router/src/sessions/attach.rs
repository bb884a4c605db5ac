//! Handles attach requests, which either open a new session (`open`) or resume a detached one
//! (`resume`).
//!
//! `admission` rate-limits attaches during reconnect storms. `duplicate_ids` arbitrates between
//! agent processes that use the same device ID. `announce` re-registers the sessions that have
//! outlived this node's lease. `absences` and `take_back` deal with the devices that a node without a
//! lease has disconnected.

pub(crate) mod absences;
mod admission;
pub(crate) mod announce;
mod duplicate_ids;
mod known_profiles;
mod names;
mod open;
mod resume;
mod resume_rules;
mod take_back;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use hashbrown::HashSet;
use parking_lot::Mutex;
use rollcall_proto::device::{self, CloseCode};
use rollcall_registry::{Registrar, model::ids::Epoch, rng};
use tokio::time::Instant;

use self::{
    absences::Absences, admission::Admission, duplicate_ids::DuplicateIdWatch, known_profiles::KnownProfiles,
};
use super::{
    attach_request::AttachRequest, connection::state::refusal, other_nodes::OtherNodes, table::SessionTable,
};
use crate::limits;

/// State shared by all attaches on this node.
pub(crate) struct Attaches<R> {
    pub(crate) table: Arc<SessionTable<R>>,
    other_nodes: Arc<dyn OtherNodes>,
    admission: Mutex<Admission>,
    pub(crate) absences: Mutex<Absences>,
    /// Number of attaches waiting for their commit.
    waiting: AtomicUsize,
    duplicate_ids: DuplicateIdWatch,
    profiles: KnownProfiles,
    /// The old epochs of the sessions that are being re-announced.
    announcing: Mutex<HashSet<Epoch>>,
}

impl<R: Registrar> Attaches<R> {
    pub(crate) fn new(table: Arc<SessionTable<R>>, other_nodes: Arc<dyn OtherNodes>) -> Self {
        let admission = Admission::new(table.context.config.connects_per_second, Instant::now());
        Self {
            table,
            other_nodes,
            admission: Mutex::new(admission),
            absences: Mutex::default(),
            waiting: AtomicUsize::new(0),
            duplicate_ids: DuplicateIdWatch::new(),
            profiles: KnownProfiles::default(),
            announcing: Mutex::default(),
        }
    }

    /// Returns the number of attaches waiting for their commit, in percent of the limit.
    pub(crate) fn queue_percent(&self) -> u32 {
        let waiting = self.waiting.load(Ordering::Relaxed);
        u32::try_from(waiting * 100 / limits::OPENINGS).unwrap_or(100)
    }

    /// Returns `true` while the session with `epoch` is being re-announced.
    pub(crate) fn is_announcing(&self, epoch: Epoch) -> bool {
        self.announcing.lock().contains(&epoch)
    }

    /// Applies the attach rate limit and load shedding.
    ///
    /// # Errors
    /// Returns an `OVERLOADED` refusal with a retry delay.
    fn admit(&self, attach: &AttachRequest) -> Result<(), device::AttachRefused> {
        let context = &self.table.context;
        let (percent, jitter) = (context.load_monitor.percent(), rng::random());
        let now = Instant::now();
        let mut admission = self.admission.lock();
        if let Some(rate) = &context.config.connect_rate {
            admission.set_rates(rate.per_second(now), rate.retries_per_second(now));
        }
        let admitted = admission.admit(attach.work, percent, jitter, now);
        drop(admission);
        match admitted {
            Ok(()) => {
                context.metrics.attaches_admitted.increment(1);
                Ok(())
            }
            Err(wait) => {
                if let Some(rate) = &context.config.connect_rate {
                    rate.adapt(now);
                }
                context.metrics.shed(attach.work);
                Err(later(
                    CloseCode::Overloaded,
                    "the node is limiting the rate of attaches; retry later",
                    wait,
                ))
            }
        }
    }

    /// Builds a refusal that lists the device addresses of the other nodes as alternatives.
    fn elsewhere(&self, code: CloseCode, message: &str) -> device::AttachRefused {
        let me = self.table.registry.node();
        let nodes = self.table.registry.view().nodes();
        let others = nodes.into_iter().filter(|node| node.id != me && node.up);
        let addresses =
            others.map(|node| node.addresses.device.clone()).filter(|address| !address.is_empty());
        device::AttachRefused { try_addrs: addresses.collect(), ..refusal(code, message.to_owned()) }
    }
}

/// Builds a refusal with a retry delay.
fn later(code: CloseCode, message: &str, retry_after: Duration) -> device::AttachRefused {
    let retry_after = prost_types::Duration::try_from(retry_after).ok();
    device::AttachRefused { retry_after, ..refusal(code, message.to_owned()) }
}
