//! Tests the hint that tells a transport to wait for more calls before it writes.

use tokio::task::yield_now;

use crate::testbed::{Cluster, agent::Agent, call_to, pending_call::invoke};

#[tokio::test(start_paused = true)]
async fn more_calls_are_expected_behind_a_single_one_for_a_busy_device() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 8).await;
    let call = async || {
        let _running = invoke(cluster.router(1), call_to("d"));
        yield_now().await;
    };
    call().await;
    assert!(!agent.expects_more_calls(), "a lone caller would wait");
    agent.next_call().await;
    assert!(!agent.expects_more_calls(), "nothing is ready");
    call().await;
    assert!(agent.expects_more_calls());
    call().await;
    assert!(!agent.expects_more_calls(), "calls that came together would wait");
}
