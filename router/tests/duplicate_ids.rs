//! Takeovers between agent processes that use the same device ID.

use std::time::Duration;

use bytes::Bytes;
use rollcall_proto::device::{CloseCode, attach_request::Frame as Up, attach_response::Frame as Down};
use rollcall_router::Router;
use tokio::{task::JoinHandle, time::sleep};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call_to,
    registrar::FakeRegistrar,
};

/// Attaches as the agent process `instance`. Returns the retry delay if the attach is refused.
async fn try_attach(router: &Router<FakeRegistrar>, instance: u64, number: u64) -> Result<Agent, Duration> {
    let mut agent = Agent::connect(router).await;
    assert!(agent.send(1, Up::Attach(attach("d", instance, number, profile(1)))).await.is_continue());
    match agent.next().await {
        Down::Attached(_) => Ok(agent),
        Down::AttachRefused(refused) => {
            assert_eq!(refused.code(), CloseCode::Superseded, "{refused:?}");
            Err(refused
                .retry_after
                .expect("refusal should include retry_after")
                .try_into()
                .expect("retry_after should be a valid duration"))
        }
        other => panic!("expected Attached or AttachRefused, got {other:?}"),
    }
}

/// Performs just enough takeovers to trigger the hold time, during which further takeovers are
/// refused, and returns the last agent.
async fn contested(router: &Router<FakeRegistrar>) -> Agent {
    for instance in 1..=3 {
        assert!(try_attach(router, instance, 1).await.is_ok(), "instance {instance} should be admitted");
    }
    try_attach(router, 4, 1).await.expect("fourth instance should be admitted")
}

/// Runs a responsive agent that answers pings and calls until it is superseded.
fn spawn_responsive(mut agent: Agent) -> JoinHandle<()> {
    tokio::spawn(async move {
        while let Some(frame) = agent.next_frame().await {
            match frame.frame {
                Some(Down::Call(call)) => agent.answer(1, &call, Bytes::from_static(b"here")).await,
                Some(Down::Superseded(_)) => return,
                _ => {}
            }
        }
    })
}

#[tokio::test(start_paused = true)]
async fn responsive_agent_keeps_contested_id_during_hold_time() {
    let cluster = Cluster::start(1).await;
    let router = cluster.router(1);
    let holder = spawn_responsive(contested(router).await);
    let wait = try_attach(router, 5, 1).await.err().expect("takeover during the hold time should be refused");
    assert!(wait <= Duration::from_secs(2), "{wait:?}");
    let second_wait =
        try_attach(router, 6, 1).await.err().expect("second takeover during the hold time should be refused");
    assert!(second_wait <= wait);
    assert_eq!(&router.invoke(call_to("d")).await.expect("call should succeed").payload[..], b"here");
    sleep(wait).await;
    let next = try_attach(router, 5, 1).await.expect("takeover after the hold time should be admitted");
    holder.await.expect("superseded agent task should not panic");
    let holder = spawn_responsive(next);
    let longer =
        try_attach(router, 7, 1).await.err().expect("takeover during the next hold time should be refused");
    assert!(longer > Duration::from_secs(2), "{longer:?}");
    holder.abort();
}

#[tokio::test(start_paused = true)]
async fn unresponsive_agent_does_not_block_takeover() {
    let cluster = Cluster::start(1).await;
    let router = cluster.router(1);
    // These agents never read their frames.
    let mut silent = vec![contested(router).await];
    for instance in 5..9 {
        silent.push(
            try_attach(router, instance, 1)
                .await
                .expect("takeover from an unresponsive agent should be admitted"),
        );
    }
}

#[tokio::test]
async fn unresponsive_agent_receives_reason_for_takeover() {
    let cluster = Cluster::start(2).await;
    let mut asleep = contested(cluster.router(2)).await;
    assert!(
        try_attach(cluster.router(1), 5, 1).await.is_ok(),
        "takeover from an unresponsive agent should be admitted"
    );
    match asleep.next().await {
        Down::Closed(closed) => {
            assert_eq!(closed.code(), CloseCode::Superseded);
            assert!(closed.message.contains("another agent process"), "{closed:?}");
        }
        other => panic!("expected Closed, got {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn same_instance_reconnects_without_waiting() {
    let cluster = Cluster::start(1).await;
    let router = cluster.router(1);
    let mut previous = vec![contested(router).await];
    for number in 2..6 {
        previous.push(try_attach(router, 4, number).await.expect("same instance should be admitted"));
    }
}
