//! Scripts for [`Session`]. The client's packets are written out byte by byte, so that they do not
//! depend on the codec under test.

mod backlog;
mod commands;
mod requests;

use bytes::Bytes;
use mqtt_proto::v5;
use rollcall_proto::device::{Attached, Call, Cancel, Chunk, Closed, Ping, Superseded};

use super::*;
use crate::limits::{MQTT_CANCELLED_CALL_TIMEOUT, MQTT_HEAD_BYTES, MQTT_REPEAT_AFTER, MQTT_SUBSCRIPTIONS};

const MAX_PAYLOAD_BYTES: usize = 100_000;
const PINGREQ: &[u8] = &[0xc0, 0];
const DISCONNECT: &[u8] = &[0xe0, 0];
const NOTHING: [&str; 0] = [];

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn packet(first_byte: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let mut packet = vec![first_byte];
    // A protobuf varint has the same format as MQTT's variable byte integer.
    prost::encoding::encode_varint(body.len() as u64, &mut packet);
    [packet, body].concat()
}

/// Builds a CONNECT with a keep-alive interval of 60 s and the will `gone`.
fn connect(level: u8, user_name: &str, properties: &[u8]) -> Vec<u8> {
    let properties = if level == 5 { [&[properties.len() as u8], properties].concat() } else { Vec::new() };
    let will = [&if level == 5 { vec![0] } else { Vec::new() }[..], &string("gone"), &string("")].concat();
    packet(
        0x10,
        &[&string("MQTT"), &[level, 0x86, 0, 60], &properties, &string("board"), &will, &string(user_name)],
    )
}

