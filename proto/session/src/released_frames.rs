//! Pins the wire format to the bytes in `released/frames.txt`, which released agents and nodes use.
//!
//! The file has one line per frame type, with all fields set: a name and the encoded frame in hex.
//! Lines are added for new frames and never changed. `UPDATE_GOLDEN=1` writes missing lines.

use std::{collections::BTreeMap, fmt::Debug, fs, path::Path};

use bytes::Bytes;
use prost::Message;

use crate::messages::{attach_request as up, attach_response as down, *};

const SLOT: u32 = 300;

fn duration() -> Option<prost_types::Duration> {
    Some(prost_types::Duration { seconds: 70_000, nanos: 500_000_000 })
}

fn token(name: &str) -> Bytes {
    Bytes::from(name.as_bytes().to_vec())
}

fn profile() -> Option<Profile> {
    Some(Profile {
        groups: vec!["sign".into(), "hz".into()],
        // Only one entry, because the order of map entries is unspecified.
        labels: [("site".to_owned(), "hz1".to_owned())].into(),
        actions: vec!["echo".into(), "show".into()],
        capacity: 65_536,
        ..Profile::default()
    })
}

/// One frame of each type that agents send.
fn up_frames() -> Vec<up::Frame> {
    use up::Frame;
    vec![
        Frame::Hello(Hello {
            protocol_min: 1,
            protocol_max: 2,
            agent: "agent/0.1.0".into(),
            credit: true,
            ..Hello::default()
        }),
        Frame::Attach(Attach {
            namespace: "blue".into(),
            device_id: "phone-1".into(),
            instance: u64::MAX,
            attach_number: 3,
            profile: profile(),
            cluster_id: "k".into(),
            newest_epoch: 1 << 40,
            resume_token: token("resume"),
            running: vec![token("runs"), token("runs too")],
            finished: vec![token("finished")],
            gone: vec![token("gone")],
            lists_all: true,
            stopping: false,
        }),
        Frame::Update(Update { update_number: 4, profile: profile() }),
        Frame::Detach(Detach { reason: "stopping".into() }),
        Frame::Result(Box::new(Result {
            tag: 5,
            token: token("call"),
            epoch: 6,
            payload: token("first part"),
            payload_bytes: 70_000,
            content_type: "text/plain".into(),
            metadata: [("key".to_owned(), "value".to_owned())].into(),
            error: Some(HandlerError { message: "broken".into(), ..Default::default() }),
        })),
        Frame::Chunk(Chunk { tag: 5, data: token("part"), last: true }),
        Frame::Credit(Credit { tag: 5, bytes: 70_000, messages: 1 }),
        Frame::Cancelled(Cancelled { tag: 5, executed: true, token: token("call") }),
        Frame::Refused(Refused {
            tag: 5,
            reason: RefusedReason::ReplyLost.into(),
            message: "given up".into(),
        }),
        Frame::Pong(Pong { number: 7 }),
        Frame::Ack(Ack { clock_millis: 70_000 }),
        Frame::Event(Event {
            name: "door".into(),
            payload: token("open"),
            // The other fields were added after the frame was recorded, so they must keep their defaults.
            ..Event::default()
        }),
        Frame::Credentials(Credentials { token: "secret".into() }),
        Frame::Started(Started { tag: 5 }),
        Frame::Streams(Streams { open: 2, tunnel_capacity: 0 }),
        Frame::AckRequest(AckRequest {}),
        Frame::Stopping(Stopping {}),
        Frame::Missing(Missing { tokens: vec!["call".into()], epoch: 6 }),
    ]
}

/// One frame of each type that nodes send.
fn down_frames() -> Vec<down::Frame> {
    use down::Frame;
    vec![
        Frame::Welcome(Welcome {
            protocol: 1,
            node: "n1".into(),
            cluster_id: "k".into(),
            heartbeat_interval: duration(),
            max_payload_bytes: 1 << 34,
            chunk_bytes: 65_536,
            max_slots: 1_024,
            device_addrs: vec!["n1:7401".into(), "n2:7401".into()],
            resume_window: duration(),
            credit: true,
            // These fields were added after the frame was recorded, so they must keep their defaults.
            events: false,
            streams: false,
            acks: false,
        }),
        Frame::Attached(Attached {
            cluster_id: "k".into(),
            epoch: 1 << 40,
            resume_token: token("resume"),
            resumed: true,
            replay: true,
            next_event: 0,
        }),
        Frame::AttachRefused(AttachRefused {
            code: CloseCode::Overloaded.into(),
            message: "full".into(),
            retry_after: duration(),
            try_addrs: vec!["n2:7401".into()],
        }),
        Frame::Call(Box::new(Call {
            tag: 5,
            token: token("call"),
            epoch: 6,
            action: "echo".into(),
            request_id: "r".into(),
            remaining: duration(),
            payload: token("first part"),
            payload_bytes: 70_000,
            content_type: "text/plain".into(),
            metadata: [("key".to_owned(), "value".to_owned())].into(),
            idempotent: true,
            group: "sign".into(),
            // These fields were added after the frame was recorded, so they must keep their defaults.
            report_start: false,
            accept_gzip: false,
            caller: String::new(),
        })),
        Frame::Chunk(Chunk { tag: 5, data: token("part"), last: true }),
        Frame::Credit(Credit { tag: 5, bytes: 70_000, messages: 1 }),
        Frame::Window(Window { bytes: 70_000 }),
        Frame::Cancel(Cancel { tag: 5, token: token("call") }),
        Frame::Ping(Ping { number: 7 }),
        Frame::Superseded(Superseded { winner_epoch: 8, same_instance: true }),
        Frame::Reauth(Reauth { within: duration() }),
        Frame::GoAway(GoAway {
            code: CloseCode::GoingAway.into(),
            reconnect_after: duration(),
            prefer_addrs: vec!["n2:7401".into()],
            message: "drain".into(),
        }),
        Frame::Closed(Closed {
            code: CloseCode::TooSlow.into(),
            message: "does not read".into(),
            retry_after: duration(),
        }),
        Frame::Updated(Updated { update_number: 4 }),
        Frame::Ack(Ack { clock_millis: 70_000 }),
        Frame::AckRequest(AckRequest {}),
        Frame::Resend(Resend { tokens: vec!["call".into()], epoch: 6 }),
    ]
}

