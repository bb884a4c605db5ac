//! Tests that a node's disk usage stays bounded with large entries and with devices that connect
//! only once.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use rollcall_registry::{
    LogBounds, Registrar,
    commands::{Command, SetPolicy},
};

use crate::cluster::{Node, NodeSetup, device, directory_bytes, large_session, setups, start, wait_until};

const MIB: u64 = 1024 * 1024;
/// The tolerance for the estimated log size, which can be off by 1 MiB at each end of the log.
const ESTIMATE_TOLERANCE: u64 = 2 * MIB;
/// Extra bytes that sled may use for the same contents, because it allocates whole segments and
/// never releases them.
const SEGMENT_OVERHEAD: u64 = 4 * MIB;
/// sled's space amplification while its contents are repeatedly replaced.
const SPACE_AMPLIFICATION: u64 = 6;

async fn start_alone(setup: &NodeSetup) -> Node {
    let mut node = start(setup, std::slice::from_ref(setup), 1).await;
    node.wait_joined().await;
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_with_few_large_entries_stays_within_byte_limit() {
    let root = tempfile::tempdir().unwrap();
    let bounds = LogBounds { snapshot_every_bytes: 4 * MIB, keep_bytes: 2 * MIB };
    let setup = NodeSetup { log_bounds: bounds, ..setups(root.path(), &["n1"]).remove(0) };
    let node = start_alone(&setup).await;
    let limit = bounds.snapshot_every_bytes + bounds.keep_bytes + ESTIMATE_TOLERANCE;
    let mut number = 0;
    // Write ten times the byte limit, in too few entries to trigger a snapshot by count.
    for _ in 0..40 {
        for _ in 0..20 {
            number += 1;
            let phone = device(&format!("phone-{}", number % 4));
            node.registry.open(phone, large_session(number, 100_000)).await.unwrap();
        }
        wait_until("the log is within its limit", || node.registry.status().log_bytes <= limit).await;
    }
    wait_until("the data directory is within its limit", || {
        directory_bytes(&setup.dir) <= limit * SPACE_AMPLIFICATION
    })
    .await;
    node.stop().await;
}

/// Connects new devices, disconnects them, and waits until their records have expired.
async fn connect_new_devices(node: &Node, round: u64) {
    const DEVICES: u64 = 3_000;
    let sessions = stream::iter(0..DEVICES).map(|number| async move {
        let phone = device(&format!("phone-{round}-{number}"));
        let opened =
            node.registry.open(phone.clone(), large_session(round * DEVICES + number + 1, 600)).await?;
        node.registry.disconnect(phone, opened.epoch).await
    });
    sessions.buffer_unordered(500).try_for_each(|_| async { Ok(()) }).await.unwrap();
    wait_until("the device records have expired", || node.registry.view().counts().devices == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_time_devices_do_not_grow_directory_or_snapshots() {
    let root = tempfile::tempdir().unwrap();
    let setup = setups(root.path(), &["n1"]).remove(0);
    let node = start_alone(&setup).await;
    let policy = SetPolicy { record_ttl: Some(Duration::from_secs(1)), ..SetPolicy::default() };
    Box::pin(node.registry.administer(Command::SetPolicy(policy))).await.unwrap();
    let mut after = Vec::new();
    for number in 1..=5 {
        connect_new_devices(&node, number).await;
        node.compact().await;
        let has_grown = |limit: u64| directory_bytes(&setup.dir) > limit;
        if let Some((_, disk)) = after.first() {
            wait_until("the data directory has shrunk to its previous size", || {
                !has_grown(disk + SEGMENT_OVERHEAD)
            })
            .await;
        }
        after.push((directory_bytes(&setup.dir.join("snapshots")), directory_bytes(&setup.dir)));
    }
    // Allow a small difference in snapshot size, because encoded indexes and epochs occasionally
    // grow by a byte.
    let (snapshot, _) = after[0];
    assert!(after.iter().all(|(bytes, _)| bytes.abs_diff(snapshot) <= 32), "{after:?}");
    node.stop().await;
}