fn call(tag: u64, action: &str, payload: &[u8]) -> Box<Call> {
    Box::new(Call {
        tag,
        token: Bytes::from_static(b"token"),
        action: action.to_owned(),
        payload: Bytes::copy_from_slice(payload),
        payload_bytes: payload.len() as u64,
        ..Call::default()
    })
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

struct Script {
    session: Session,
    effects: Effects,
    now: Instant,
    /// The empty properties of a packet: one byte in MQTT 5, and none before.
    no_properties: &'static [u8],
}

impl Script {
    fn connecting(bytes: &[u8], instance: u64) -> Self {
        let mut decoder = Decoder::default();
        decoder.extend(bytes);
        let connect = decoder.connect().ok().flatten().unwrap();
        let is_v5 = connect.version == crate::api::mqtt::packet::Version::V5;
        let registration = Registration::of(&connect).unwrap();
        let options =
            Options { keep_alive: connect.keep_alive, max_payload_bytes: MAX_PAYLOAD_BYTES, instance };
        let now = Instant::now();
        let session = Session::new(connect, registration, decoder, options, now);
        Self { session, effects: Effects::default(), now, no_properties: if is_v5 { &[0] } else { &[] } }
    }

    fn attached(connect: &[u8]) -> Self {
        let mut script = Self::connecting(connect, 1);
        script.frame(NodeFrame::Attached(Attached::default()));
        script.effects = Effects::default();
        script
    }

    /// Returns an MQTT 3.1.1 device that has subscribed to all calls.
    fn subscribed(user_name: &str) -> Self {
        let mut script = Self::attached(&connect(4, user_name, &[]));
        script.subscribe("call/#");
        script.effects = Effects::default();
        script
    }

    fn frame(&mut self, frame: NodeFrame) {
        self.session.frame(AttachResponse { slot: SLOT, frame: Some(frame) }, self.now, &mut self.effects);
    }

    fn send(&mut self, bytes: &[u8]) {
        self.session.receive(bytes, self.now, &mut self.effects);
    }

    /// Subscribes with QoS 1.
    fn subscribe(&mut self, filter: &str) {
        self.send(&packet(0x82, &[&[0, 9], self.no_properties, &string(filter), &[1]]));
    }

    fn publish(&mut self, topic: &str, payload: &[u8]) {
        self.send(&packet(0x30, &[&string(topic), self.no_properties, payload]));
    }

    /// Passes a call to an MQTT 3.1.1 device, and returns the ID that the device receives.
    fn deliver(&mut self, call: Box<Call>) -> String {
        self.frame(NodeFrame::Call(call));
        let output = self.output();
        assert_eq!((output[0], &output[4..9]), (0x30, &b"call/"[..]), "{output:?}");
        String::from_utf8(output[9..21].to_vec()).unwrap()
    }

    fn cancel(&mut self, tag: u64) {
        self.frame(NodeFrame::Cancel(Cancel { tag, ..Cancel::default() }));
    }

    /// Advances the time, and runs each timer when it is due.
    fn wait(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(deadline) = self.session.deadline().filter(|deadline| *deadline <= end) {
            self.now = self.now.max(deadline);
            self.session.tick(self.now, &mut self.effects);
            assert!(self.session.deadline().is_none_or(|next| next > self.now), "timer would spin");
        }
        self.now = end;
    }

    fn output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.effects.output)
    }

    fn output_v5(&mut self) -> v5::Packet {
        v5::Packet::decode(&self.output()).unwrap().unwrap()
    }

    /// Takes the frames for the router, except for pongs, and describes them.
    fn frames(&mut self) -> Vec<String> {
        let describe = |request: AttachRequest| {
            Some(match request.frame? {
                Frame::Result(result) => match result.error {
                    Some(error) => format!("{} failed: {}", result.tag, error.message),
                    None => format!(
                        "{} replied {} of {} bytes",
                        result.tag,
                        result.payload.len(),
                        result.payload_bytes
                    ),
                },
                Frame::Refused(refused) => format!("{} refused: {:?}", refused.tag, refused.reason()),
                Frame::Cancelled(cancelled) => {
                    format!("{} cancelled, executed: {}", cancelled.tag, cancelled.executed)
                }
                Frame::Attach(attach) => format!("attach {}", attach.attach_number),
                _ => return None,
            })
        };
        let events = self.effects.events.drain(..).map(|frame| match frame {
            IncomingFrame::Event(_, incoming) => format!("event {}", incoming.event.name),
            other => panic!("{other:?}"),
        });
        self.effects.frames.drain(..).filter_map(describe).chain(events).collect()
    }

    fn cause(&self) -> Option<DisconnectCause> {
        match self.effects.end.as_ref()? {
            End::Disconnected(cause, _) => Some(*cause),
            End::Refused(refusal) => panic!("{refusal:?}"),
        }
    }
}

#[test]
fn packets_sent_ahead_of_connack_take_effect_only_after_the_attach() {
    let bytes = [connect(4, "boards", &[]), packet(0x30, &[&string("door")]), DISCONNECT.to_vec()].concat();
    let mut accepted = Script::connecting(&bytes, 1);
    accepted.frame(NodeFrame::Attached(Attached::default()));
    assert_eq!(accepted.output(), [0x20, 2, 0, 0]);
    assert_eq!(accepted.frames(), ["event door"]);
    assert_eq!(accepted.cause(), Some(DisconnectCause::Left));

    let mut refused = Script::connecting(&bytes, 1);
    let forbidden = AttachRefused { code: CloseCode::Forbidden.into(), ..AttachRefused::default() };
    refused.frame(NodeFrame::AttachRefused(forbidden));
    assert_eq!(refused.output(), [0x20, 2, 0, 5]);
    assert_eq!(refused.frames(), NOTHING, "neither the event nor the will may be published");
}

#[test]
fn new_epoch_sends_no_second_connack() {
    let mut script = Script::subscribed("boards");
    script.frame(NodeFrame::Attached(Attached { epoch: 9, ..Attached::default() }));
    assert!(script.output().is_empty());
}

