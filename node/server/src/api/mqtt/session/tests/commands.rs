//! Scripts for device commands to clients that sleep, block or reconnect.

use super::*;
use crate::{
    api::mqtt::topics::CallId,
    limits::{MQTT_RESEND_WAIT, MQTT_RESENDS_LIMIT},
};

fn command(tag: u64) -> Box<Call> {
    Box::new(Call { request_id: "command-7".into(), report_start: true, ..*idempotent(tag) })
}

fn late_results(script: &Script) -> Vec<u64> {
    script.effects.late_results.iter().map(|(command, _)| command.0).collect()
}

/// Returns a client that has reconnected after it was sent [`command`], and the topic of its reply.
fn reconnected(round_trip: Duration) -> (Script, String) {
    let mut script = Script::attached(&connect(4, "boards", &[]));
    let id = CallId::of_idempotent("command-7", "a", b"");
    script.session.expect_resent_reply(id, DeviceCommandId(7));
    script.session.wait_for_resends();
    script.wait(round_trip);
    script.subscribe("call/#");
    script.output();
    (script, id.reply_topic())
}

#[test]
fn command_is_published_once_per_connection_and_its_late_reply_is_stored() {
    let mut script = Script::subscribed("boards");
    let id = script.deliver(command(1));
    for tag in 1..5 {
        script.cancel(tag);
        script.wait(MQTT_REPEAT_AFTER * 2);
        script.publish("reading", b"");
        script.frame(NodeFrame::Call(command(tag + 1)));
        assert!(script.output().is_empty());
    }
    script.cancel(5);
    script.wait(seconds(10));
    for _ in 0..2 {
        script.publish(&format!("reply/{id}"), b"ok");
    }
    assert_eq!(late_results(&script), [7]);
}

#[test]
fn caller_cannot_end_a_command_by_using_its_request_id() {
    let mut script = Script::subscribed("boards");
    let id = script.deliver(Box::new(Call { report_start: false, ..*command(1) }));
    script.cancel(1);
    script.publish(&format!("reply/{id}"), b"");
    assert!(late_results(&script).is_empty());
}

#[test]
fn device_is_asleep_only_if_it_was_silent_late_in_the_attempt() {
    for (last_packet, is_asleep) in [(1, true), (9, false)] {
        let mut script = Script::subscribed("boards");
        script.deliver(command(1));
        script.wait(seconds(last_packet));
        script.send(PINGREQ);
        script.wait(seconds(10 - last_packet));
        script.cancel(1);
        assert_eq!(script.session.is_asleep(), is_asleep);
        script.send(PINGREQ);
        assert!(!script.session.is_asleep());
    }
}

fn readiness(script: &Script) -> Readiness {
    script.session.readiness(script.now)
}

#[test]
fn repeated_command_waits_for_a_reply_that_is_resent_slowly() {
    let (mut script, topic) = reconnected(seconds(1));
    for (at, part) in packet(0x30, &[&string(&topic), &[0; 500]]).chunks(100).enumerate() {
        script.wait(seconds(if at == 0 { 1 } else { 5 }));
        assert_eq!(readiness(&script), Readiness::Later);
        script.send(part);
    }
    assert_eq!(readiness(&script), Readiness::Ready);
    script.frame(NodeFrame::Call(command(1)));
    assert!(script.output().is_empty());
    assert_eq!(script.frames(), ["1 replied 500 of 500 bytes"]);
}

#[test]
fn repeated_command_is_published_if_no_reply_is_resent() {
    let (mut script, _) = reconnected(Duration::ZERO);
    assert_eq!(readiness(&script), Readiness::Later);
    script.wait(MQTT_RESEND_WAIT);
    assert_eq!(readiness(&script), Readiness::Ready);
    script.deliver(command(1));
}

#[test]
fn stored_messages_extend_the_wait_for_a_resent_reply_up_to_a_limit() {
    let (mut script, _) = reconnected(seconds(1));
    for _ in 1..MQTT_RESENDS_LIMIT.as_secs() {
        assert_eq!(readiness(&script), Readiness::Later);
        script.send(&packet(0x32, &[&string("reading"), &[0, 1]]));
        script.wait(seconds(1));
    }
    assert_eq!(readiness(&script), Readiness::Unknown);
}

#[test]
fn reply_that_crosses_the_timeout_is_stored() {
    let mut script = Script::subscribed("boards");
    let id = script.deliver(command(1));
    script.publish(&format!("reply/{id}"), b"");
    script.cancel(1);
    assert_eq!(late_results(&script), [7]);
}
