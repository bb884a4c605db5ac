//! Tests the lifecycle of connections and sessions: connection loss, supersession, moves between
//! nodes, refusals and shutdown.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rollcall_agent::{
    Access, Agent, AgentBuilder, AgentHandle, AgentState, Call, CloseCode, InvalidDevice, Reply, StopReason,
};
use rollcall_proto::device::{self as wire, RefusedReason, attach_request, attach_response::Frame};
use rollcall_transport::Network;
use tokio::sync::Notify;

use crate::node::{Connection, Node, until, within};

fn agent(nodes: &[&Node]) -> AgentBuilder {
    Agent::builder(nodes.iter().map(|node| node.url.clone()))
        .in_order()
        .device("phone-1")
        .group("sign")
        .action("echo", |call: Call| async move { Ok(Reply::from(call.payload)) })
}

/// Starts an agent with a blocking `wait` action. The handler signals the first `Notify` when it
/// starts, and replies once the test signals the second.
fn waiting(nodes: &[&Node]) -> (AgentHandle, Arc<Notify>, Arc<Notify>) {
    let (begun, go) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (begin, gate) = (Arc::clone(&begun), Arc::clone(&go));
    let wait = move |_: Call| {
        let (begin, gate) = (Arc::clone(&begin), Arc::clone(&gate));
        async move {
            begin.notify_one();
            gate.notified().await;
            Ok(Reply::from("done"))
        }
    };
    (agent(nodes).capacity(4).action("wait", wait).start(), begun, go)
}

async fn state_of(agent: &AgentHandle, what: &str, holds: impl FnMut(&AgentState) -> bool) -> AgentState {
    within(what, agent.state().wait_for(holds)).await.expect("state channel should stay open").clone()
}

async fn attached_to(agent: &AgentHandle, name: &str) {
    let there = |state: &AgentState| matches!(state, AgentState::Attached { node, .. } if node == name);
    state_of(agent, name, there).await;
}

fn away(code: CloseCode) -> Frame {
    let millis = |nanos: i32| Some(prost_types::Duration { seconds: 0, nanos: nanos * 1_000_000 });
    Frame::GoAway(wire::GoAway { code: code.into(), reconnect_after: millis(10), ..wire::GoAway::default() })
}

async fn echoes(connection: &mut Connection, tag: u64) {
    connection.call(tag, "echo", Bytes::from_static(b"hello")).await;
    assert_eq!(&connection.result().await.payload[..], b"hello");
}

#[tokio::test]
async fn device_reattaches_with_resume_token_after_connection_loss() {
    let mut node = Node::start("n1").await;
    let agent = agent(&[&node]).start();
    let (connection, first) = node.attach(7).await;
    attached_to(&agent, "n1").await;
    drop(connection);
    let (mut connection, again) = node.attach(8).await;
    assert_eq!(again.instance, first.instance);
    assert!(again.attach_number > first.attach_number);
    assert_eq!(
        (again.cluster_id.as_str(), again.newest_epoch, &again.resume_token[..]),
        ("k", 7, &b"resume 7"[..])
    );
    echoes(&mut connection, 1).await;
    let call = wire::Call { epoch: 7, action: "echo".into(), ..wire::Call::default() };
    connection.call_with(1, 2, Bytes::new(), call).await;
    assert_eq!(connection.refused().await.reason(), RefusedReason::StaleEpoch);
}

#[tokio::test]
async fn network_loss_sends_no_frames_and_session_resumes() {
    let (mut node, network) = (Node::start("n1").await, Network::default());
    let agent = agent(&[&node]).access(Access::default().with_network(network.clone())).start();
    let (mut connection, _) = node.attach(7).await;
    attached_to(&agent, "n1").await;
    network.lose();
    let last = connection.try_next().await;
    assert!(last.is_none(), "{last:?}");
    network.restore();
    let (_connection, again) = node.attach(8).await;
    assert_eq!((again.newest_epoch, &again.resume_token[..]), (7, &b"resume 7"[..]));
}