#[test]
fn overloaded_attach_is_retried_for_a_limited_time() {
    let mut script = Script::connecting(&connect(4, "boards", &[]), 1);
    let retry_after = seconds(3).try_into().ok();
    let overloaded =
        AttachRefused { code: CloseCode::Overloaded.into(), retry_after, ..AttachRefused::default() };
    script.session.begin(&mut script.effects);
    script.frame(NodeFrame::AttachRefused(overloaded.clone()));
    script.wait(seconds(3));
    assert_eq!(script.frames(), ["attach 1", "attach 2"]);
    script.frame(NodeFrame::AttachRefused(overloaded));
    assert_eq!(script.output(), [0x20, 2, 0, 3]);
}

#[test]
fn each_call_ends_with_its_first_result() {
    let mut script = Script::subscribed("boards?capacity=3");
    let ids = [1, 2, 3].map(|tag| script.deliver(call(tag, "upper", b"hi")));
    script.publish(&format!("busy/{}", ids[2]), b"");
    script.publish(&format!("error/{}", ids[1]), b"no paper");
    script.publish(&format!("reply/{}", ids[0]), b"HI");
    assert_eq!(script.frames(), ["3 refused: Busy", "2 failed: no paper", "1 replied 2 of 2 bytes"]);
    script.publish(&format!("reply/{}", ids[1]), b"again");
    assert_eq!(script.frames(), NOTHING);
    assert!(matches!(script.effects.ignored[..], [(Ignored::Reply, _)]));
    assert!(script.session.calls.is_none(), "an idle session should hold no call table");
}

#[test]
fn reply_from_an_earlier_connection_matches_no_call() {
    let old_id = Script::subscribed("boards").deliver(call(1, "upper", b""));
    let mut script = Script::connecting(&connect(4, "boards", &[]), 0x1234_5678_9abc);
    script.frame(NodeFrame::Attached(Attached::default()));
    script.subscribe("#");
    script.output();
    script.deliver(call(1, "upper", b""));
    script.publish(&format!("reply/{old_id}"), b"stale");
    assert_eq!(script.frames(), NOTHING);
}

#[test]
fn idempotent_call_keeps_its_id_and_is_not_repeated_while_it_runs() {
    let attempt = |tag, payload| {
        Box::new(Call { idempotent: true, request_id: "r".into(), ..*call(tag, "a", payload) })
    };
    let mut script = Script::subscribed("boards?capacity=4");
    let id = script.deliver(attempt(1, b"x"));
    assert_eq!(Script::subscribed("boards").deliver(attempt(7, b"x")), id);
    assert_ne!(script.deliver(attempt(2, b"y")), id);
    script.cancel(1);
    script.frame(NodeFrame::Call(attempt(3, b"x")));
    assert!(script.output().is_empty());
    script.wait(MQTT_CANCELLED_CALL_TIMEOUT);
    script.publish(&format!("reply/{id}"), b"");
    assert_eq!(script.frames(), ["1 cancelled, executed: true", "3 replied 0 of 0 bytes"]);
}

fn idempotent(tag: u64) -> Box<Call> {
    Box::new(Call { idempotent: true, request_id: "r".into(), ..*call(tag, "a", b"") })
}

#[test]
fn missed_idempotent_call_is_published_again_despite_frequent_retries() {
    let mut script = Script::subscribed("boards?capacity=4");
    let id = script.deliver(idempotent(1));
    script.cancel(1);
    script.wait(MQTT_REPEAT_AFTER / 2);
    script.frame(NodeFrame::Call(idempotent(2)));
    script.cancel(2);
    script.wait(MQTT_REPEAT_AFTER / 2);
    assert_eq!(script.deliver(idempotent(3)), id);
}

