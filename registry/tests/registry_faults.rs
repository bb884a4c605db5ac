//! Tests with killed, paused and stopped nodes: leases, registration, and commits during a leader
//! change.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use rollcall_registry::{
    Registrar, Registry, Watch,
    model::{event::Event, ids::Epoch, ids::LogIndex},
};

use crate::cluster::{
    cluster, device, open_session, remove_follower, remove_leader, setups, stop_all, wait_until,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_node_is_reported_down_and_loses_sessions() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&setups(root.path(), &["n1", "n2", "n3"])).await;
    let victim = remove_follower(&mut nodes).await;
    let (id, phone) = (victim.id(), device("phone"));
    let opened = victim.registry.open(phone.clone(), open_session(1)).await.unwrap();
    for node in &nodes {
        node.wait_applied(opened.index).await;
        assert_eq!(node.holder(&phone), Some((id, opened.epoch)));
    }

    victim.kill();
    for node in &nodes {
        wait_until("the node is reported down", || !node.sees_up(id)).await;
        assert_eq!(node.holder(&phone), None, "a session outlived its holder");
    }
    let again = nodes[0].registry.open(phone.clone(), open_session(2)).await.unwrap();
    assert!(again.epoch > opened.epoch);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_node_loses_lease_and_registers_again() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&setups(root.path(), &["n1", "n2", "n3"])).await;
    let frozen = remove_follower(&mut nodes).await;
    let (id, before) = (frozen.id(), frozen.registry.incarnation());

    let thaw = frozen.freeze();
    wait_until("the frozen node is reported down", || !nodes[0].sees_up(id)).await;
    assert!(!frozen.registry.lease_held(), "node was reported down while still holding its lease");
    drop(thaw);
    wait_until("the resumed node is reported up", || nodes[0].sees_up(id)).await;
    wait_until("the resumed node holds a lease", || frozen.registry.lease_held()).await;
    assert!(frozen.registry.incarnation() > before);
    let phone = device("phone");
    let opened = frozen.registry.open(phone.clone(), open_session(1)).await.unwrap();
    nodes[0].wait_applied(opened.index).await;
    assert_eq!(nodes[0].holder(&phone), Some((id, opened.epoch)));
    nodes.push(frozen);
    stop_all(nodes).await;
}

/// Opens sessions until `stop` is set, and returns the acknowledged ones.
async fn keep_opening(registry: Registry, stop: Arc<AtomicBool>) -> BTreeMap<String, Epoch> {
    let mut acknowledged = BTreeMap::new();
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        let name = format!("phone-{}-{number}", registry.node());
        if let Ok(opened) = registry.open(device(&name), open_session(1)).await {
            acknowledged.insert(name, opened.epoch);
        }
    }
    acknowledged
}

/// Collects the opens that a watch reports up to index `end`. Panics if a device is reported twice.
async fn opens_until(watch: &mut Watch, end: LogIndex) -> BTreeMap<String, Epoch> {
    let mut seen = BTreeMap::new();
    loop {
        let next = tokio::time::timeout(Duration::from_secs(5), watch.next()).await;
        let item = next.expect("timed out waiting for a watch event").unwrap();
        if let Event::Opened { device, session, .. } = item.event {
            let twice = seen.insert(device.device.to_string(), session.epoch);
            assert_eq!(twice, None, "{device} was opened twice");
        }
        if item.cursor.index >= end {
            return seen;
        }
    }
}

async fn opens_continue_without_the_leader(is_killed: bool) {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&setups(root.path(), &["n1", "n2", "n3"])).await;
    let leader = remove_leader(&mut nodes).await;
    let mut watch = nodes[0].registry.watch(None).unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let opening: Vec<_> = nodes
        .iter()
        .map(|node| tokio::spawn(keep_opening(node.registry.clone(), Arc::clone(&stop))))
        .collect();
    let opened = |node: &crate::cluster::Node| node.registry.view().sessions_of(nodes[1].id());
    wait_until("sessions are being opened", || opened(&nodes[0]) > 50).await;

    let old = leader.id();
    if is_killed {
        leader.kill();
    } else {
        leader.stop().await;
    }
    let has_new_leader = || nodes[0].registry.status().leader.is_some_and(|leader| leader != old);
    wait_until("a new leader is elected", has_new_leader).await;
    let before = opened(&nodes[0]);
    wait_until("the new leader has committed more sessions", || opened(&nodes[0]) > before + 50).await;
    stop.store(true, Ordering::Relaxed);
    let mut acknowledged = BTreeMap::new();
    for opening in opening {
        acknowledged.append(&mut opening.await.unwrap());
    }

    let last = nodes[1].registry.open(device("last"), open_session(1)).await.unwrap();
    let seen = opens_until(&mut watch, last.index).await;
    for node in &nodes {
        node.wait_applied(last.index).await;
        for (name, epoch) in &acknowledged {
            assert_eq!(
                node.holder(&device(name)).map(|(_, epoch)| epoch),
                Some(*epoch),
                "acknowledged session of {name} was lost"
            );
            assert_eq!(seen.get(name), Some(epoch), "watch did not report {name}");
        }
    }
    let epochs: BTreeSet<_> = seen.values().collect();
    assert_eq!(epochs.len(), seen.len(), "session epochs should be unique");
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_shutdown_neither_loses_nor_duplicates_opens() {
    opens_continue_without_the_leader(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_crash_neither_loses_nor_duplicates_opens() {
    opens_continue_without_the_leader(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_quorum_loses_lease_and_can_stop() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&setups(root.path(), &["n1", "n2", "n3"])).await;
    let last = remove_leader(&mut nodes).await;
    nodes.into_iter().for_each(crate::cluster::Node::kill);

    wait_until("the remaining node's lease has expired", || !last.registry.lease_held()).await;
    assert!(!last.registry.status().has_quorum);
    let stopped = tokio::time::timeout(Duration::from_secs(10), last.stop()).await;
    assert!(stopped.is_ok(), "node should be able to stop without a quorum");
}
