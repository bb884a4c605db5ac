//! Compatibility test: replays the recorded frames of a released agent against the current router.
//!
//! `agent/tests/released_node.rs` describes the recording. The node chooses epochs, tags and
//! tokens, so the test substitutes them into the recorded frames as the agent would have.

use std::time::Duration;

use prost::Message;
use rollcall_proto::device::{
    self, AttachRequest, Attached, attach_request::Frame as Up, attach_response::Frame as Down,
};
use rollcall_router::{Call, Failure, Reason, Reply, Router};
use tokio::task::JoinHandle;

use crate::testbed::{Cluster, agent::Agent, registrar::FakeRegistrar};

const CONVERSATION: &str = include_str!("../../proto/session/released/conversation.txt");

/// Returns the agent's recorded frames, in order.
fn recorded() -> impl Iterator<Item = Up> {
    CONVERSATION.lines().filter_map(|line| line.strip_prefix("agent ")).map(|line| {
        let (_, digits) = line.split_once(' ').expect("line should contain a slot and a frame");
        let byte = |at| {
            u8::from_str_radix(&digits[at..at + 2], 16).expect("invalid hexadecimal digits in the recording")
        };
        let bytes: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect();
        AttachRequest::decode(&bytes[..])
            .expect("failed to decode a recorded frame")
            .frame
            .expect("recorded frame should have a body")
    })
}

fn invoke(router: &Router<FakeRegistrar>) -> JoinHandle<Result<Reply, Failure>> {
    let mut call = Call::new("sign", "echo", "r-1");
    call.device_id = Some("phone-1".into());
    call.deadline = call.arrived + Duration::from_secs(10);
    let router = router.clone();
    tokio::spawn(async move { router.invoke(call).await })
}

/// Sends `Hello` and checks that credit-based flow control is negotiated.
async fn greet(agent: &mut Agent, hello: Up) {
    assert!(matches!(hello, Up::Hello(_)));
    let _ = agent.send(0, hello).await;
    assert!(matches!(agent.next().await, Down::Welcome(welcome) if welcome.protocol == 1 && welcome.credit));
}

async fn attach(agent: &mut Agent, attach: device::Attach) -> Attached {
    let _ = agent.send(1, Up::Attach(attach)).await;
    match agent.next().await {
        Down::Attached(attached) => attached,
        other => panic!("expected Attached, got {other:?}"),
    }
}

#[tokio::test]
async fn released_agent_attaches_replies_and_resumes() {
    let cluster = Cluster::start(1).await;
    let router = cluster.router(1);
    let mut frames = recorded();
    let mut next = || frames.next().expect("recording ended early");

    let mut agent = Agent::silent(router);
    greet(&mut agent, next()).await;
    let Up::Attach(first) = next() else { panic!("expected a recorded Attach") };
    let session = attach(&mut agent, first).await;
    let _ = agent.send(0, next()).await;

    // A short result.
    let short = invoke(router);
    let call = agent.next_call().await;
    let Up::Result(mut result) = next() else { panic!("expected a recorded Result") };
    (result.tag, result.token, result.epoch) = (call.tag, call.token.clone(), session.epoch);
    let _ = agent.send(1, Up::Result(result)).await;
    assert_eq!(
        &short.await.expect("call task should not panic").expect("call should succeed").payload[..],
        b"short"
    );

    // A long result, which waits for credit.
    let long = invoke(router);
    let second_call = agent.next_call().await;
    let tag = second_call.tag;
    let Up::Credit(credit) = next() else { panic!("expected a recorded Credit") };
    let _ = agent.send(1, Up::Credit(device::Credit { tag, ..credit })).await;
    let Up::Result(mut result) = next() else { panic!("expected a recorded Result") };
    (result.tag, result.token, result.epoch) = (tag, second_call.token.clone(), session.epoch);
    let missing = result.payload_bytes - result.payload.len() as u64;
    let _ = agent.send(1, Up::Result(result)).await;
    assert!(
        matches!(agent.next().await, Down::Credit(credit) if (credit.tag, credit.bytes) == (tag, missing))
    );
    let Up::Chunk(chunk) = next() else { panic!("expected a recorded Chunk") };
    let _ = agent.send(1, Up::Chunk(device::Chunk { tag, ..chunk })).await;
    let reply = long.await.expect("call task should not panic").expect("call should succeed");
    assert_eq!(&reply.payload[..], b"a payload of thirty characters");

    // A refusal.
    let refused = invoke(router);
    let tag = agent.next_call().await.tag;
    let Up::Refused(refusal) = next() else { panic!("expected a recorded Refused") };
    let _ = agent.send(1, Up::Refused(device::Refused { tag, ..refusal })).await;
    let failure = refused.await.expect("call task should not panic").expect_err("call should be refused");
    assert_eq!(failure.reason, Reason::ActionUnknown);

    // The connection breaks, and the agent resumes its session on a new one.
    drop(agent);
    let mut agent = Agent::silent(router);
    greet(&mut agent, next()).await;
    let Up::Attach(mut again) = next() else { panic!("expected a recorded Attach") };
    (again.cluster_id, again.newest_epoch) = (session.cluster_id.clone(), session.epoch);
    again.resume_token = session.resume_token.clone();
    again.finished = vec![call.token, second_call.token];
    let resumed = attach(&mut agent, again).await;
    assert!(resumed.resumed && resumed.epoch == session.epoch, "{resumed:?}");

    // The agent resends its results, which no caller is waiting for, and detaches.
    for frame in frames {
        assert!(agent.send(1, frame).await.is_continue());
    }
    cluster.await_away("phone-1").await;
}