#[test]
fn result_of_an_idempotent_call_answers_its_retries_even_if_it_was_late() {
    for delay in [seconds(1), MQTT_CANCELLED_CALL_TIMEOUT] {
        let mut script = Script::subscribed("boards");
        let id = script.deliver(idempotent(1));
        script.cancel(1);
        script.wait(delay);
        script.publish(&format!("reply/{id}"), b"ok");
        script.frame(NodeFrame::Call(idempotent(2)));
        assert_eq!(script.frames(), ["1 cancelled, executed: true", "2 replied 2 of 2 bytes"]);
        assert!(script.output().is_empty() && script.effects.ignored.is_empty());
        for _ in 0..2 {
            script.wait(rollcall_session::limits::IDEMPOTENT_FOR / 2);
            script.send(PINGREQ);
        }
        script.output();
        assert_eq!(script.deliver(idempotent(3)), id);
    }
}

#[test]
fn slow_call_keeps_its_result_despite_busy_and_other_calls() {
    let mut script = Script::subscribed("boards?capacity=2");
    let id = script.deliver(idempotent(1));
    script.cancel(1);
    script.wait(MQTT_REPEAT_AFTER);
    script.deliver(idempotent(2));
    script.publish(&format!("busy/{id}"), b"");
    for tag in 3..50 {
        let other = script.deliver(Box::new(Call { request_id: format!("r{tag}"), ..*idempotent(tag) }));
        script.publish(&format!("reply/{other}"), &[0; 3_000]);
    }
    script.publish(&format!("reply/{id}"), &[0; 70_000]);
    script.frame(NodeFrame::Call(idempotent(50)));
    assert_eq!(script.frames().last().unwrap(), "50 replied 70000 of 70000 bytes");
}

#[test]
fn retry_runs_after_busy_but_not_after_a_result_that_was_too_large_to_retain() {
    let mut script = Script::subscribed("boards");
    let id = script.deliver(idempotent(1));
    script.publish(&format!("busy/{id}"), b"");
    script.deliver(idempotent(2));
    script.publish(&format!("reply/{id}"), &[0; MAX_PAYLOAD_BYTES]);
    script.frame(NodeFrame::Call(idempotent(3)));
    assert_eq!(
        script.frames(),
        ["1 refused: Busy", "2 replied 100000 of 100000 bytes", "3 refused: ReplyLost"]
    );
}

#[test]
fn client_that_should_reconnect_gets_no_disconnect_packet() {
    let mut script = Script::attached(&connect(5, "boards", &[]));
    script.frame(NodeFrame::GoAway(GoAway { code: CloseCode::GoingAway.into(), ..GoAway::default() }));
    assert_eq!((script.cause(), script.output()), (Some(DisconnectCause::SentAway), Vec::new()));
}

#[test]
fn stale_results_do_not_end_a_later_attempt() {
    let id = Script::subscribed("boards").deliver(idempotent(1));
    let mut script = Script::subscribed("boards");
    let large = packet(0x30, &[&string(&format!("reply/{id}")), &[0; MAX_PAYLOAD_BYTES]]);
    script.send(&large[..100]);
    script.deliver(idempotent(2));
    script.send(&large[100..]);
    let resent_with_qos_1 = 0x3a;
    script.send(&packet(resent_with_qos_1, &[&string(&format!("busy/{id}")), &[0, 1]]));
    assert_eq!(script.frames(), NOTHING);
    script.publish(&format!("reply/{id}"), b"ok");
    assert_eq!(script.frames(), ["2 replied 2 of 2 bytes"]);
}

#[test]
fn new_device_asks_the_router_to_wait_for_its_subscriptions() {
    let mut script = Script::attached(&connect(4, "boards?capacity=3", &[]));
    let size = rollcall_router::CallSize::new(0, "", std::iter::empty());
    let wait =
        |script: &Script, action| script.session.call_filter()?.mismatch(action, size)?.subscribe_deadline;
    let deadline = Some(script.now + MQTT_SUBSCRIBE_WAIT);
    assert_eq!(wait(&script, "led"), deadline);
    script.frame(NodeFrame::Call(call(1, "led", b"")));
    script.subscribe("call/+/led");
    assert_eq!((wait(&script, "led"), wait(&script, "fan")), (None, deadline));
    script.frame(NodeFrame::Call(call(2, "fan", b"")));
    assert_eq!(script.frames(), ["1 refused: Stopping", "2 refused: ActionUnknown"]);
}

