//! Tests the hint that tells a transport to wait for more calls before it writes.

use tokio::task::yield_now;

use crate::testbed::{Cluster, agent::Agent, call_to, pending_call::invoke};

#[tokio::test(start_paused = true)]
async fn write_waits_only_for_single_call_to_busy_device() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 8).await;
    let call = async || {
        let _running = invoke(cluster.router(1), call_to("d"));
        yield_now().await;
    };
    call().await;
    assert!(!agent.expects_more_calls(), "call to an idle device should not be delayed");
    agent.next_call().await;
    assert!(!agent.expects_more_calls(), "hint should be unset when no call is ready");
    call().await;
    assert!(agent.expects_more_calls());
    call().await;
    assert!(!agent.expects_more_calls(), "calls that are already batched should not be delayed");
}
