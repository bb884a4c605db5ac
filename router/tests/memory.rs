//! The node's memory budget: what is refused and what waits while it is exhausted.

use rollcall_router::{Call, Outcome, Reason};
use rollcall_transport::{Charge, MemoryBudget};

use crate::testbed::{
    Cluster,
    agent::Agent,
    call_to,
    pending_call::{failure, invoke, reply},
    wait_until,
};

const LARGE: usize = 1024 * 1024;
const BUDGET: u64 = 64 * LARGE as u64;

/// Starts two nodes, and attaches the device `d` to the second.
async fn start() -> (Cluster, Agent) {
    let cluster = Cluster::with(2, |config| config.memory = MemoryBudget::new(BUDGET)).await;
    let agent = Agent::attached(cluster.router(2), "d", 8).await;
    (cluster, agent)
}

/// Uses `eighths` of a node's budget, and a little more.
fn fill(cluster: &Cluster, node: u64, eighths: u64) -> Charge {
    cluster.router(node).memory().charge(BUDGET / 8 * eighths + 1)
}

fn large_call() -> Call {
    Call { payload: vec![7; LARGE].into(), ..call_to("d") }
}

async fn assert_refused(cluster: &Cluster, call: Call) {
    let refused = failure(invoke(cluster.router(1), call)).await;
    assert_eq!((refused.reason, refused.outcome), (Reason::Overloaded, Outcome::NotExecuted));
    assert!(refused.message.contains("`client_memory`") && refused.retry_after.is_some(), "{refused:?}");
}

#[tokio::test]
async fn holder_refuses_large_calls_before_small_ones_and_releases_their_memory() {
    let (cluster, agent) = start().await;
    let _echo = agent.echo();
    let half = fill(&cluster, 2, 4);
    assert_refused(&cluster, large_call()).await;
    assert!(cluster.router(2).admit_listing().is_err());
    reply(invoke(cluster.router(1), call_to("d"))).await;
    let more = fill(&cluster, 2, 5);
    assert_refused(&cluster, call_to("d")).await;
    drop((half, more));
    assert_eq!(reply(invoke(cluster.router(1), large_call())).await.payload.len(), LARGE);
    wait_until("all memory is free", || (1..=2).all(|node| cluster.router(node).memory().used() == 0)).await;
}

#[tokio::test]
async fn reply_waits_at_its_holder_until_the_origin_has_memory() {
    // The reply exceeds what a link sends without credit.
    const REPLY: usize = 8 * LARGE;
    let (cluster, mut agent) = start().await;
    let pending = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    let full = fill(&cluster, 1, 8);
    agent.answer(1, &received, vec![7; REPLY].into()).await;
    tokio::time::sleep(3 * rollcall_router::limits::LINK_HEARTBEAT).await;
    assert!(!pending.is_finished() && cluster.router(2).memory().used() >= REPLY as u64);
    drop(full);
    assert_eq!(reply(pending).await.payload.len(), REPLY);
}