#[test]
fn undelivered_calls_are_refused_when_the_client_leaves() {
    let mut script = Script::subscribed("boards");
    script.frame(NodeFrame::Call(Box::new(Call { payload_bytes: 9, ..*call(1, "led", b"part") })));
    script.send(DISCONNECT);
    assert_eq!(script.frames(), ["1 refused: Stopping"]);
}

#[test]
fn subscriptions_are_bounded() {
    let mut script = Script::attached(&connect(4, "boards", &[]));
    (0..MQTT_SUBSCRIPTIONS).for_each(|number| script.subscribe(&format!("call/+/{number}")));
    script.output();
    script.subscribe("call/+/0");
    script.subscribe("call/+/more");
    assert_eq!(script.output(), [0x90, 3, 0, 9, 0, 0x90, 3, 0, 9, 0x80]);
}

#[test]
fn cancelled_call_occupies_the_device_until_its_reply_or_a_timeout() {
    let mut script = Script::subscribed("boards?capacity=2");
    let id = script.deliver(call(1, "a", b""));
    script.deliver(call(2, "a", b""));
    script.cancel(1);
    script.cancel(2);
    script.wait(MQTT_CANCELLED_CALL_TIMEOUT - seconds(1));
    assert_eq!(script.frames(), NOTHING);
    script.publish(&format!("reply/{id}"), b"late");
    script.wait(seconds(1));
    assert_eq!(script.frames(), ["1 cancelled, executed: true", "2 cancelled, executed: true"]);
}

#[test]
fn call_that_the_client_cannot_receive_is_not_executed() {
    let mut script = Script::subscribed("boards?max_packet=256&capacity=9");
    // The packet has 3 bytes of fixed header, and 21 for the topic and its length.
    script.frame(NodeFrame::Call(call(1, "a", &[0; 232])));
    assert_eq!(script.output().len(), 256);
    for (tag, action, bytes) in [(2, "a", 233), (3, "a", 999), (4, "a#", 0), (5, "a\n", 0)] {
        script.frame(NodeFrame::Call(call(tag, action, &vec![0; bytes])));
    }
    assert!(script.output().is_empty());
    let expected = [
        "2 refused: TooLarge",
        "3 refused: TooLarge",
        "4 refused: ActionUnknown",
        "5 refused: ActionUnknown",
    ];
    assert_eq!(script.frames(), expected);
}

#[test]
fn chunked_call_is_published_whole() {
    let mut script = Script::subscribed("boards");
    script.frame(NodeFrame::Call(Box::new(Call { payload_bytes: 4, ..*call(1, "a", b"ab") })));
    assert!(script.output().is_empty());
    script.frame(NodeFrame::Chunk(Chunk { tag: 1, data: "cd".into(), last: true }));
    assert_eq!(script.output(), packet(0x30, &[&string("call/000000000002/a"), b"abcd"]));
}

#[test]
fn oversized_payload_is_skipped_without_closing_the_connection() {
    let mut script = Script::subscribed("boards");
    let id = script.deliver(call(1, "a", b""));
    let reply = packet(0x30, &[&string(&format!("reply/{id}")), &vec![0; MAX_PAYLOAD_BYTES + 1]]);
    reply.chunks(1_000).for_each(|bytes| script.send(bytes));
    script.publish("large", &vec![0; EVENT_BYTES + 1]);
    script.publish("rollcall.connected", b"");
    script.publish("largest", &vec![0; EVENT_BYTES]);
    assert_eq!(script.frames(), ["1 replied 0 of 100001 bytes", "event largest"]);
    assert!(matches!(script.effects.ignored[..], [(Ignored::Event, _), (Ignored::Event, _)]));
}