#[tokio::test]
async fn dead_server_fails_over_to_next_server() {
    let (dead, mut node) = (Node::start("n1").await, Node::start("n2").await);
    let servers = [dead.url.clone(), node.url.clone()];
    drop(dead);
    let agent = Agent::builder(servers).device("phone-1").group("sign").start();
    let _held = node.attach(1).await;
    attached_to(&agent, "n2").await;
}

#[tokio::test]
async fn agents_with_same_server_list_start_at_random_servers() {
    let (mut n1, mut n2) = (Node::start("n1").await, Node::start("n2").await);
    let agents: Vec<_> = (0..40)
        .map(|number| {
            let servers = [n1.url.clone(), n2.url.clone()];
            Agent::builder(servers).device(format!("phone-{number}")).group("sign").start()
        })
        .collect();
    // The chance that all 40 agents pick the same one of two servers is 2^-39.
    let both = async { (n1.welcome().await, n2.welcome().await) };
    within("waiting for a device on each node", both).await;
    drop(agents);
}

#[tokio::test]
async fn running_call_survives_move_to_another_node() {
    let (mut n1, mut n2) = (Node::start("n1").await, Node::start("n2").await);
    let (agent, begun, go) = waiting(&[&n1, &n2]);
    let (mut connection, _) = n1.attach(7).await;
    echoes(&mut connection, 1).await;
    connection.call(2, "wait", Bytes::new()).await;
    within("waiting for the handler to start", begun.notified()).await;
    drop(connection);
    drop(n1);
    let (mut connection, attach) = n2.attach(8).await;
    assert_eq!(attach.running, [Bytes::from_static(b"token 2")]);
    // The first result was sent, but the agent cannot be sure that it was delivered.
    assert_eq!(attach.finished, [Bytes::from_static(b"token 1")]);
    let replayed = connection.result().await;
    assert_eq!(
        (&replayed.token[..], &replayed.payload[..], replayed.tag),
        (&b"token 1"[..], &b"hello"[..], 0)
    );
    go.notify_one();
    let result = connection.result().await;
    assert_eq!(
        (&result.token[..], &result.payload[..], result.epoch),
        (&b"token 2"[..], &b"done"[..], u64::MAX)
    );
    attached_to(&agent, "n2").await;
}

#[tokio::test]
async fn idempotent_call_retried_via_another_node_runs_once() {
    let (mut n1, mut n2) = (Node::start("n1").await, Node::start("n2").await);
    let (agent, begun, go) = waiting(&[&n1, &n2]);
    let call = |tag, epoch, payload: &'static str| {
        let payload = Bytes::from_static(payload.as_bytes());
        Frame::Call(
            wire::Call {
                tag,
                token: Bytes::from(format!("token-{tag}")),
                epoch,
                action: "wait".into(),
                request_id: "r-1".into(),
                idempotent: true,
                payload_bytes: payload.len() as u64,
                payload,
                ..wire::Call::default()
            }
            .into(),
        )
    };
    let (first, _) = n1.attach(1).await;
    first.send(1, call(1, 1, "x")).await;
    within("waiting for the handler to start", begun.notified()).await;
    drop((first, n1));
    let (mut second, _) = n2.attach(2).await;
    second.send(1, call(5, 2, "x")).await;
    second.send(1, call(6, 2, "other")).await;
    let refused = within("waiting for a refusal", second.next()).await;
    let attach_request::Frame::Refused(refused) = refused.1 else {
        panic!("expected Refused, got {refused:?}")
    };
    assert_eq!((refused.tag, refused.reason()), (6, RefusedReason::RequestIdConflict));
    go.notify_one();
    let result = second.result().await;
    assert_eq!((result.tag, &result.payload[..]), (5, &b"done"[..]));
    // The result of the original call is also replayed, with tag 0.
    assert_eq!(&second.result().await.token[..], b"token-1");
    second.send(1, call(7, 2, "x")).await;
    let result = second.result().await;
    assert_eq!((result.tag, &result.token[..], &result.payload[..]), (7, &b"token-7"[..], &b"done"[..]));
    tokio::join!(agent.shutdown(), second.expect_stop());
}

