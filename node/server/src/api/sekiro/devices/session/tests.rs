use bytes::Bytes;
use rollcall_proto::device::{
    Attached, Call, Cancel, CloseCode, GoAway, Ping, RefusedReason, Superseded, attach_request,
};

use super::*;
use crate::api::sekiro::{
    envelope::{self, Envelope},
    marks::{CallMark, FollowUp, lost},
};

/// Drives a session as both the device and the node.
struct Harness {
    session: Session,
    now: Instant,
}

impl Harness {
    fn new(capacity: u32, unknown_actions: UnknownActions) -> Self {
        let registration = Registration { group: "demo".to_owned(), client_id: "phone-1".to_owned() };
        let mut harness = Self {
            session: Session::new(registration, capacity, 16 << 20, unknown_actions, 7),
            now: Instant::now(),
        };
        let mut effects = Effects::default();
        harness.session.begin(&mut effects);
        let [_, attach] = &effects.frames[..] else { panic!("{effects:?}") };
        let Some(Frame::Attach(attach)) = &attach.frame else { panic!("{attach:?}") };
        assert_eq!((attach.device_id.as_str(), attach.attach_number), ("demo/phone-1", 1));
        harness.node(NodeFrame::Attached(Attached { epoch: 5, ..Attached::default() }));
        harness
    }

    fn node(&mut self, frame: NodeFrame) -> Effects {
        let mut effects = Effects::default();
        self.session.frame(AttachResponse { slot: SLOT, frame: Some(frame) }, self.now, &mut effects);
        effects
    }

    fn device(&mut self, message: FromDevice) -> Effects {
        let mut effects = Effects::default();
        self.session.message(message, self.now, &mut effects);
        effects
    }

    fn after(&mut self, time: Duration, is_free: bool) -> Effects {
        self.now += time;
        let mut effects = Effects::default();
        self.session.tick(|| is_free, self.now, &mut effects);
        effects
    }

    /// Sends a call. If `mark` is set, the call appears to come from a Sekiro caller.
    fn call(&mut self, tag: u64, payload: &str, mark: Option<&CallMark>) -> Effects {
        let call = Call {
            tag,
            epoch: 5,
            token: Bytes::from_static(b"token"),
            group: "demo".to_owned(),
            action: "echo".to_owned(),
            payload: Bytes::copy_from_slice(payload.as_bytes()),
            payload_bytes: payload.len() as u64,
            metadata: mark.map(|mark| mark.headers().into_parts().1).unwrap_or_default(),
            ..Call::default()
        };
        self.node(NodeFrame::Call(Box::new(call)))
    }
}

/// Returns the single frame sent to the node.
fn frame(effects: Effects) -> attach_request::Frame {
    let [AttachRequest { frame: Some(frame), .. }] = &effects.frames[..] else { panic!("{effects:?}") };
    frame.clone()
}

/// Returns the payload and the error of the single result.
fn result(effects: Effects) -> (String, String) {
    let Frame::Result(result) = frame(effects) else { panic!("expected a result frame") };
    let error = result.error.map(|error| error.message).unwrap_or_default();
    (String::from_utf8_lossy(&result.payload).into_owned(), error)
}

/// Returns the sequence number and parameters of the single call sent to the device.
fn called(effects: Effects) -> (i32, String) {
    let [ToDevice::Call(number, parameters)] = &effects.messages[..] else { panic!("{effects:?}") };
    (*number, parameters.clone())
}

fn answer(data: &'static str) -> DeviceReply {
    let data = Envelope { data: Some(Bytes::from(data)), ..Envelope::default() }.encode();
    DeviceReply::Packet { content_type: envelope::CONTENT_TYPE.to_owned(), data }
}