#[test]
fn qos_is_acknowledged_and_retain_is_ignored() {
    let mut script = Script::subscribed("boards");
    script.send(&packet(0x33, &[&string("one"), &[0, 1]]));
    let qos_2 = packet(0x34, &[&string("two"), &[0, 2]]);
    script.send(&[&qos_2[..], &qos_2, &[0x62, 2, 0, 2]].concat());
    assert_eq!(script.output(), [0x40, 2, 0, 1, 0x50, 2, 0, 2, 0x50, 2, 0, 2, 0x70, 2, 0, 2]);
    assert_eq!(script.frames(), ["event one", "event two"]);
    script.send(&qos_2);
    assert_eq!(script.frames(), ["event two"], "a released identifier may be used again");
}

#[test]
fn qos_2_event_that_is_resent_on_a_new_connection_is_passed_on_once() {
    let key = rollcall_registry::model::ids::DeviceKey::new("", "d");
    let receipts = crate::events::Receipts::default().of(&key);
    let on_new_connection = |bytes: &[u8]| {
        let mut script = Script::subscribed("boards");
        script.session.share_receipts(receipts.clone());
        script.send(bytes);
        script.session.receipts_arrived(Instant::now(), &mut script.effects);
        assert_eq!(script.output()[..4], [0x50, 2, 0, 2]);
        script.frames().iter().filter(|frame| frame.starts_with("event")).count()
    };
    let sale = |flags, price: &[u8]| packet(flags, &[&string("sale"), &[0, 2], price]);
    assert_eq!(on_new_connection(&sale(0x34, b"1")), 1);
    assert_eq!(on_new_connection(&sale(0x3c, b"1")), 0);
    assert_eq!(on_new_connection(&sale(0x34, b"1")), 1, "a message without DUP is new");
    assert_eq!(on_new_connection(&sale(0x3c, b"2")), 1, "so is other content");
    assert_eq!(on_new_connection(&[&sale(0x34, b"2")[..], &[0x62, 2, 0, 2]].concat()), 1);
    assert_eq!(on_new_connection(&sale(0x3c, b"2")), 1, "a released identifier may be used again");
}

#[test]
fn dropped_event_is_not_acknowledged_in_mqtt_3() {
    let mut script = Script::subscribed("boards");
    script.send(&packet(0x32, &[&string("rollcall.connected"), &[0, 1]]));
    script.send(&packet(0x34, &[&string("large"), &[0, 2], &vec![0; EVENT_BYTES + 1]]));
    script.send(&packet(0x32, &[&string("door"), &[0, 3]]));
    assert_eq!(script.output(), [0x40, 2, 0, 3]);
}

#[test]
fn mqtt_5_call_has_request_properties_and_reply_has_metadata() {
    let mut script = Script::attached(&connect(5, "boards", &[]));
    script.subscribe("upper");
    script.output();
    script.frame(NodeFrame::Call(Box::new(Call {
        remaining: Duration::from_millis(2_500).try_into().ok(),
        content_type: "text/plain".into(),
        metadata: [("lang".into(), "en".into()), ("illegal".into(), "\0".into())].into(),
        ..*call(1, "upper", b"hi")
    })));
    let v5::Packet::Publish(publish) = script.output_v5() else { panic!("expected PUBLISH") };
    let expected = v5::PublishProperties {
        message_expiry_interval: Some(3),
        response_topic: "reply/000000000002".try_into().ok(),
        correlation_data: Some("000000000002".into()),
        user_properties: vec![v5::UserProperty { name: "lang".into(), value: "en".into() }],
        content_type: Some("text/plain".into()),
        ..v5::PublishProperties::default()
    };
    assert_eq!((&*publish.topic_name, publish.properties), ("upper", expected));

    let user_property = |name| [&[0x26][..], &string(name), &string("gzip")].concat();
    let properties =
        [vec![3], string("a/b"), user_property("k"), user_property("rollcall-content-encoding")].concat();
    script.effects.frames.clear();
    script
        .send(&packet(0x30, &[&string("reply/000000000002"), &[properties.len() as u8], &properties, b"HI"]));
    let Some(Frame::Result(result)) = script.effects.frames.remove(0).frame else {
        panic!("expected a result")
    };
    assert_eq!((result.content_type.as_str(), &result.payload[..]), ("a/b", &b"HI"[..]));
    assert_eq!(result.metadata, [("k".into(), "gzip".into())].into());
}

