//! Reloads certificates and access rules periodically and on SIGHUP, and exports certificate expiry
//! times as metrics.

use std::{io, path::PathBuf, sync::Arc, time::UNIX_EPOCH};

use metrics::{counter, gauge};
use rollcall_transport::{Reloaded, ServerTls, critical_task};
use tokio::{
    signal::unix::{SignalKind, signal},
    time,
};
use tokio_util::sync::CancellationToken;

use super::Certificates;
use crate::{access::AccessControl, limits::CERTIFICATES_INTERVAL, telemetry::metric_names};

impl Certificates {
    /// Spawns the tasks that reload changed files and fetch key sets until `stop` is cancelled.
    /// Existing connections are unaffected, unless their client's CA is no longer trusted.
    ///
    /// # Errors
    /// Fails if the SIGHUP handler cannot be installed.
    pub(crate) fn keep_fresh(
        self,
        access: AccessControl,
        data_dir: PathBuf,
        stop: CancellationToken,
    ) -> io::Result<()> {
        let mut hangups = signal(SignalKind::hangup())?;
        self.update_metrics();
        tokio::spawn(critical_task(access.clone().keep_fetching(data_dir, stop.clone())));
        tokio::spawn(critical_task(async move {
            let mut ticks = time::interval(CERTIFICATES_INTERVAL);
            ticks.set_missed_tick_behavior(time::MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    _ = ticks.tick() => {}
                    _ = hangups.recv() => tracing::info!("SIGHUP: reloading certificates and access rules"),
                    () = stop.cancelled() => return,
                }
                let (certificates, access) = (self.clone(), access.clone());
                // After a panic, the next tick tries again.
                let _ = tokio::task::spawn_blocking(move || {
                    certificates.refresh(&access);
                    access.reload();
                })
                .await;
            }
        }));
        Ok(())
    }

    fn refresh(&self, access: &AccessControl) {
        let trusted = self.services.as_ref().map(|tls| tls.current());
        for (listener, tls) in self.all() {
            refresh(listener, tls);
        }
        self.update_metrics();
        if let (Some(before), Some(tls)) = (trusted, &self.services)
            && !tls.current().trusts_as(&before)
        {
            tracing::info!(target: "audit", "the authorities of client certificates have changed: checking all credentials again");
            access.forget();
        }
    }

    fn update_metrics(&self) {
        for (listener, tls) in self.all() {
            let ends = tls.current().expires().duration_since(UNIX_EPOCH).unwrap_or_default();
            gauge!(metric_names::CERTIFICATE_EXPIRY, "listener" => listener).set(ends.as_secs_f64());
        }
    }
}

fn refresh(listener: &'static str, tls: &Arc<ServerTls>) {
    let refreshed = tls.refresh();
    gauge!(metric_names::CERTIFICATE_RELOAD_FAILING, "listener" => listener)
        .set(u8::from(refreshed.is_err() || tls.has_invalid_files()));
    let result = match refreshed {
        Ok(Reloaded::Unchanged) => return,
        Ok(Reloaded::Changed) => {
            tracing::info!(listener, "reloaded certificates; they apply to new connections");
            "done"
        }
        Err(error) => {
            tracing::error!(listener, %error, "failed to reload certificates; keeping the previous ones");
            "failed"
        }
    };
    counter!(metric_names::CERTIFICATE_RELOADS, "listener" => listener, "result" => result).increment(1);
}
