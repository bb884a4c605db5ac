//! Tests of in-process clusters on loopback: bootstrap, joining, commits through any node, and
//! restarts.

use std::collections::BTreeSet;

use futures::{FutureExt, future::join_all};
use rollcall_registry::{
    Registrar,
    limits::{MEMBERSHIP_QUEUE_TIMEOUT, REACHABLE_WITHIN},
    membership::change::{MembershipChange, MembershipError, Refusal},
    model::ids::NodeId,
};

use crate::cluster::{
    Node, TIMEOUT, cluster, device, open_session, remove_follower, remove_leader, setups, start, stop_all,
    wait_until,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_empty_nodes_bootstrap_and_commit_through_any_node() {
    let root = tempfile::tempdir().unwrap();
    let nodes = cluster(&setups(root.path(), &["n1", "n2", "n3"])).await;

    let ids: BTreeSet<_> = nodes.iter().map(|node| node.registry.status().cluster_id).collect();
    assert_eq!(ids.len(), 1);
    for (number, node) in (1..).zip(&nodes) {
        assert_eq!(node.registry.node(), NodeId(number));
        let phone = device(&format!("phone-{number}"));
        let opened = node.registry.open(phone.clone(), open_session(1)).await.unwrap();
        for other in &nodes {
            other.wait_applied(opened.index).await;
            assert_eq!(other.holder(&phone), Some((NodeId(number), opened.epoch)));
        }
    }
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_close_of_older_session_has_no_effect() {
    let root = tempfile::tempdir().unwrap();
    let nodes = cluster(&setups(root.path(), &["n1", "n2", "n3"])).await;
    let phone = device("phone");
    let old = nodes[0].registry.open(phone.clone(), open_session(1)).await.unwrap();
    let new = nodes[1].registry.open(phone.clone(), open_session(2)).await.unwrap();
    assert!(new.epoch > old.epoch);

    let late = nodes[0].registry.disconnect(phone.clone(), old.epoch).await;
    assert!(late.is_err(), "close with an older epoch should be rejected");
    let barrier = nodes[0].registry.open(device("other"), open_session(1)).await.unwrap();
    nodes[2].wait_applied(barrier.index).await;
    assert_eq!(nodes[2].holder(&phone), Some((NodeId(2), new.epoch)));
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_cluster_keeps_devices_and_issues_higher_epochs() {
    let root = tempfile::tempdir().unwrap();
    let founders = setups(root.path(), &["n1", "n2", "n3"]);
    let nodes = cluster(&founders).await;
    let phone = device("phone");
    let before = nodes[0].registry.open(phone.clone(), open_session(1)).await.unwrap();
    stop_all(nodes).await;

    let nodes = cluster(&founders).await;
    for node in &nodes {
        node.wait_applied(before.index).await;
        assert!(node.registry.view().device(&phone).is_some(), "device record should survive the restart");
        assert_eq!(node.holder(&phone), None, "the session outlived its holder's process");
    }
    let after = nodes[2].registry.open(phone.clone(), open_session(2)).await.unwrap();
    assert!(after.epoch > before.epoch);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fourth_node_joins_as_learner_and_catches_up() {
    let root = tempfile::tempdir().unwrap();
    let founders = setups(root.path(), &["n1", "n2", "n3"]);
    let mut nodes = cluster(&founders).await;
    let phone = device("phone");
    let opened = nodes[0].registry.open(phone.clone(), open_session(1)).await.unwrap();

    let mut newcomer = start(&setups(root.path(), &["n4"])[0], &founders, 0).await;
    newcomer.wait_joined().await;
    newcomer.wait_applied(opened.index).await;
    assert_eq!(newcomer.holder(&phone), Some((NodeId(1), opened.epoch)));
    let mine = device("mine");
    let here = newcomer.registry.open(mine.clone(), open_session(1)).await.unwrap();
    nodes[0].wait_applied(here.index).await;
    assert_eq!(nodes[0].holder(&mine).unwrap().0, NodeId(4));
    let status = newcomer.registry.status();
    assert_eq!((status.voters.len(), status.learners), (3, vec![NodeId(4)]));
    nodes.push(newcomer);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_in_another_zone_replaces_voter() {
    let root = tempfile::tempdir().unwrap();
    let founders = setups(root.path(), &["n1", "n2", "n3"]);
    let mut nodes = cluster(&founders).await;
    let mut newcomer = start(&setups(root.path(), &["n4"])[0], &founders, 0).await;
    newcomer.wait_joined().await;
    nodes.push(newcomer);

    let recorded = nodes.iter().zip(["a", "a", "a", "b"]).map(|(node, zone)| node.registry.record_zone(zone));
    tokio::time::timeout(TIMEOUT, join_all(recorded)).await.expect("zones were not recorded in time");
    wait_until("every node has applied all zones", || {
        let zones = |node: &Node| [1, 2, 3, 4].map(|id| node.registry.view().zone_of(NodeId(id)));
        nodes.iter().all(|node| zones(node) == ["a", "a", "a", "b"])
    })
    .await;
    wait_until("n4 has replaced another voter", || {
        let voters = |node: &Node| node.registry.status().voters;
        nodes.iter().all(|node| voters(node).len() == 3 && voters(node).contains(&NodeId(4)))
    })
    .await;
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_index_covers_changes_acknowledged_by_other_nodes() {
    let root = tempfile::tempdir().unwrap();
    let nodes = cluster(&setups(root.path(), &["n1", "n2", "n3"])).await;
    let phone = device("phone");
    let opened = nodes[0].registry.open(phone.clone(), open_session(1)).await.unwrap();
    for node in &nodes {
        let index = node.registry.read_index().await.unwrap();
        assert!(index >= opened.index);
        node.wait_applied(index).await;
        assert!(node.holder(&phone).is_some());
    }
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_new_addresses_reconnect_through_join_lists() {
    let root = tempfile::tempdir().unwrap();
    let before = setups(root.path(), &["n1", "n2", "n3"]);
    let nodes = cluster(&before).await;
    let cluster_id = nodes[0].registry.status().cluster_id;
    stop_all(nodes).await;

    let after = setups(root.path(), &["n1", "n2", "n3"]);
    assert!(before.iter().zip(&after).all(|(before, after)| before.addr != after.addr));
    let nodes = cluster(&after).await;
    let opened = nodes[0].registry.open(device("phone"), open_session(1)).await.unwrap();
    for (node, setup) in nodes.iter().zip(&after) {
        node.wait_applied(opened.index).await;
        assert_eq!(node.registry.status().cluster_id, cluster_id);
        let known = nodes[0].registry.view().node(node.registry.node()).unwrap();
        assert_eq!(known.addresses.peer, setup.addr.to_string());
    }
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn membership_change_waits_for_the_previous_one() {
    let root = tempfile::tempdir().unwrap();
    let nodes = cluster(&setups(root.path(), &["n1", "n2", "n3"])).await;
    // Promoting a voter changes nothing, but occupies the leader until all voters have responded.
    let changes = ["n2", "n3"].map(|name| MembershipChange::Promote(name.to_owned()));
    let results = join_all(changes.iter().map(|change| nodes[0].registry.change_membership(change))).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn membership_change_is_refused_after_waiting_too_long() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&setups(root.path(), &["n1", "n2", "n3"])).await;
    // Each change now waits for the missing voter, so only about half of them get their turn.
    remove_follower(&mut nodes).await.kill();
    let count = 2 * MEMBERSHIP_QUEUE_TIMEOUT.as_millis() / REACHABLE_WITHIN.as_millis();
    let change = MembershipChange::Promote("n1".to_owned());
    let results = join_all((0..count).map(|_| nodes[0].registry.change_membership(&change))).await;
    let is_refused = |result: &Result<_, _>| {
        matches!(result, Err(MembershipError::Refused { refusal: Refusal::ChangeInProgress, .. }))
    };
    assert!(results.iter().any(Result::is_ok) && results.iter().any(is_refused), "{results:?}");
    stop_all(nodes).await;
}

// With one thread, the first change cannot finish before the second one is requested.
#[tokio::test]
async fn membership_change_is_dropped_if_cancelled_while_waiting() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&setups(root.path(), &["n1", "n2", "n3"])).await;
    let leader = remove_leader(&mut nodes).await;
    let no_change = MembershipChange::Promote(format!("n{}", leader.id()));
    let demotion = MembershipChange::Demote(format!("n{}", nodes[0].id()));
    let mut first = Box::pin(leader.registry.change_membership(&no_change));
    assert!(first.as_mut().now_or_never().is_none());
    assert!(leader.registry.change_membership(&demotion).now_or_never().is_none());
    first.await.unwrap();
    // Changes run in order, so this one would follow the demotion.
    leader.registry.change_membership(&no_change).await.unwrap();
    assert_eq!(leader.registry.status().voters.len(), 3);
    nodes.push(leader);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn membership_change_is_dropped_if_cancelled_on_a_follower() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&setups(root.path(), &["n1", "n2", "n3"])).await;
    let leader = remove_leader(&mut nodes).await;
    let no_change = MembershipChange::Promote(format!("n{}", leader.id()));
    let demotion = MembershipChange::Demote(format!("n{}", nodes[1].id()));
    // Each change now waits for the missing voter. The demotion reaches the leader during the first
    // change, and its cancellation during the second.
    nodes.remove(1).kill();
    let [mut first, mut second] = [(); 2].map(|()| Box::pin(leader.registry.change_membership(&no_change)));
    assert!(first.as_mut().now_or_never().is_none() && second.as_mut().now_or_never().is_none());
    tokio::select! {
        biased;
        result = first => result.unwrap(),
        result = nodes[0].registry.change_membership(&demotion) => panic!("it did not wait: {result:?}"),
    };
    second.await.unwrap();
    leader.registry.change_membership(&no_change).await.unwrap();
    assert_eq!(leader.registry.status().voters.len(), 3);
    nodes.push(leader);
    stop_all(nodes).await;
}

async fn release_vote(through: &Node, name: &str) -> Result<(), MembershipError> {
    through.registry.change_membership(&MembershipChange::ReleaseVote(name.to_owned())).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_draining_voter_releases_vote_until_restart() {
    let root = tempfile::tempdir().unwrap();
    let founders = setups(root.path(), &["n1", "n2", "n3"]);
    let mut nodes = cluster(&founders).await;
    let refused = release_vote(&nodes[0], "n3").await.unwrap_err();
    assert!(refused.to_string().contains("keeps its vote"), "{refused}");

    Box::pin(nodes[2].registry.start_draining()).await;
    wait_until("n3 is draining", || {
        nodes.iter().all(|node| node.registry.view().node(NodeId(3)).is_some_and(|n3| n3.draining))
    })
    .await;
    release_vote(&nodes[2], "n3").await.unwrap();
    wait_until("n3 is a learner", || nodes[0].registry.status().learners == [NodeId(3)]).await;
    release_vote(&nodes[0], "n3").await.expect("releasing a vote should be idempotent");

    nodes.pop().unwrap().stop().await;
    nodes.push(start(&founders[2], &founders, 3).await);
    nodes[2].wait_joined().await;
    wait_until("n3 is a voter again", || nodes[0].registry.status().voters.len() == 3).await;
    stop_all(nodes).await;
}
