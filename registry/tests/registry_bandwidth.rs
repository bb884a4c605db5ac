//! Tests replication over links on which a single message takes longer than the timeouts.

use std::{path::Path, time::Duration};

use rollcall_registry::{
    ChangeError, Registrar,
    membership::change::{MembershipChange, MembershipError, Refusal},
    model::ids::LogIndex,
};

use crate::cluster::{
    Node, NodeSetup, SlowProxy, cluster, device, large_session, open_session, remove_leader, setups, start,
    stop_all, wait_until,
};

/// The size of an entry that takes more than four seconds at [`BYTES_PER_SECOND`].
const ENTRY_BYTES: usize = 400_000;
const BYTES_PER_SECOND: usize = 90_000;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(90);

async fn founders_behind_proxies(root: &Path) -> (Vec<NodeSetup>, Vec<SlowProxy>) {
    let mut founders = setups(root, &["n1", "n2", "n3"]);
    let mut proxies = Vec::new();
    for setup in &mut founders {
        proxies.push(SlowProxy::before(setup).await);
    }
    (founders, proxies)
}

async fn write_large_entries(node: &Node, count: u64) -> LogIndex {
    for number in 1..=count {
        let session = large_session(number, ENTRY_BYTES);
        node.registry.open(device(&format!("large-{number}")), session).await.unwrap();
    }
    node.registry.view().applied_index()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_follower_catches_up_and_cannot_lead_until_then() {
    let root = tempfile::tempdir().unwrap();
    let (founders, proxies) = founders_behind_proxies(root.path()).await;
    let mut nodes = cluster(&founders).await;
    let leader = remove_leader(&mut nodes).await;
    let name = nodes[0].registry.status().name;
    proxies[founders.iter().position(|it| it.name == name).unwrap()].limit(BYTES_PER_SECOND);
    let last = write_large_entries(&leader, 3).await;

    let result = leader.registry.change_membership(&MembershipChange::TransferLeadership(Some(name))).await;
    assert!(
        matches!(result, Err(MembershipError::Refused { refusal: Refusal::NotCaughtUp, .. })),
        "{result:?}"
    );
    let result = nodes[0].registry.open(device("small"), open_session(1)).await;
    assert!(matches!(result, Err(ChangeError::Unknown { .. })), "{result:?}");
    nodes[0].registry.wait_applied(last, CATCH_UP_TIMEOUT).await.unwrap();
    wait_until("the follower has its change", || nodes[0].holder(&device("small")).is_some()).await;
    let added = leader.registry.view().applied_index().0 - last.0;
    assert!(added < 5, "the follower's one change added {added} entries");
    nodes.push(leader);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_entry_commits_without_an_election_if_all_links_are_slow() {
    let root = tempfile::tempdir().unwrap();
    let (founders, proxies) = founders_behind_proxies(root.path()).await;
    let mut nodes = cluster(&founders).await;
    let leader = remove_leader(&mut nodes).await;
    proxies.iter().for_each(|proxy| proxy.limit(BYTES_PER_SECOND));
    let term = leader.registry.status().term;

    let result = leader.registry.open(device("large"), large_session(1, ENTRY_BYTES)).await;
    assert!(matches!(result, Ok(_) | Err(ChangeError::Unknown { .. })), "{result:?}");
    nodes.push(leader);
    wait_until("all have the entry", || nodes.iter().all(|it| it.holder(&device("large")).is_some())).await;
    // This change would time out behind further copies of the entry.
    nodes[2].registry.open(device("small"), open_session(1)).await.unwrap();
    assert_eq!(nodes[0].registry.status().term, term);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_node_receives_a_snapshot_that_outlasts_the_keepalive() {
    let root = tempfile::tempdir().unwrap();
    let mut setups = setups(root.path(), &["n1", "n2"]);
    let mut nodes = cluster(&setups[..1]).await;
    let last = write_large_entries(&nodes[0], 4).await;
    nodes[0].compact().await;
    let proxy = SlowProxy::before(&mut setups[1]).await;
    proxy.limit(BYTES_PER_SECOND);

    let mut newcomer = start(&setups[1], &setups[..1], 0).await;
    wait_until("the node is a member", || newcomer.registry.status().leader.is_some()).await;
    newcomer.registry.wait_applied(last, CATCH_UP_TIMEOUT).await.unwrap();
    newcomer.wait_joined().await;
    assert!(newcomer.has_snapshot_beyond(LogIndex(1)));
    nodes.push(newcomer);
    stop_all(nodes).await;
}
