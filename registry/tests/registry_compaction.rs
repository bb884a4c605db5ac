//! Tests that logs stay small under load, even if a node is down or slow, and that lagging nodes
//! receive a snapshot.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use rollcall_registry::{Registrar, Registry, model::ids::LogIndex};
use tokio::task::JoinHandle;

use crate::cluster::{
    Node, NodeSetup, SlowProxy, cluster, device, directory_bytes, open_session, remove_follower, setups,
    start, stop_all, wait_until,
};

/// A workload that opens and closes sessions of several devices until stopped.
struct Load {
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<u64>>,
}

impl Load {
    fn start(registry: &Registry) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let churns = (0..8).map(|number| churn(registry.clone(), number, Arc::clone(&stop)));
        Self { tasks: churns.map(tokio::spawn).collect(), stop }
    }

    /// Stops the workload and returns the number of changes.
    async fn stop(mut self) -> u64 {
        self.stop.store(true, Ordering::SeqCst);
        let mut changes = 0;
        for task in std::mem::take(&mut self.tasks) {
            changes += task.await.unwrap();
        }
        changes
    }
}

impl Drop for Load {
    /// Stops the workload if a test fails.
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
    }
}

async fn churn(registry: Registry, number: u64, stop: Arc<AtomicBool>) -> u64 {
    let mut changes = 0;
    while !stop.load(Ordering::SeqCst) {
        let phone = device(&format!("churned-{number}-{}", changes % 50));
        match registry.open(phone.clone(), open_session(changes + 1)).await {
            Ok(opened) => {
                registry.close(phone, opened.epoch, Default::default());
                changes += 1;
            }
            // Back off, because errors can be immediate and a busy loop would disturb the test.
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
    changes
}

fn snapshots(setup: &NodeSetup) -> usize {
    std::fs::read_dir(setup.dir.join("snapshots")).unwrap().count()
}

/// Waits until `nodes` have applied `entries` more entries, then compacts their logs.
async fn grow_and_compact(nodes: &[Node], entries: u64) {
    let grown = LogIndex(nodes[0].registry.view().applied_index().0 + entries);
    for node in nodes {
        node.wait_applied(grown).await;
        assert!(node.compact().await >= grown);
    }
}

async fn wait_equal(nodes: &[Node]) {
    let last = nodes[0].registry.open(device("last"), open_session(1)).await.unwrap();
    for node in nodes {
        node.wait_applied(last.index).await;
        assert_eq!(node.holder(&device("last")), Some((nodes[0].id(), last.epoch)));
    }
    // The workload's last closes may still be in flight.
    let counts = |node: &Node| node.registry.view().counts();
    wait_until("all nodes have the same state", || {
        nodes.iter().all(|node| counts(node) == counts(&nodes[0]))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_and_restarted_nodes_catch_up_despite_compaction_under_load() {
    let root = tempfile::tempdir().unwrap();
    let founders = setups(root.path(), &["n1", "n2", "n3"]);
    let mut nodes = cluster(&founders).await;
    let away = nodes.pop().unwrap();
    let (away_id, left_at) = (away.id(), away.registry.view().applied_index());
    away.stop().await;
    let load = Load::start(&nodes[0].registry);
    let mut sizes = Vec::new();
    for _ in 0..3 {
        grow_and_compact(&nodes, 200).await;
        sizes.push(directory_bytes(&founders[0].dir));
    }
    assert!(sizes[2] <= sizes[0] * 2 + 4 * 1024 * 1024, "log grew while a voter was down: {sizes:?}");

    let newcomer = start(&setups(root.path(), &["n4"])[0], &founders, 0).await;
    let back = start(&founders[2], &founders, 3).await;
    for mut node in [newcomer, back] {
        node.wait_joined().await;
        assert!(node.has_snapshot_beyond(left_at), "node should have caught up from a snapshot");
        nodes.push(node);
    }
    assert_eq!(nodes[3].id(), away_id);
    assert!(load.stop().await > 100, "workload generated too little load");
    wait_equal(&nodes).await;
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_node_receives_snapshot_instead_of_blocking_compaction() {
    let root = tempfile::tempdir().unwrap();
    let mut founders = setups(root.path(), &["n1", "n2", "n3"]);
    let mut proxies = Vec::new();
    for setup in &mut founders {
        proxies.push(SlowProxy::before(setup).await);
    }
    let mut nodes = cluster(&founders).await;
    let slow = remove_follower(&mut nodes).await;
    let slow_one = founders.iter().position(|setup| setup.name == slow.registry.status().name).unwrap();
    proxies[slow_one].set_slow(true);
    let load = Load::start(&nodes[0].registry);
    let had = slow.registry.view().applied_index();
    grow_and_compact(&nodes, 400).await;
    let lags = nodes[0].registry.view().applied_index().0 - slow.registry.view().applied_index().0;
    assert!(lags > 100, "slow node lags by only {lags} entries");

    proxies[slow_one].set_slow(false);
    assert!(load.stop().await > 100, "workload generated too little load");
    nodes.push(slow);
    wait_equal(&nodes).await;
    assert!(nodes[2].has_snapshot_beyond(had), "slow node should have caught up from a snapshot");
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_compaction_bounds_log_size() {
    let root = tempfile::tempdir().unwrap();
    let setup = &setups(root.path(), &["n1"])[0];
    let nodes = cluster(std::slice::from_ref(setup)).await;
    let load = Load::start(&nodes[0].registry);
    let mut sizes = Vec::new();
    for _ in 0..6 {
        grow_and_compact(&nodes, 400).await;
        sizes.push(directory_bytes(&setup.dir));
    }
    load.stop().await;
    // Without compaction, the last size would be six times the first.
    assert!(sizes[5] <= sizes[0] * 2 + 4 * 1024 * 1024, "{sizes:?}");
    assert_eq!(snapshots(setup), 1, "older snapshots should be removed");
    stop_all(nodes).await;
}
