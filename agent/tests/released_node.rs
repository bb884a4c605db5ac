//! Tests wire compatibility: replays a recorded exchange with a released node and checks that the
//! agent still sends the same bytes. `AckRequest` and `Stopping` are newer than the recording, and
//! are left out.
//!
//! `proto/session/released/conversation.txt` has one line per frame: its sender, its slot and its
//! bytes in hexadecimal. `router/tests/released_agent.rs` replays the agent's side against a node.
//! `UPDATE_GOLDEN=1` records the exchange if the file is missing. An existing recording must not be
//! changed.

use std::{fmt::Write as _, fs, path::Path};

use bytes::Bytes;
use prost::Message;
use rollcall_agent::{Agent, Call, Reply};
use rollcall_proto::device::{
    self as wire, AttachRequest, AttachResponse, attach_request, attach_response::Frame,
};

use crate::node::{Connection, Node};

/// The agent name and instance ID in the recording.
const AGENT: &str = "rollcall-agent/released";
const INSTANCE: u64 = 7;

/// The frames sent by both sides, in the format of the recording.
#[derive(Default)]
struct Record(String);

impl Record {
    fn add(&mut self, sender: &str, slot: u32, frame: &impl Message) {
        let bytes: String = frame.encode_to_vec().iter().map(|byte| format!("{byte:02x}")).collect();
        writeln!(self.0, "{sender} {slot} {bytes}").expect("writing to a String cannot fail");
    }

    async fn send_node_frame(&mut self, connection: &Connection, slot: u32, frame: Frame) {
        self.add("node", slot, &AttachResponse { slot, frame: Some(frame.clone()) });
        connection.send(slot, frame).await;
    }

    /// Records the agent's next `frames` frames, normalising the random instance ID and the
    /// human-readable refusal message.
    async fn record_agent_frames(&mut self, connection: &mut Connection, frames: usize) {
        for _ in 0..frames {
            let (slot, mut frame) = connection.next().await;
            match &mut frame {
                // These fields are newer than the recording.
                attach_request::Frame::Hello(hello) => {
                    (hello.window_bytes, hello.streams, hello.resends, hello.acks) = (0, false, false, false);
                }
                attach_request::Frame::Attach(attach) => attach.instance = INSTANCE,
                attach_request::Frame::Refused(refused) => refused.message.clear(),
                _ => {}
            }
            self.add("agent", slot, &AttachRequest { slot, frame: Some(frame) });
        }
    }
}

fn welcome() -> wire::Welcome {
    wire::Welcome {
        protocol: 1,
        node: "n1".into(),
        cluster_id: "k".into(),
        heartbeat_interval: Some(prost_types::Duration { seconds: 5, nanos: 0 }),
        max_payload_bytes: 1_000,
        chunk_bytes: 16,
        max_slots: 8,
        resume_window: Some(prost_types::Duration { seconds: 10, nanos: 0 }),
        credit: true,
        ..wire::Welcome::default()
    }
}

fn attached(resumed: bool) -> Frame {
    let resume_token = Bytes::from_static(b"resume");
    Frame::Attached(wire::Attached {
        cluster_id: "k".into(),
        epoch: 5,
        resume_token,
        resumed,
        replay: resumed,
        next_event: 0,
    })
}

/// Builds a call frame that carries the first 16 bytes of `payload`.
fn call(tag: u64, action: &str, payload: &'static str) -> Frame {
    let call = wire::Call {
        tag,
        token: Bytes::from(format!("token {tag}")),
        epoch: 5,
        action: action.into(),
        request_id: format!("request {tag}"),
        remaining: Some(prost_types::Duration { seconds: 30, nanos: 0 }),
        payload: Bytes::from_static(payload.as_bytes()).slice(..payload.len().min(16)),
        payload_bytes: payload.len() as u64,
        content_type: "text/plain".into(),
        metadata: [("key".to_owned(), "value".to_owned())].into(),
        group: "sign".into(),
        ..wire::Call::default()
    };
    Frame::Call(call.into())
}

fn chunk(tag: u64, data: &'static str) -> Frame {
    Frame::Chunk(wire::Chunk { tag, data: Bytes::from_static(data.as_bytes()), last: true })
}

fn credit(tag: u64) -> Frame {
    Frame::Credit(wire::Credit { tag, bytes: 14, messages: 0 })
}

#[tokio::test]
async fn agent_frames_match_recorded_release() {
    let mut node = Node::start("n1").await;
    let echo = |call: Call| async move {
        Ok(Reply { payload: call.payload, content_type: call.content_type, metadata: call.metadata })
    };
    let agent = Agent::builder([node.url.clone()])
        .agent_name(AGENT)
        .device("phone-1")
        .group("sign")
        .label("site", "hz1")
        .capacity(4)
        .action("echo", echo)
        .start();
    let mut record = Record::default();

    let mut first = node.connection().await;
    record.record_agent_frames(&mut first, 1).await;
    record.send_node_frame(&first, 0, Frame::Welcome(welcome())).await;
    record.record_agent_frames(&mut first, 1).await;
    record.send_node_frame(&first, 1, attached(false)).await;
    record.send_node_frame(&first, 0, Frame::Ping(wire::Ping { number: 1 })).await;
    record.record_agent_frames(&mut first, 1).await;
    // Send a small call, a large call that needs credit in both directions, and a call that is
    // refused.
    record.send_node_frame(&first, 1, call(1, "echo", "short")).await;
    record.record_agent_frames(&mut first, 1).await;
    record.send_node_frame(&first, 1, call(2, "echo", "a payload of thirty characters")).await;
    record.record_agent_frames(&mut first, 1).await;
    record.send_node_frame(&first, 1, chunk(2, "rty characters")).await;
    record.record_agent_frames(&mut first, 1).await;
    record.send_node_frame(&first, 1, credit(2)).await;
    record.record_agent_frames(&mut first, 1).await;
    record.send_node_frame(&first, 1, call(3, "play", "")).await;
    record.record_agent_frames(&mut first, 1).await;

    // Drop the connection. The agent reconnects and replays its results.
    drop(first);
    let mut second = node.connection().await;
    record.record_agent_frames(&mut second, 1).await;
    record.send_node_frame(&second, 0, Frame::Welcome(welcome())).await;
    record.record_agent_frames(&mut second, 1).await;
    record.send_node_frame(&second, 1, attached(true)).await;
    record.record_agent_frames(&mut second, 2).await;
    record.send_node_frame(&second, 1, credit(0)).await;
    record.record_agent_frames(&mut second, 1).await;
    tokio::join!(agent.shutdown(), async {
        assert!(matches!(second.next().await, (1, attach_request::Frame::Stopping(_))));
        record.record_agent_frames(&mut second, 1).await;
        drop(second);
    });

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto/session/released/conversation.txt");
    if std::env::var_os("UPDATE_GOLDEN").is_some() && !path.exists() {
        fs::write(&path, &record.0).expect("failed to write the recording");
    }
    let recorded = fs::read_to_string(&path).expect("failed to read the recording");
    for (number, (now, recorded)) in (1..).zip(record.0.lines().zip(recorded.lines())) {
        assert_eq!(now, recorded, "frame {number} differs from the recording");
    }
    assert_eq!(record.0.lines().count(), recorded.lines().count());
}