/// The match is exhaustive, so adding a frame type breaks the build until it is pinned here.
fn up_name(frame: &up::Frame) -> &'static str {
    match frame {
        up::Frame::Hello(_) => "agent Hello",
        up::Frame::Attach(_) => "agent Attach",
        up::Frame::Update(_) => "agent Update",
        up::Frame::Detach(_) => "agent Detach",
        up::Frame::Result(_) => "agent Result",
        up::Frame::Chunk(_) => "agent Chunk",
        up::Frame::Credit(_) => "agent Credit",
        up::Frame::Cancelled(_) => "agent Cancelled",
        up::Frame::Refused(_) => "agent Refused",
        up::Frame::Pong(_) => "agent Pong",
        up::Frame::Event(_) => "agent Event",
        up::Frame::Credentials(_) => "agent Credentials",
        up::Frame::Started(_) => "agent Started",
        up::Frame::Streams(_) => "agent Streams",
        up::Frame::AckRequest(_) => "agent AckRequest",
        up::Frame::Stopping(_) => "agent Stopping",
        up::Frame::Missing(_) => "agent Missing",
        up::Frame::Ack(_) => "agent Ack",
    }
}

fn down_name(frame: &down::Frame) -> &'static str {
    match frame {
        down::Frame::Welcome(_) => "node Welcome",
        down::Frame::Attached(_) => "node Attached",
        down::Frame::AttachRefused(_) => "node AttachRefused",
        down::Frame::Call(_) => "node Call",
        down::Frame::Chunk(_) => "node Chunk",
        down::Frame::Credit(_) => "node Credit",
        down::Frame::Cancel(_) => "node Cancel",
        down::Frame::Ping(_) => "node Ping",
        down::Frame::Superseded(_) => "node Superseded",
        down::Frame::Reauth(_) => "node Reauth",
        down::Frame::GoAway(_) => "node GoAway",
        down::Frame::Closed(_) => "node Closed",
        down::Frame::Updated(_) => "node Updated",
        down::Frame::Window(_) => "node Window",
        down::Frame::Ack(_) => "node Ack",
        down::Frame::Resend(_) => "node Resend",
        down::Frame::AckRequest(_) => "node AckRequest",
    }
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Vec<u8> {
    let digits = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).expect("invalid hexadecimal digits");
    (0..text.len()).step_by(2).map(digits).collect()
}

/// Asserts that `frame` encodes to the pinned bytes, and that those bytes decode to `frame`.
fn check<M: Message + Default + PartialEq + Debug>(
    released: &mut BTreeMap<String, String>,
    name: &str,
    frame: &M,
) {
    let encoded = to_hex(&frame.encode_to_vec());
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        released.entry(name.to_owned()).or_insert_with(|| encoded.clone());
    }
    let bytes = released.get(name).unwrap_or_else(|| panic!("{name} is missing from released/frames.txt"));
    assert_eq!(&encoded, bytes, "the encoding of {name} has changed");
    assert_eq!(
        &M::decode(&from_hex(bytes)[..]).expect("failed to decode the frame"),
        frame,
        "the decoding of {name} has changed"
    );
}

#[test]
fn released_agents_and_nodes_send_and_expect_the_same_bytes() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("released/frames.txt");
    let text = fs::read_to_string(&path).unwrap_or_default();
    let line = |line: &str| line.rsplit_once(' ').map(|(name, bytes)| (name.to_owned(), bytes.to_owned()));
    let mut released: BTreeMap<String, String> = text.lines().filter_map(line).collect();
    let lines = released.len();
    for frame in up_frames() {
        let name = up_name(&frame);
        check(&mut released, name, &AttachRequest { slot: SLOT, frame: Some(frame) });
    }
    for frame in down_frames() {
        let name = down_name(&frame);
        check(&mut released, name, &AttachResponse { slot: SLOT, frame: Some(frame) });
    }
    assert_eq!(
        released.len(),
        up_frames().len() + down_frames().len(),
        "the file should have one line per frame type"
    );
    if released.len() > lines {
        let text: String = released.iter().map(|(name, bytes)| format!("{name} {bytes}\n")).collect();
        fs::write(&path, text).expect("failed to write released/frames.txt");
    }
}
