//! Tests that a node refuses to start with another node's data directory, and cannot rejoin with an
//! empty directory while the cluster still has a member with its name.

use rollcall_registry::{
    StartError,
    limits::JOIN_EVERY,
    storage::{DataDir, identity},
};

use crate::cluster::{cluster, open_directory, serve, setups, start, stop_all, wait_until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_directory_of_another_node_is_rejected() {
    let root = tempfile::tempdir().unwrap();
    let setup = setups(root.path(), &["n1"]).remove(0);
    cluster(std::slice::from_ref(&setup)).await.remove(0).stop().await;

    let mut renamed = setup.clone();
    renamed.name = "n2".to_owned();
    let Err(StartError::Refused(reason)) = open_directory(&renamed).await else {
        panic!("renamed node should refuse to start")
    };
    assert!(reason.contains("belongs to node n1, but this node is named n2"), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_founder_does_not_bootstrap_again() {
    let root = tempfile::tempdir().unwrap();
    let setups = setups(root.path(), &["n1", "n2", "n3"]);
    stop_all(cluster(&setups).await).await;

    // Wipe the node with the lowest name, which would be the one to found a new cluster.
    std::fs::remove_dir_all(root.path().join("n1")).unwrap();
    let mut others = vec![serve(&setups[1], &setups, 3).await, serve(&setups[2], &setups, 3).await];
    let mut wiped = start(&setups[0], &setups, 3).await;
    // Start the other nodes only after the wiped node has polled several times.
    tokio::time::sleep(3 * JOIN_EVERY).await;
    others.iter_mut().for_each(crate::cluster::Node::join);
    for node in &mut others {
        node.wait_joined().await;
    }
    let refused = wiped.join_error().await;
    assert!(refused.contains("remove node 1"), "{refused}");
    others.push(wiped);
    stop_all(others).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_node_leaves_the_founding_to_its_replacement() {
    // The first node would propose the cluster, and the last would consent to it.
    for position in [0, 2] {
        let root = tempfile::tempdir().unwrap();
        let setups = setups(root.path(), &["n1", "n2", "n3"]);
        let mut nodes = Vec::new();
        for setup in &setups {
            nodes.push(serve(setup, &setups, 3).await);
        }
        Box::pin(nodes[position].registry.start_draining()).await;
        nodes.iter_mut().for_each(crate::cluster::Node::join);
        tokio::time::sleep(3 * JOIN_EVERY).await;
        nodes.remove(position).stop().await;

        let mut replacement = setups[position].clone();
        replacement.dir = root.path().join("empty");
        wait_until("the port is free", || std::net::TcpListener::bind(replacement.addr).is_ok()).await;
        nodes.push(start(&replacement, &setups, 3).await);
        for node in &mut nodes {
            node.wait_joined().await;
        }
        stop_all(nodes).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_sole_founder_does_not_bootstrap_second_cluster() {
    let root = tempfile::tempdir().unwrap();
    let setup = setups(root.path(), &["n1"]).remove(0);
    cluster(std::slice::from_ref(&setup)).await.remove(0).stop().await;
    {
        let mut dir = None;
        wait_until("the stopped node has released its data directory", || {
            dir = DataDir::open(&setup.dir, "n1").ok();
            dir.is_some()
        })
        .await;
        let dir = dir.unwrap();
        let mut removed = identity::load(&dir).unwrap().unwrap();
        removed.removed = true;
        identity::save(&dir, &removed).unwrap();
    }

    for number in 1..=2 {
        let node = start(&setup, std::slice::from_ref(&setup), 1).await;
        tokio::time::sleep(3 * JOIN_EVERY).await;
        assert_eq!(
            node.registry.status().cluster_id,
            None,
            "removed node bootstrapped a cluster on start {number}"
        );
        node.stop().await;
    }
}
