//! Tests the events that a device emits, over a real connection.

use std::process::Stdio;

use rollcall_agent::{Agent, Call, EmitError, Event, Reply};
use rollcall_proto::device::{self as wire, attach_request::Frame, attach_response::Frame as Down};
use tokio::io::AsyncWriteExt;

use crate::node::{Connection, Node, within};

async fn event(connection: &mut Connection) -> (String, String, String) {
    match connection.next().await {
        (1, Frame::Event(wire::Event { name, payload, content_type, .. })) => {
            (name, String::from_utf8_lossy(&payload).into_owned(), content_type)
        }
        other => panic!("expected Event, got {other:?}"),
    }
}

#[tokio::test]
async fn device_and_handler_events_are_sent_before_shutdown() {
    let mut node = Node::start("n1").await;
    let progress = |call: Call| async move {
        call.emit("progress", "half".to_owned())?;
        Ok(Reply::from("done".to_owned()))
    };
    let agent = Agent::builder([node.url.clone()]).device("d").group("g").action("work", progress).start();
    assert_eq!(agent.emit("door", "open".to_owned()), Err(EmitError::NotConnected));
    let (mut connection, _) = node.attach(7).await;
    within("attached", agent.attached()).await.expect("agent should attach");

    let open = Event::from("open".to_owned()).content_type("text/plain");
    agent.emit("door", open).expect("emit should succeed while connected");
    assert_eq!(event(&mut connection).await, ("door".into(), "open".into(), "text/plain".into()));

    connection.call(1, "work", "".into()).await;
    let (mut events, mut results) = (0, 0);
    for _ in 0..2 {
        match connection.next().await {
            (1, Frame::Event(emitted)) if emitted.name == "progress" => events += 1,
            (1, Frame::Result(result)) if &result.payload[..] == b"done" => results += 1,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!((events, results), (1, 1));

    agent.emit("door", "shut".to_owned()).expect("emit should succeed while connected");
    let emitter = agent.emitter();
    let stopping = tokio::spawn(agent.shutdown());
    let mut last = [connection.next().await.1, connection.next().await.1];
    // The event may follow `Stopping`, but not `Detach`.
    last.sort_by_key(|frame| matches!(frame, Frame::Stopping(_)));
    assert!(
        matches!(&last, [Frame::Event(event), Frame::Stopping(_)] if event.payload == "shut"),
        "{last:?}"
    );
    assert!(matches!(connection.next().await, (1, Frame::Detach(_))));
    drop(connection);
    stopping.await.expect("shutdown should not panic");
    assert_eq!(emitter.emit("door", "open".to_owned()), Err(EmitError::NotConnected));
}

#[tokio::test]
async fn binary_emits_stdin_lines_as_events() {
    let mut node = Node::start("n1").await;
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_rollcall-agent"));
    command.args(["--server", &node.url, "--device-id", "d", "--group", "g", "--emit-lines", "log"]);
    let mut child =
        command.stdin(Stdio::piped()).kill_on_drop(true).spawn().expect("failed to spawn the agent");
    // Write the lines before the agent has connected.
    let mut input = child.stdin.take().expect("stdin should be piped");
    input.write_all(b"one\ntwo\n").await.expect("failed to write to the agent's stdin");
    let (mut connection, _) = node.attach(7).await;
    for line in ["one", "two"] {
        assert_eq!(event(&mut connection).await, ("log".into(), line.into(), "text/plain".into()));
    }
    drop(input);
    connection.send(0, Down::Ping(wire::Ping { number: 7 })).await;
    assert!(
        matches!(connection.next().await, (0, Frame::Pong(_))),
        "agent should keep running after stdin closes"
    );
}

#[tokio::test]
async fn events_emitted_during_move_are_sent_on_new_session() {
    let (mut first, mut second) = (Node::start("n1").await, Node::start("n2").await);
    let agent = Agent::builder([first.url.clone()]).device("d").group("g").start();
    let (mut old, _) = first.attach(7).await;
    within("attached", agent.attached()).await.expect("agent should attach");
    let prefer_addrs = vec![second.url.trim_start_matches("http://").to_owned()];
    let go_away =
        wire::GoAway { code: wire::CloseCode::GoingAway.into(), prefer_addrs, ..Default::default() };
    old.send(0, Down::GoAway(go_away)).await;
    let mut new = second.welcome().await;
    new.expect_attach(1).await;
    old.send(1, Down::Superseded(wire::Superseded { winner_epoch: 8, same_instance: true })).await;
    assert!(old.try_next().await.is_none(), "old connection should be closed");
    for number in 0..3 {
        agent.emit("door", number.to_string()).expect("emit should succeed during a move");
        // The agent processes events before frames, so the pong proves that it has processed this
        // event while it had no session.
        new.send(0, Down::Ping(wire::Ping { number })).await;
        assert!(matches!(new.next().await, (0, Frame::Pong(_))));
    }
    new.send(1, Down::Attached(wire::Attached { epoch: 8, ..Default::default() })).await;
    for number in 0..3 {
        assert_eq!(event(&mut new).await.1, number.to_string());
    }
}

#[tokio::test]
async fn unacknowledged_events_are_resent_after_a_resume_and_reported_as_a_gap_otherwise() {
    let mut node = Node::start("n1").await;
    let agent = Agent::builder([node.url.clone()]).device("d").group("g").start();
    let (mut connection, _) = node.attach(7).await;
    within("attached", agent.attached()).await.expect("agent should attach");
    for payload in ["arrives", "is lost"] {
        agent.emit("door", payload.to_owned()).expect("emit should succeed while connected");
    }
    let (_, Frame::Event(arrived)) = connection.next().await else { panic!("expected Event") };
    assert_eq!(event(&mut connection).await.1, "is lost");
    for (next_event, expected) in [(arrived.number + 1, ("is lost", false)), (0, ("", true))] {
        drop(connection);
        connection = node.welcome().await;
        connection.expect_attach(1).await;
        let attached = wire::Attached { epoch: 7, resumed: next_event > 0, next_event, ..Default::default() };
        connection.send(1, Down::Attached(attached)).await;
        let (_, Frame::Event(next)) = connection.next().await else { panic!("expected Event") };
        assert_eq!((&next.payload[..], next.gap), (expected.0.as_bytes(), expected.1));
    }
}

#[tokio::test]
async fn acknowledgements_free_the_budget_for_further_events() {
    let mut node = Node::start("n1").await;
    let agent = Agent::builder([node.url.clone()]).device("d").group("g").start();
    let (mut connection, _) = node.attach(7).await;
    within("attached", agent.attached()).await.expect("agent should attach");
    let payload = bytes::Bytes::from(vec![b'x'; 64 * 1024]);
    for _ in 0..300 {
        agent.emit("picture", payload.clone()).expect("acknowledged events should be released");
        event(&mut connection).await;
    }
}