#[tokio::test]
async fn device_moves_before_closing_connection_to_draining_node() {
    let (mut n1, mut n2) = (Node::start("n1").await, Node::start("n2").await);
    let (agent, begun, go) = waiting(&[&n1, &n2]);
    let (mut old, _) = n1.attach(7).await;
    old.call(1, "wait", Bytes::new()).await;
    within("waiting for the handler to start", begun.notified()).await;
    old.send(0, away(CloseCode::GoingAway)).await;
    let (mut new, attach) = n2.attach(8).await;
    assert_eq!(attach.newest_epoch, 7);
    echoes(&mut new, 1).await;
    // The old connection still delivers the result of its running call, and then the agent closes
    // it.
    old.send(1, Frame::Superseded(wire::Superseded { winner_epoch: 8, same_instance: true })).await;
    go.notify_one();
    assert_eq!(&old.result().await.payload[..], b"done");
    assert!(old.try_next().await.is_none());
    assert!(agent.state().borrow().is_attached());
}

#[tokio::test]
async fn call_racing_with_move_is_refused_as_stale() {
    let (mut n1, mut n2) = (Node::start("n1").await, Node::start("n2").await);
    let agent = agent(&[&n1, &n2]).start();
    let (mut old, _) = n1.attach(7).await;
    old.send(0, away(CloseCode::GoingAway)).await;
    let (mut new, _) = n2.attach(8).await;
    attached_to(&agent, "n2").await;
    echoes(&mut new, 1).await;
    // The old node is not aware of the new session yet.
    let call = wire::Call { epoch: 7, action: "echo".into(), ..wire::Call::default() };
    old.call_with(1, 1, Bytes::new(), call).await;
    assert_eq!(old.refused().await.reason(), RefusedReason::StaleEpoch);
    old.send(1, Frame::Superseded(wire::Superseded { winner_epoch: 8, same_instance: true })).await;
    assert!(old.try_next().await.is_none(), "old connection should close when no results are pending");
}

#[tokio::test]
async fn superseded_device_backs_off_for_a_minute() {
    let mut node = Node::start("n1").await;
    let agent = agent(&[&node]).start();
    let (mut connection, _) = node.attach(7).await;
    connection.send(1, Frame::Superseded(wire::Superseded { winner_epoch: 8, same_instance: false })).await;
    let refused = |state: &AgentState| matches!(state, AgentState::Refused { .. });
    let state = state_of(&agent, "superseded", refused).await;
    let AgentState::Refused { code, retry_in, .. } = state else { panic!("{state:?}") };
    assert_eq!(code, CloseCode::Superseded);
    assert!((Duration::from_secs(60)..=Duration::from_secs(90)).contains(&retry_in), "{retry_in:?}");
    assert!(connection.try_next().await.is_none(), "connection of a superseded device should be closed");
}

#[tokio::test]
async fn unavailable_node_redirects_device_to_another_node() {
    let (mut n1, mut n2) = (Node::start("n1").await, Node::start("n2").await);
    let agent = Agent::builder([n1.url.clone()]).device("phone-1").group("sign").start();
    let mut connection = n1.welcome().await;
    connection.expect_attach(1).await;
    let refused = wire::AttachRefused {
        code: CloseCode::Unavailable.into(),
        try_addrs: vec![n2.url.trim_start_matches("http://").to_owned()],
        ..wire::AttachRefused::default()
    };
    connection.send(1, Frame::AttachRefused(refused)).await;
    let _held = n2.attach(1).await;
    attached_to(&agent, "n2").await;
}

