//! Polls the registry for stored access rules and revoked device keys, and applies them to this
//! node.

use std::sync::Arc;

use rollcall_registry::view::RegistryView;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{access::AccessControl, limits::STORED_RULES_LOOK, security::refresh_access};

/// Applies the stored rules and key revocations to `access` until `stop` is cancelled. Returns
/// immediately if access control is disabled.
pub(super) async fn follow(view: RegistryView, access: AccessControl, stop: CancellationToken) {
    if access.is_open() {
        return;
    }
    let (mut known, mut revocations) = (None, view.revocations());
    loop {
        let revoked = view.revocations();
        if revoked != revocations {
            revocations = revoked;
            access.review();
        }
        let stored = view.access_rules();
        let etag = stored.as_ref().map(|rules| rules.etag);
        if etag != known {
            known = etag;
            access.store(stored.map(|rules| Arc::clone(&rules.text)));
            let access = access.clone();
            // The reload reads files. If it panics, the previous rules remain in effect.
            let _ = tokio::task::spawn_blocking(move || refresh_access(&access)).await;
        }
        tokio::select! {
            () = sleep(STORED_RULES_LOOK) => {}
            () = stop.cancelled() => return,
        }
    }
}
