//! Applies the rules of `site_loss` to the session table: when a site is lost, its remaining
//! devices receive no calls until they respond to a ping.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use compact_str::CompactString;
use parking_lot::Mutex;
use rollcall_proto::device::CloseCode;
use rollcall_registry::{
    Registrar,
    model::{ids::DeviceKey, profile::Profile},
};
use tokio::time::Instant;

use super::{
    SessionTable,
    site_loss::{LossScope, Sites},
};
use crate::{
    model::{call::Call, outcome::Failure},
    sessions::{failures, live_device::LiveSession},
};

/// The label that names a device's site.
pub const SITE_LABEL: &str = "site";

/// [`Sites`] behind a lock.
#[derive(Debug, Default)]
pub(crate) struct SiteWatch {
    sites: Mutex<Sites>,
    /// Lets readers skip the lock while no site is lost.
    any_lost: AtomicBool,
}

impl SiteWatch {
    fn with<T>(&self, step: impl FnOnce(&mut Sites, Instant) -> T) -> T {
        let mut sites = self.sites.lock();
        let value = step(&mut sites, Instant::now());
        self.any_lost.store(sites.any_lost(), Ordering::Relaxed);
        value
    }
}

/// Returns the value of the profile's `site` label.
pub(crate) fn site_of(profile: &Profile) -> Option<CompactString> {
    profile.labels.iter().find(|(key, _)| key == SITE_LABEL).map(|(_, site)| site.clone())
}

impl<R: Registrar> SessionTable<R> {
    /// Counts a session that has become live towards its site.
    pub(super) fn site_gains(&self, live: &LiveSession) {
        if let Some(site) = &live.site {
            self.sites.with(|sites, now| sites.arrived(site, now));
        }
    }

    /// Removes a session from its site's count, and checks the site's other devices if this loss
    /// indicates a site failure.
    pub(super) fn site_loses(&self, live: &LiveSession, code: Option<CloseCode>) {
        let Some(site) = &live.site else { return };
        let lost = matches!(code, Some(CloseCode::Unspecified | CloseCode::Heartbeat | CloseCode::TooSlow));
        if !lost || live.status.has_left() {
            return self.sites.with(|sites, now| sites.left(site, now));
        }
        let verdict = self.sites.with(|sites, now| sites.lost(site, now));
        if verdict == LossScope::Site
            && let Some(me) = self.me.upgrade()
        {
            let site = site.clone();
            // Spawn a task, because the caller holds the table's lock.
            self.runtime.spawn(async move { me.check_site(&site) });
        }
    }

    /// Pings the remaining devices of `site` and blocks calls to each until it responds.
    fn check_site(&self, site: &str) {
        self.context.metrics.sites_lost.increment(1);
        let of_site = |live: &Arc<LiveSession>| live.site.as_deref() == Some(site);
        let rest: Vec<_> = self.entries.all_live().into_iter().filter(of_site).collect();
        tracing::warn!(
            site,
            devices = rest.len(),
            "at least half of a site's devices disconnected together; pinging the remaining devices"
        );
        for live in rest {
            live.status.suspect();
            live.connection.probe();
        }
    }

    /// Replaces the failure of a call that found no device with `SITE_LOST` if the call's site is
    /// lost. The site comes from the call's labels or from the named device.
    pub(crate) fn sum_up_site(&self, call: &Call, failure: Failure) -> Failure {
        if !self.sites.any_lost.load(Ordering::Relaxed) {
            return failure;
        }
        let named = || {
            let key = DeviceKey::new(&call.namespace, call.device_id.as_ref()?);
            site_of(&self.registry.view().device(&key)?.profile)
        };
        let asked = call.labels.iter().find(|(key, _)| key == SITE_LABEL).map(|(_, site)| site.clone());
        let lost =
            asked.or_else(named).and_then(|site| self.sites.with(|sites, now| sites.retry_after(&site, now)));
        if lost.is_some() { failures::site_lost() } else { failure }
    }
}