#[tokio::test]
async fn permanent_refusal_stops_agent_with_reason() {
    let mut node = Node::start("n1").await;
    let agent = agent(&[&node]).start();
    let mut connection = node.welcome().await;
    connection.expect_attach(1).await;
    let refused = wire::AttachRefused {
        code: CloseCode::Invalid.into(),
        message: "groups: too long".into(),
        ..wire::AttachRefused::default()
    };
    connection.send(1, Frame::AttachRefused(refused)).await;
    let reason = within("waiting for the agent to stop", agent.stopped()).await;
    assert_eq!(reason, StopReason::Refused { code: CloseCode::Invalid, message: "groups: too long".into() });
    assert_eq!(reason.to_string(), "refused as INVALID: groups: too long");
}

#[tokio::test]
async fn invalid_configuration_stops_agent_before_dialing() {
    let stopped = |builder: AgentBuilder| async move { builder.start().stopped().await };
    let none: [&str; 0] = [];
    let base = || Agent::builder(["http://h:1"]).device("phone-1").group("sign");
    assert_eq!(stopped(Agent::builder(none).device("d").group("g")).await, InvalidDevice::NoServer.into());
    let server = InvalidDevice::Server("ftp://h:1".into());
    assert_eq!(stopped(Agent::builder(["ftp://h:1"]).device("d").group("g")).await, server.into());
    let id = InvalidDevice::Name { what: "device id", name: String::new() };
    assert_eq!(stopped(base().device("")).await, id.into());
    let capacity = InvalidDevice::Count { what: "calls of capacity", found: 0, min: 1, max: 65_536 };
    assert_eq!(stopped(base().capacity(0)).await, capacity.into());
    let groups = InvalidDevice::Count { what: "groups", found: 0, min: 1, max: 16 };
    assert_eq!(stopped(Agent::builder(["h:1"]).device("d")).await, groups.into());
}

#[tokio::test]
async fn agent_answers_ping_and_drops_silent_node() {
    let mut node = Node::start("n1").await;
    let agent = agent(&[&node]).start();
    let heartbeat_interval = Some(prost_types::Duration { seconds: 0, nanos: 200_000_000 });
    let welcome = || wire::Welcome { heartbeat_interval, ..wire::Welcome::default() };
    let mut connection = node.welcome_with(welcome()).await;
    connection.attach(1, 1).await;
    connection.send(0, Frame::Ping(wire::Ping { number: 42 })).await;
    let (_, pong) = connection.next().await;
    assert_eq!(pong, attach_request::Frame::Pong(wire::Pong { number: 42 }));
    let silent = |state: &AgentState| matches!(state, AgentState::Waiting { why, .. } if why.contains("two heartbeat"));
    state_of(&agent, "waiting for the heartbeat timeout", silent).await;
    node.welcome_with(welcome()).await.attach(1, 2).await;
}

#[tokio::test]
async fn shutdown_finishes_running_calls_then_detaches() {
    let mut node = Node::start("n1").await;
    let (agent, begun, go) = waiting(&[&node]);
    let (mut connection, _) = node.attach(1).await;
    connection.call(1, "wait", Bytes::new()).await;
    within("waiting for the handler to start", begun.notified()).await;
    let shutdown = tokio::spawn(agent.shutdown());
    assert!(matches!(connection.next().await, (1, attach_request::Frame::Stopping(_))));
    connection.call(2, "echo", Bytes::new()).await;
    assert_eq!(connection.refused().await.reason(), RefusedReason::Stopping);
    go.notify_one();
    assert_eq!(&connection.result().await.payload[..], b"done");
    assert!(matches!(connection.next().await, (1, attach_request::Frame::Detach(_))));
    assert!(connection.try_next().await.is_none());
    drop(connection);
    within("waiting for the shutdown", shutdown).await.expect("shutdown should not panic");
}

#[tokio::test]
async fn dropping_handle_closes_connection_and_drops_handlers() {
    let mut node = Node::start("n1").await;
    let (agent, begun, go) = waiting(&[&node]);
    let (connection, _) = node.attach(1).await;
    connection.call(1, "wait", Bytes::new()).await;
    within("waiting for the handler to start", begun.notified()).await;
    drop(agent);
    connection.read_to_end().await;
    until("waiting for the handler to be dropped", || Arc::strong_count(&go) == 1).await;
}