#[test]
fn call_parameters_always_include_group_and_action() {
    let mut harness = Harness::new(15, UnknownActions::Undetermined);
    for (number, payload, expected) in [
        (2, r#"{"group":"demo","action":"echo","b":1.0}"#, r#"{"group":"demo","action":"echo","b":1.0}"#),
        (3, r#"{"b":1,"__sekiro_seq__":9}"#, r#"{"b":1,"group":"demo","action":"echo"}"#),
        (4, "hello", r#"{"data":"hello","group":"demo","action":"echo"}"#),
        (5, "[1]", r#"{"data":[1],"group":"demo","action":"echo"}"#),
        (6, "", r#"{"group":"demo","action":"echo"}"#),
    ] {
        assert_eq!(called(harness.call(1, payload, None)), (number, expected.to_owned()));
    }
    assert_eq!(result(harness.device(FromDevice::Reply(4, answer("\"hi\""), false))).0, "\"hi\"");
    assert_eq!(
        harness.device(FromDevice::Reply(4, answer("1"), false)),
        Effects::default(),
        "duplicate reply should be ignored"
    );
}

#[test]
fn sekiro_callers_get_number_of_lost_or_late_call() {
    let mut harness = Harness::new(15, UnknownActions::Undetermined);
    let (late, lost_call) = (CallMark::new(), CallMark::new());
    harness.call(1, "{}", Some(&late));
    harness.call(2, "{}", Some(&lost_call));
    harness.call(3, "{}", None);
    assert!(matches!(
        frame(harness.node(NodeFrame::Cancel(Cancel { tag: 1, ..Cancel::default() }))),
        Frame::Cancelled(_)
    ));
    assert_eq!(result(harness.call(4, "", Some(&late.asking(FollowUp::Number)))).0, "2");
    assert_eq!(result(harness.call(5, "", Some(&lost_call.asking(FollowUp::Number)))).0, "0");
    let mut effects = Effects::default();
    harness.session.lost(&mut effects);
    assert_eq!(
        result(effects).1,
        lost(3),
        "session should fail only the Sekiro caller's call and leave the other to the node"
    );
}

#[test]
fn call_number_lookup_is_refused_for_unresponsive_device() {
    let mut harness = Harness::new(15, UnknownActions::Undetermined);
    let mark = CallMark::new();
    for tag in 1..4 {
        harness.call(tag, "{}", Some(&mark));
        harness.node(NodeFrame::Cancel(Cancel { tag, ..Cancel::default() }));
    }
    let Frame::Refused(refused) = frame(harness.call(9, "", Some(&mark.asking(FollowUp::Number)))) else {
        panic!("expected the lookup to be refused")
    };
    assert_eq!((refused.reason(), refused.message.as_str()), (RefusedReason::ActionUnknown, "2"));
}

#[test]
fn multipart_reply_is_streamed_or_joined() {
    let mut harness = Harness::new(15, UnknownActions::Undetermined);
    let part =
        |text: &'static str| DeviceReply::Packet { content_type: "text/plain".to_owned(), data: text.into() };
    let (mark, more) = (CallMark::new(), FromDevice::Reply);
    harness.call(1, "{}", Some(&mark));
    harness.call(2, "{}", None);
    assert_eq!(result(harness.device(more(2, part("a"), true))).0, "a");
    assert_eq!(harness.device(more(3, part("x"), true)), Effects::default());
    assert_eq!(result(harness.device(more(3, part("y"), false))).0, "xy");
    let next = mark.asking(FollowUp::Part);
    // Either the request or the part may arrive first.
    assert_eq!(harness.call(3, "", Some(&next)), Effects::default());
    assert_eq!(result(harness.device(more(2, part("b"), true))).0, "b");
    assert_eq!(harness.device(more(2, part("c"), false)), Effects::default());
    assert_eq!(result(harness.call(4, "", Some(&next))).0, "c");
    assert!(
        !result(harness.call(5, "", Some(&next))).1.is_empty(),
        "requesting a part after the last should fail"
    );
    assert!(!harness.session.has_timers());
}

#[test]
fn superseded_device_reattaches_once_its_id_is_free() {
    let mut harness = Harness::new(15, UnknownActions::Answered);
    assert!(!harness.session.has_timers(), "idle device should have no timers");
    harness.node(NodeFrame::Superseded(Superseded::default()));
    for _ in 0..9 {
        assert_eq!(harness.after(Duration::from_secs(2), false), Effects::default());
    }
    let Frame::Attach(attach) = frame(harness.after(Duration::from_secs(2), true)) else {
        panic!("expected an attach frame")
    };
    assert_eq!(attach.attach_number, 2);
}

#[test]
fn refused_attach_retries_with_backoff_on_same_connection() {
    let mut harness = Harness::new(15, UnknownActions::Answered);
    let refused = |code: CloseCode| {
        NodeFrame::AttachRefused(device::AttachRefused {
            code: code.into(),
            ..device::AttachRefused::default()
        })
    };
    let mut waited = Vec::new();
    for _ in 0..8 {
        assert_eq!(harness.node(refused(CloseCode::Forbidden)), Effects::default());
        let seconds =
            (1..).find(|_| !harness.after(Duration::from_secs(1), false).frames.is_empty()).unwrap();
        waited.push(seconds);
    }
    assert!(waited.is_sorted() && waited[0] <= 2 && (30..=60).contains(&waited[7]), "{waited:?}");
    assert!(
        harness.node(refused(CloseCode::Unavailable)).ends,
        "connection should close so that the device can try another node"
    );
}

#[test]
fn leaving_device_completes_calls_in_flight() {
    for by_itself in [true, false] {
        let mut harness = Harness::new(15, UnknownActions::Answered);
        harness.call(1, "{}", None);
        let go_away = GoAway { code: CloseCode::GoingAway.into(), ..GoAway::default() };
        let left = if by_itself {
            harness.device(FromDevice::Leaving)
        } else {
            harness.node(NodeFrame::GoAway(go_away))
        };
        assert_eq!(left, Effects::default());
        let Frame::Refused(refused) = frame(harness.call(2, "{}", None)) else {
            panic!("expected the new call to be refused")
        };
        assert_eq!(refused.reason(), RefusedReason::Stopping);
        let last = harness.device(FromDevice::Reply(2, answer("1"), false));
        assert!(matches!(last.frames[1].frame, Some(Frame::Detach(_))));
        assert_eq!(
            last.ends, !by_itself,
            "session should close the connection only if the node initiated the drain"
        );
        assert!(harness.after(Duration::from_secs(15), false).ends);
    }
}

#[test]
fn health_call_is_sent_as_unknown_action() {
    let health = |tag| {
        NodeFrame::Call(Box::new(Call { tag, action: "rollcall.health".to_owned(), ..Call::default() }))
    };
    let mut harness = Harness::new(15, UnknownActions::Undetermined);
    assert_eq!(
        called(harness.node(health(1))),
        (2, r#"{"group":"demo","action":"rollcall.health"}"#.to_owned())
    );
    let Frame::Refused(refused) = frame(harness.after(Duration::from_secs(2), false)) else {
        panic!("expected the health call to be refused")
    };
    assert_eq!(
        refused.reason(),
        RefusedReason::ActionUnknown,
        "missing reply should not count as a health failure yet"
    );
    harness.node(health(2));
    let unknown = DeviceReply::Page(r#"{"status":-1,"message":"unknown action"}"#.to_owned());
    assert_eq!(
        result(harness.device(FromDevice::Reply(3, unknown, false))).1,
        "",
        "error reply should count as healthy"
    );
    harness.node(health(3));
    assert_eq!(
        harness.after(Duration::from_secs(2), false),
        Effects::default(),
        "missing reply should count once the device has replied to a health call"
    );
}

#[test]
fn single_capacity_device_gets_one_message_at_a_time() {
    let mut harness = Harness::new(1, UnknownActions::Undetermined);
    let ping = || NodeFrame::Ping(Ping { number: 9 });
    assert_eq!(harness.node(ping()).messages, [ToDevice::Heartbeat]);
    assert_eq!(harness.call(1, "{}", None), Effects::default());
    let answered = harness.device(FromDevice::Heartbeat);
    assert!(matches!(answered.frames[0].frame, Some(Frame::Pong(Pong { number: 9 }))));
    assert!(matches!(answered.messages[..], [ToDevice::Call(2, _)]));
    assert!(
        matches!(frame(harness.node(ping())), Frame::Pong(_)),
        "session should reply to pings itself while a call runs"
    );
    assert_eq!(harness.node(NodeFrame::Cancel(Cancel { tag: 1, ..Cancel::default() })), Effects::default());
    let last = harness.device(FromDevice::Reply(2, answer("1"), false));
    assert!(
        matches!(frame(last), Frame::Cancelled(_)),
        "late reply should release the cancelled call's capacity"
    );
}

fn text_part(data: impl Into<Bytes>) -> DeviceReply {
    DeviceReply::Packet { content_type: "text/plain".to_owned(), data: data.into() }
}

fn first_of_two(number: i32, bytes: usize) -> FromDevice {
    FromDevice::Fragment(number, Fragment { index: 0, total: 2, content: vec![b' '; bytes] })
}

#[test]
fn fragments_are_freed_when_their_call_ends() {
    let mut harness = Harness::new(15, UnknownActions::Answered);
    let kept = allocation_counter::measure(|| {
        for number in 2..1_000 {
            assert_eq!(harness.device(first_of_two(number + 5_000, 5_000)), Effects::default());
            harness.call(1, "{}", None);
            harness.device(first_of_two(number, 5_000));
            harness.node(NodeFrame::Cancel(Cancel { tag: 1, ..Cancel::default() }));
        }
    });
    assert!(kept.bytes_current < 5_000, "{kept:?}");
}

#[test]
fn incomplete_replies_share_one_buffer_per_device() {
    const BYTES: usize = 15 << 20;
    let mut harness = Harness::new(15, UnknownActions::Answered);
    for tag in 2..8 {
        harness.call(tag, "{}", None);
    }
    for number in [2, 3] {
        assert_eq!(harness.device(first_of_two(number, BYTES)), Effects::default());
        let part = FromDevice::Reply(number + 2, text_part(vec![0; BYTES]), true);
        assert_eq!(harness.device(part), Effects::default());
    }
    assert_eq!(result(harness.device(first_of_two(6, BYTES))).1, replies::BUFFER_FULL);
    harness.node(NodeFrame::Cancel(Cancel { tag: 2, ..Cancel::default() }));
    assert_eq!(harness.device(first_of_two(7, BYTES)), Effects::default());
}

#[test]
fn unfinished_stream_count_is_bounded() {
    let mut harness = Harness::new(15, UnknownActions::Undetermined);
    let mut number = 1;
    let mut begin = |harness: &mut Harness| {
        number += 1;
        harness.call(1, "{}", Some(&CallMark::new()));
        result(harness.device(FromDevice::Reply(number, text_part("a"), true))).1
    };
    for _ in 0..parts::MAX_STREAMS {
        assert_eq!(begin(&mut harness), "");
    }
    assert!(begin(&mut harness).contains("1024 unfinished"));
    harness.after(Duration::from_secs(30), false);
    assert_eq!(begin(&mut harness), "");
}

#[test]
fn empty_parts_count_against_stream_limit() {
    let mut harness = Harness::new(15, UnknownActions::Undetermined);
    let mark = CallMark::new();
    harness.call(1, "{}", Some(&mark));
    let problem =
        (0..200_000).find_map(|_| harness.device(FromDevice::Reply(2, text_part(""), true)).problem);
    assert_eq!(result(harness.call(2, "", Some(&mark.asking(FollowUp::Part)))).1, problem.unwrap());
}

#[test]
fn stream_with_lost_part_fails() {
    let mut harness = Harness::new(15, UnknownActions::Undetermined);
    let mark = CallMark::new();
    for (number, mark) in [(2, None), (3, None), (4, Some(&mark))] {
        harness.call(1, "{}", mark);
        harness.device(FromDevice::Reply(number, text_part("a"), true));
    }
    assert_eq!(result(harness.device(FromDevice::GivenUp(2))).1, parts::GIVEN_UP);
    assert_eq!(result(harness.device(FromDevice::Unreadable(3, "bad gzip".to_owned()))).1, "bad gzip");
    harness.device(FromDevice::Unreadable(4, "bad gzip".to_owned()));
    harness.device(FromDevice::Reply(4, text_part("c"), false));
    assert_eq!(result(harness.call(2, "", Some(&mark.asking(FollowUp::Part)))).1, "bad gzip");
}

#[test]
fn envelope_stream_is_joined_for_rollcall_caller() {
    let mut harness = Harness::new(15, UnknownActions::Undetermined);
    harness.call(1, "{}", None);
    harness.device(FromDevice::Reply(2, answer("[1]"), true));
    harness.device(FromDevice::Reply(2, answer("[2]"), true));
    assert_eq!(result(harness.device(FromDevice::Reply(2, answer(""), false))).0, "[1][2]");
}

#[test]
fn streams_and_cancelled_calls_take_linear_work() {
    let run = |count: &i32| {
        let mut harness = Harness::new(15, UnknownActions::Undetermined);
        let mark = CallMark::new();
        harness.call(1, "{}", Some(&mark));
        harness.call(2, "{}", None);
        for _ in 0..*count {
            harness.device(FromDevice::Reply(2, text_part("part"), true));
            harness.device(FromDevice::Reply(3, text_part("part"), true));
            harness.call(3, "{}", Some(&mark));
            harness.node(NodeFrame::Cancel(Cancel { tag: 3, ..Cancel::default() }));
        }
        for _ in 0..*count {
            harness.call(4, "", Some(&mark.asking(FollowUp::Part)));
            harness.call(5, "", Some(&mark.asking(FollowUp::Number)));
        }
    };
    crate::scaling::assert_linear("session", 100, |count| count.try_into().unwrap(), run);
}

#[test]
fn attach_refusal_reason_is_reported() {
    let mut harness = Harness::new(15, UnknownActions::Answered);
    let refused = device::AttachRefused {
        code: CloseCode::Invalid.into(),
        message: "the id is too long".to_owned(),
        ..device::AttachRefused::default()
    };
    let effects = harness.node(NodeFrame::AttachRefused(refused));
    assert!(effects.ends);
    assert_eq!(effects.problem.as_deref(), Some("the id is too long (CLOSE_CODE_INVALID)"));
}
