//! Waits for the nodes to release pending calls and leftover sessions.

use std::time::Duration;

use anyhow::ensure;
use rollcall_proto::api::ListDevicesRequest;

use crate::{
    Cluster, HEAL_TIMEOUT,
    invariants::{Violation, no_session_repaired, sessions_held_once, tables_empty},
    wait_until,
};

/// Waits until no running node lists a connected device.
pub(super) async fn all_disconnected(cluster: &Cluster) -> anyhow::Result<()> {
    wait_until("no node lists a connected device", HEAL_TIMEOUT, async || {
        for node in cluster.running() {
            let request = ListDevicesRequest { connected_only: true, ..Default::default() };
            let listed = node.api()?.registry.list_devices(request).await?.into_inner().devices;
            let names: Vec<_> = listed.into_iter().map(|device| device.device_id).collect();
            ensure!(names.is_empty(), "{} still lists {names:?}", node.name);
        }
        Ok(())
    })
    .await
}

/// Waits until no calls are pending and the held sessions match the registry. Returns the
/// violations that remain at the timeout.
pub(crate) async fn pending_tables(cluster: &Cluster, timeout: Duration) -> Vec<Violation> {
    let mut last = Vec::new();
    let emptied =
        wait_until("no calls are pending and the held sessions match the registry", timeout, async || {
            last.clear();
            let mut pages = Vec::new();
            for node in cluster.running() {
                let page = node.metrics().await?;
                last.extend(tables_empty(&node.name, &page));
                last.extend(no_session_repaired(&node.name, &page));
                pages.push((node.name.clone(), page));
            }
            last.extend(sessions_held_once(&pages));
            ensure!(last.is_empty(), "{last:?}");
            Ok(())
        })
        .await;
    match emptied {
        Err(error) if last.is_empty() => vec![Violation::of("tables_empty", format!("{error:#}"))],
        Ok(()) | Err(_) => last,
    }
}
