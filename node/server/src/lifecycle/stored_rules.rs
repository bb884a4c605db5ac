//! Polls the registry for stored access rules and revoked device keys, and applies them to this
//! node.

use std::sync::Arc;

use rollcall_registry::{model::ids::Etag, view::RegistryView};
use rollcall_transport::critical_task;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{access::AccessControl, limits::STORED_RULES_POLL_INTERVAL};

/// Applies the stored rules to `access`, and spawns a task that applies their changes and key
/// revocations until `stop` is cancelled. Does nothing if access control is disabled.
///
/// Call this after the node has joined and before it accepts callers or devices, which would
/// otherwise be checked against the rules file that the stored rules override.
pub(super) async fn follow(view: RegistryView, access: AccessControl, stop: CancellationToken) {
    if access.is_open() {
        return;
    }
    let mut applied = Applied { revocations: view.revocations(), etag: None };
    applied.update(&view, &access).await;
    tokio::spawn(critical_task(async move {
        while stop.run_until_cancelled(sleep(STORED_RULES_POLL_INTERVAL)).await.is_some() {
            applied.update(&view, &access).await;
        }
    }));
}

/// The state of the registry that access control has applied.
struct Applied {
    revocations: u64,
    /// The version of the stored rules, if there are any.
    etag: Option<Etag>,
}

impl Applied {
    async fn update(&mut self, view: &RegistryView, access: &AccessControl) {
        let revocations = view.revocations();
        if revocations != self.revocations {
            self.revocations = revocations;
            access.review();
        }
        let stored = view.access_rules();
        let etag = stored.as_ref().map(|rules| rules.etag);
        if etag != self.etag {
            self.etag = etag;
            access.store(stored.map(|rules| Arc::clone(&rules.text)));
            let access = access.clone();
            // The reload reads files. If it panics, the previous rules remain in effect.
            let _ = tokio::task::spawn_blocking(move || access.reload()).await;
        }
    }
}
