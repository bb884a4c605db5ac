//! Scripts for the calls that an MQTT 5 client makes, and for the identity of its callers.

use rollcall_router::{Failure, Headers, Reason, Reply, Timings};

use super::*;
use crate::limits::MQTT_REQUESTS;

const QOS_1: u8 = 0x32;
const QOS_1_RESENT: u8 = 0x3a;

fn client() -> Script {
    Script::attached(&connect(5, "boards", &[]))
}

/// Publishes `payload` with the response topic `back` and the correlation data `c1`.
fn request(script: &mut Script, first_byte: u8, topic: &str, payload: &[u8]) {
    let properties = [&[0x08][..], &string("back"), &[0x09], &string("c1")].concat();
    let id: &[u8] = if first_byte == 0x30 { &[] } else { &[0, 1] };
    script.send(&packet(first_byte, &[&string(topic), id, &[properties.len() as u8], &properties, payload]));
}

/// Returns the user properties of the next packet, and its payload.
fn published(script: &mut Script) -> (String, Bytes) {
    let v5::Packet::Publish(publish) = script.output_v5() else { panic!("expected PUBLISH") };
    let properties = publish.properties.user_properties.iter().map(|it| format!("{}={}", it.name, it.value));
    (properties.collect::<Vec<_>>().join(" "), publish.payload)
}

fn finish(script: &mut Script, result: Result<Reply, Failure>) {
    let (to, _) = script.effects.requests.remove(0);
    script.session.respond(&to, result, script.now, &mut script.effects);
}

fn reply(payload: Vec<u8>) -> Result<Reply, Failure> {
    Ok(Reply {
        payload: payload.into(),
        headers: Headers::new(String::new(), [("rollcall-reason".to_owned(), "FORGED".to_owned())].into()),
        device_id: "service".into(),
        epoch: Default::default(),
        node: "n1".into(),
        attempts: 1,
        index: Default::default(),
        timings: Timings::default(),
    })
}

#[test]
fn metadata_cannot_replace_the_callers_identity() {
    let mut script = client();
    script.subscribe("call/#");
    script.output();
    let metadata =
        ["rollcall-caller", "Rollcall-Caller", "user"].map(|name| (name.to_owned(), "x".to_owned()));
    for (tag, caller, expected) in [(1, "token:shop", "rollcall-caller=token:shop user=x"), (2, "", "user=x")]
    {
        let call =
            Call { caller: caller.to_owned(), metadata: metadata.clone().into(), ..*call(tag, "a", b"") };
        script.frame(NodeFrame::Call(Box::new(call)));
        assert_eq!(published(&mut script).0, expected);
    }
}

#[test]
fn only_a_request_topic_with_a_response_topic_makes_a_call() {
    let mut script = client();
    script.publish("request/sales/book", b"");
    request(&mut script, 0x30, "sales/book", b"");
    assert_eq!(script.frames(), ["event request/sales/book", "event sales/book"]);
    request(&mut script, 0x30, "request/sales/book/now?request_id=7&timeout=2s", b"sale");
    assert_eq!(script.frames(), NOTHING);
    let [(_, call)] = &script.effects.requests[..] else { panic!("expected one call") };
    assert_eq!((&*call.group, &*call.action, &*call.request_id), ("sales", "book/now", "7"));
    assert_eq!((call.timeout, &call.payload[..]), (Some(seconds(2)), &b"sale"[..]));
    finish(&mut script, reply(b"booked".to_vec()));
    assert_eq!(published(&mut script), ("rollcall-outcome=EXECUTED".to_owned(), "booked".into()));
}

#[test]
fn refused_requests_get_a_response_and_make_no_call() {
    let large = vec![0; EVENT_BYTES + 1];
    for (first_byte, topic, payload, outcome, reason) in [
        (0x30, "request/sales", &b""[..], "NOT_EXECUTED", "INVALID_ARGUMENT"),
        (0x30, "request/sales/book?stream=true", b"", "NOT_EXECUTED", "INVALID_ARGUMENT"),
        (0x30, "request/sales/book", &large, "NOT_EXECUTED", "PAYLOAD_TOO_LARGE"),
        (QOS_1_RESENT, "request/sales/book", b"", "UNKNOWN", "DEVICE_LOST"),
    ] {
        let mut script = client();
        request(&mut script, first_byte, topic, payload);
        assert_eq!(published(&mut script).0, format!("rollcall-outcome={outcome} rollcall-reason={reason}"));
        assert!(script.effects.requests.is_empty(), "{topic}");
    }
    let mut script = client();
    request(&mut script, QOS_1, "request/sales/book", b"");
    request(&mut script, QOS_1_RESENT, "request/sales/book?idempotent=true", b"");
    assert_eq!(script.effects.requests.len(), 2);
}

#[test]
fn calls_and_responses_are_bounded() {
    // The maximum packet size is 100 bytes.
    let mut script = Script::attached(&connect(5, "boards", &[0x27, 0, 0, 0, 100]));
    for _ in 0..=MQTT_REQUESTS {
        request(&mut script, 0x30, "request/sales/book", b"");
    }
    assert_eq!(script.effects.requests.len(), usize::from(MQTT_REQUESTS));
    assert_eq!(published(&mut script).0, "rollcall-outcome=NOT_EXECUTED rollcall-reason=RATE_LIMITED");
    finish(&mut script, reply(vec![0; 100]));
    assert_eq!(published(&mut script).0, "rollcall-outcome=EXECUTED rollcall-reason=PAYLOAD_TOO_LARGE");
}

#[test]
fn moving_device_is_disconnected_only_after_its_response() {
    let mut script = client();
    request(&mut script, 0x30, "request/sales/book", b"");
    script.frame(NodeFrame::GoAway(GoAway { code: CloseCode::GoingAway.into(), ..GoAway::default() }));
    request(&mut script, 0x30, "request/sales/book", b"");
    assert_eq!(published(&mut script).0, "rollcall-outcome=NOT_EXECUTED rollcall-reason=SHUTTING_DOWN");
    assert_eq!(script.cause(), None);
    finish(&mut script, Err(Failure::not_executed(Reason::NoDevice, "none")));
    assert_eq!(published(&mut script).1, "none");
    assert_eq!(script.cause(), Some(DisconnectCause::SentAway));
}