#[test]
fn reason_string_is_omitted_if_it_exceeds_the_clients_maximum_packet_size() {
    for (max_bytes, has_reason) in [(200, true), (20, false)] {
        let mut script = Script::attached(&connect(5, "boards", &[0x27, 0, 0, 0, max_bytes]));
        script.frame(NodeFrame::Superseded(Superseded::default()));
        let v5::Packet::Disconnect(disconnect) = script.output_v5() else { panic!("expected DISCONNECT") };
        assert_eq!(disconnect.reason_code, v5::DisconnectReasonCode::SessionTakenOver);
        assert_eq!(disconnect.properties.reason_string.is_some(), has_reason);
    }
}

#[test]
fn will_is_published_only_if_the_device_fails() {
    let closed = Closed { code: CloseCode::Disconnected.into(), ..Closed::default() };
    type Step<'a> = &'a dyn Fn(&mut Script);
    let ends: [(Step<'_>, DisconnectCause, bool); 7] = [
        (&|script| script.send(DISCONNECT), DisconnectCause::Left, false),
        (&|script| script.send(&[0xe0, 1, 4]), DisconnectCause::Left, true),
        (&|script| script.wait(seconds(90)), DisconnectCause::Silent, true),
        (&|script| script.send(&[0, 0]), DisconnectCause::Malformed, true),
        (&|script| script.send(&connect(5, "boards", &[])), DisconnectCause::ProtocolError, true),
        (
            &|script| script.frame(NodeFrame::Superseded(Superseded::default())),
            DisconnectCause::TakenOver,
            false,
        ),
        (&|script| script.frame(NodeFrame::Closed(closed.clone())), DisconnectCause::Operator, false),
    ];
    for (end, cause, has_will) in ends {
        let mut script = Script::attached(&connect(5, "boards", &[]));
        end(&mut script);
        assert_eq!((script.cause(), script.frames() == ["event gone"]), (Some(cause), has_will));
    }
}

#[test]
fn any_bytes_restart_the_keep_alive_timeout() {
    let mut script = Script::subscribed("boards");
    for bytes in [PINGREQ, &PINGREQ[..1], &PINGREQ[1..]] {
        script.wait(seconds(89));
        script.send(bytes);
    }
    assert_eq!(script.output(), [0xd0, 0, 0xd0, 0]);
    script.wait(seconds(89));
    assert_eq!(script.cause(), None);
    script.wait(seconds(1));
    assert_eq!(script.cause(), Some(DisconnectCause::Silent));
}

#[test]
fn paused_node_reads_before_it_enforces_the_keep_alive_interval() {
    let mut script = Script::subscribed("boards");
    script.now += seconds(600);
    script.wait(seconds(1));
    assert_eq!(script.cause(), None);
    script.wait(MQTT_KEEP_ALIVE_SLACK);
    assert_eq!(script.cause(), Some(DisconnectCause::Silent));
}

#[test]
fn liveness_probe_is_answered_by_a_packet_or_by_a_reconnect() {
    let mut script = Script::subscribed("boards");
    let id = script.deliver(call(1, "slow", b""));
    script.frame(NodeFrame::Ping(Ping { number: 1 }));
    script.wait(MQTT_PROBE_TIMEOUT * 2);
    assert_eq!((script.cause(), script.effects.frames.len()), (None, 0));
    script.publish(&format!("reply/{id}"), b"");
    assert!(matches!(script.effects.frames.last().unwrap().frame, Some(Frame::Pong(_))));
    script.wait(MQTT_PROBE_TIMEOUT * 2);
    assert_eq!(script.cause(), None);
    script.frame(NodeFrame::Ping(Ping { number: 2 }));
    script.wait(MQTT_PROBE_TIMEOUT);
    assert_eq!(script.cause(), Some(DisconnectCause::Silent));
    assert!(!script.frames().contains(&"event gone".to_owned()), "the will should not be published");
}

#[test]
fn health_probe_reaches_only_devices_that_list_the_action() {
    let probe = |tag| Box::new(Call { token: Bytes::new(), ..*call(tag, HEALTH_ACTION, b"") });
    let mut script = Script::subscribed("boards");
    script.frame(NodeFrame::Call(probe(1)));
    assert_eq!(script.frames(), ["1 refused: ActionUnknown"]);

    let mut script = Script::subscribed("boards?actions=*,rollcall.health");
    let id = script.deliver(probe(1));
    assert_eq!(script.deliver(probe(2)), id);
    assert!(!script.session.has_awaited_calls());
    script.publish(&format!("reply/{id}"), b"");
    assert_eq!(script.frames(), ["2 replied 0 of 0 bytes"]);
}

#[test]
fn device_that_is_sent_away_finishes_its_calls_first() {
    for replies in [true, false] {
        let mut script = Script::subscribed("boards?capacity=2");
        let reconnect_after = seconds(2).try_into().ok();
        script.frame(NodeFrame::GoAway(GoAway {
            code: CloseCode::GoingAway.into(),
            reconnect_after,
            ..GoAway::default()
        }));
        let id = script.deliver(call(1, "slow", b""));
        script.wait(seconds(3));
        assert!(script.effects.starts_moving);
        assert_eq!(script.cause(), None);
        match replies {
            true => script.publish(&format!("reply/{id}"), b""),
            false => script.cancel(1),
        }
        assert_eq!(
            (script.cause(), script.frames().len()),
            (Some(DisconnectCause::SentAway), replies.into())
        );
    }
}

#[test]
fn invalid_first_packet_is_refused_before_more_is_read() {
    let announced_megabytes = [&[0x10, 0xff, 0xff, 0xff, 0x7f][..], &string("MQTT"), &[4]].concat();
    for (bytes, cause) in [
        (&b"GET / HTTP/1.1"[..], RefusalCause::Malformed),
        (&[0x16], RefusalCause::Malformed),
        (&[0x10, 0xff, 0xff, 0xff, 0xff], RefusalCause::Malformed),
        (&announced_megabytes, RefusalCause::TooLarge),
        (&connect(6, "boards", &[]), RefusalCause::Version),
        (&connect(5, "boards", &[0x15, 0, 1, b'x']), RefusalCause::AuthenticationMethod),
    ] {
        let mut decoder = Decoder::default();
        decoder.extend(bytes);
        assert_eq!(decoder.connect().err().map(|refusal| refusal.cause), Some(cause), "{bytes:?}");
    }
}

#[test]
fn announced_lengths_allocate_nothing() {
    let mut script = Script::subscribed("boards");
    script.deliver(call(1, "a", b""));
    let start_of_reply = &packet(0x30, &[&string("reply/000000000002"), &vec![0; MAX_PAYLOAD_BYTES]])[..100];
    let allocated = allocation_counter::measure(|| script.send(start_of_reply)).bytes_max;
    assert!(allocated < 2_000, "{allocated} bytes");

    let mut script = Script::subscribed("boards");
    script.send(&packet(0x82, &[&[0; MQTT_HEAD_BYTES + 1]])[..4]);
    assert_eq!(script.cause(), Some(DisconnectCause::TooLarge));
}
