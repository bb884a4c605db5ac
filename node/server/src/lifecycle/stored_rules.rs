//! Polls the registry for changes to stored access rules, tokens and device keys.

use rollcall_registry::view::RegistryView;
use rollcall_transport::critical_task;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    access::{AccessControl, StoredAccess},
    limits::STORED_RULES_POLL_INTERVAL,
};

/// Applies the registry's state to `access`, and spawns a task that applies its changes until
/// `stop` is cancelled. Does nothing if access control is disabled.
///
/// Call this after the node has joined and before it accepts callers or devices, which would
/// otherwise be checked against the rules file alone.
pub(super) async fn follow(view: RegistryView, access: AccessControl, stop: CancellationToken) {
    if access.is_open() {
        return;
    }
    let mut applied = None;
    update(&mut applied, &view, &access).await;
    tokio::spawn(critical_task(async move {
        while stop.run_until_cancelled(sleep(STORED_RULES_POLL_INTERVAL)).await.is_some() {
            update(&mut applied, &view, &access).await;
        }
    }));
}

async fn update(applied: &mut Option<StoredAccess>, view: &RegistryView, access: &AccessControl) {
    let stored = Some(StoredAccess::of(view));
    if stored != *applied && access.enforce().await.is_ok() {
        *applied = stored;
    }
}
