//! Tests streams through the whole core. `proto/session/scripts/stream.txt` covers the reads.

use rollcall_proto::device::{self as wire, attach_request, attach_response::Frame};

use super::*;
use crate::core::{ConnectionId, Core, Fault, Input, Session, StepContext};

const ID: &str = "0123456789abcdef0123456789abcdef";
/// The first call of each test.
const HANDLER: CallId = CallId(1);

/// A device of capacity 1 with the action `log` and the tunnel `ssh`.
struct Device {
    core: Core,
    now: Duration,
    connection: u64,
    tag: u64,
}

impl Device {
    fn attached() -> Self {
        let profile =
            wire::Profile { actions: vec!["log".into(), "ssh".into()], capacity: 1, ..Default::default() };
        let session =
            Session { tunnels: vec!["ssh".into()], ..Session::new("default".into(), "d".into(), profile) };
        let core = Core::new(7, vec!["http://a:1".into()], vec![session]);
        let mut device = Self { core, now: Duration::ZERO, connection: 0, tag: 0 };
        device.connect();
        device
    }

    /// Returns a device whose first call has opened a stream.
    fn streaming(action: &str, kind: &str) -> Self {
        let mut device = Self::attached();
        device.call(action, &format!("{kind} {ID}"), "");
        device.output("");
        device
    }

    fn connect(&mut self) -> Vec<String> {
        self.connection += 1;
        self.pass(1);
        self.input(Input::Connected(ConnectionId(self.connection)));
        let heartbeat_interval = Duration::from_secs(600).try_into().ok();
        let mut effects =
            self.frame(Frame::Welcome(wire::Welcome { heartbeat_interval, ..Default::default() }));
        effects.extend(self.frame(Frame::Attached(wire::Attached {
            epoch: 1,
            replay: true,
            ..Default::default()
        })));
        effects
    }

    fn input(&mut self, input: Input) -> Vec<String> {
        let (mut effects, mut lines) = (Vec::new(), Vec::new());
        self.core.handle(input, StepContext { now: self.now, random: 0.5 }, &mut effects);
        for effect in effects {
            lines.push(match effect {
                Effect::Reply(_, _, call, result) => {
                    call.into_iter().for_each(|call| drop(self.input(Input::Written(call))));
                    let wire::Result { tag, metadata, payload, error, .. } = *result.into_message();
                    let text =
                        error.map(|error| error.message).or_else(|| metadata.get(stream::KEY).cloned());
                    let payload = String::from_utf8_lossy(&payload[..payload.len().min(9)]);
                    format!("{tag}: {} [{payload}]", text.unwrap_or_default().replace(ID, "ID"))
                }
                Effect::Send(_, frame) => match frame.frame.unwrap() {
                    attach_request::Frame::Streams(streams) => format!("streams {}", streams.open),
                    attach_request::Frame::Refused(refused) => format!("{:?}", refused.reason()),
                    attach_request::Frame::Attach(it) => {
                        format!("attach with {} calls", it.running.len() + it.finished.len() + it.gone.len())
                    }
                    attach_request::Frame::Cancelled(_) => "cancelled".to_owned(),
                    attach_request::Frame::Detach(_) => "detach".to_owned(),
                    _ => continue,
                },
                Effect::Start(_, _, call, _) => {
                    format!("start {:?}", call.opening.map(|opening| opening.kind))
                }
                Effect::Abort(_) => "abort".to_owned(),
                Effect::Resume(_) => "resume".to_owned(),
                Effect::Input(_, bytes) => format!("input [{}]", String::from_utf8_lossy(&bytes)),
                _ => continue,
            });
        }
        lines
    }

    fn frame(&mut self, frame: Frame) -> Vec<String> {
        self.input(Input::Frame(ConnectionId(self.connection), 1, Box::new(frame)))
    }

    fn send(&mut self, action: &str, metadata: &[(&str, &str)], payload: &'static str) -> Vec<String> {
        self.tag += 1;
        let is_watch = metadata.iter().any(|(_, value)| value.starts_with("watch"));
        self.frame(Frame::Call(Box::new(wire::Call {
            tag: self.tag,
            token: self.tag.to_string().into(),
            epoch: 1,
            action: action.to_owned(),
            remaining: Duration::from_secs(if is_watch { 300 } else { 30 }).try_into().ok(),
            metadata: metadata
                .iter()
                .map(|(key, value)| ((*key).to_owned(), value.replace("ID", ID)))
                .collect(),
            payload: payload.into(),
            ..Default::default()
        })))
    }

    fn call(&mut self, action: &str, control: &str, payload: &'static str) -> Vec<String> {
        self.send(action, &[(stream::KEY, control)], payload)
    }

    fn request(&mut self, action: &str, control: &str, payload: &'static str) -> Vec<String> {
        self.send(stream::ACTION, &[(stream::KEY, control), (stream::ACTION_KEY, action)], payload)
    }

    fn output(&mut self, bytes: impl Into<Bytes>) -> Vec<String> {
        self.input(Input::Output(HANDLER, Output::Data { bytes: bytes.into(), content_type: String::new() }))
    }

    fn finish(&mut self, outcome: HandlerOutcome) -> Vec<String> {
        self.input(Input::Finished(HANDLER, outcome))
    }

    /// Advances time, with ticks only when the core asks for them.
    fn pass(&mut self, seconds: u64) -> Vec<String> {
        let (until, mut effects) = (self.now + Duration::from_secs(seconds), Vec::new());
        while let Some(at) = self.core.wake_at().filter(|at| *at <= until) {
            self.now = self.now.max(at);
            effects.extend(self.input(Input::Tick));
        }
        self.now = until;
        effects
    }
}

const NOTHING: [&str; 0] = [];

#[test]
fn stream_holds_capacity_until_it_is_closed() {
    let mut device = Device::attached();
    assert_eq!(device.call("log", "open ID", ""), ["start Some(Reply)"]);
    assert_eq!(device.output("a"), ["resume", "streams 1", "1: more ID [a]"]);
    assert_eq!(device.send("log", &[], ""), ["Busy"]);
    assert_eq!(device.request("log", "read ID 0 0 9", ""), NOTHING);
    assert_eq!(device.finish(HandlerOutcome::Reply("b".into())), ["3: last [b]"]);
    assert_eq!(device.send("log", &[], ""), ["Busy"]);
    assert_eq!(device.request("log", "close ID", ""), ["5: done []", "streams 0"]);
    assert_eq!(device.request("log", "read ID 0 0 9", ""), ["6: gone []"]);
    assert_eq!(device.send("log", &[], ""), ["start None"]);
}

#[test]
fn handler_is_paused_until_output_is_acknowledged() {
    let mut device = Device::streaming("log", "open");
    assert_eq!(device.output(vec![b'x'; STREAM_WINDOW_BYTES]), NOTHING);
    assert_eq!(device.request("log", "read ID 0 0 2", ""), ["2: data [xx]"]);
    assert_eq!(device.request("log", "read ID 1 1 2", ""), ["resume", "3: data [xx]"]);
}

#[test]
fn request_must_name_the_opening_action() {
    let mut device = Device::streaming("log", "open");
    assert_eq!(device.request("ssh", "close ID", ""), ["2: gone []"]);
    assert_eq!(device.request("log", "write ID 0", "x"), ["3: the stream takes no input []"]);
    assert_eq!(device.request("log", "read", ""), ["4: the stream request is malformed []"]);
}

#[test]
fn stream_expires_without_requests_and_is_counted_until_handler_stops() {
    let mut device = Device::streaming("log", "open");
    device.pass(50);
    device.request("log", "read ID 0 0 9", "");
    assert_eq!(device.pass(59), ["2: wait []"]);
    assert_eq!(device.pass(2), ["abort"]);
    assert_eq!(device.send("log", &[], ""), ["Busy"]);
    assert_eq!(device.finish(HandlerOutcome::Stopped), ["streams 0"]);
}

#[test]
fn silent_handler_is_aborted_at_its_deadline() {
    let mut device = Device::attached();
    device.call("log", "open ID", "");
    assert_eq!(device.pass(31), ["abort"]);
    assert_eq!(device.output("late"), NOTHING);
    assert_eq!(device.finish(HandlerOutcome::Stopped), ["cancelled"]);
    assert_eq!(device.core.calls.len(), 0);
}

#[test]
fn cancel_that_crosses_the_opening_reply_closes_the_stream() {
    for cancel in [wire::Cancel { tag: 1, token: Bytes::new() }, wire::Cancel { tag: 0, token: "1".into() }] {
        assert_eq!(Device::streaming("log", "open").frame(Frame::Cancel(cancel)), ["abort"]);
    }
}

#[test]
fn next_session_on_the_same_connection_may_reuse_the_opening_tag() {
    let mut device = Device::streaming("log", "open");
    device.frame(Frame::Closed(wire::Closed {
        code: wire::CloseCode::Disconnected.into(),
        ..Default::default()
    }));
    device.pass(2);
    device.frame(Frame::Attached(wire::Attached { epoch: 1, ..Default::default() }));
    device.tag = 0;
    assert_eq!(device.request("log", "read ID 0 0 9", ""), NOTHING);
    assert_eq!(device.frame(Frame::Cancel(wire::Cancel { tag: 1, ..Default::default() })), ["cancelled"]);
}

#[test]
fn health_check_cannot_stream() {
    assert_eq!(Device::attached().call("rollcall.health", "open ID", ""), ["start None"]);
}

#[test]
fn stream_survives_reconnect_but_its_requests_do_not() {
    let mut device = Device::streaming("log", "open");
    device.output("a");
    assert_eq!(device.request("log", "read ID 0 0 9", ""), ["2: data [a]"]);
    device.request("log", "read ID 1 0 9", "");
    device.input(Input::Lost(ConnectionId(1), Fault::transient("lost")));
    // Only the opening call is listed and replayed.
    assert_eq!(device.connect(), ["attach with 1 calls", "streams 1", "0: more ID []"]);
    assert_eq!(device.request("log", "read ID 0 0 9", ""), ["4: data [a]"]);
}

#[test]
fn no_stream_opens_without_an_id() {
    assert_eq!(Device::attached().call("log", "open", ""), ["start None"]);
}

#[test]
fn tunnels_and_other_actions_are_not_mixed_up() {
    let mut device = Device::attached();
    assert_eq!(device.call("log", "tunnel ID", ""), ["ActionUnknown"]);
    assert_eq!(device.call("ssh", "open ID", ""), ["ActionUnknown"]);
    assert_eq!(device.send("ssh", &[], ""), ["ActionUnknown"]);
    assert_eq!(device.call("ssh", "tunnel ID", "early"), ["TooLarge"]);
}

#[test]
fn tunnel_holds_its_own_capacity_until_its_handler_has_stopped() {
    let mut device = Device::attached();
    device.core.sessions[0].tunnel_capacity = 1;
    assert_eq!(device.call("ssh", "tunnel ID", ""), ["start Some(Tunnel)"]);
    assert_eq!(device.call("ssh", "tunnel ID", ""), ["Busy"]);
    device.output("");
    assert_eq!(device.send("log", &[], ""), ["start None"]);
    device.request("ssh", "close ID", "");
    assert_eq!(device.call("ssh", "tunnel ID", ""), ["Busy"]);
    device.finish(HandlerOutcome::Stopped);
    assert_eq!(device.call("ssh", "tunnel ID", ""), ["start Some(Tunnel)"]);
}

#[test]
fn tunnel_input_is_passed_on_once_and_in_order() {
    let mut device = Device::streaming("ssh", "tunnel");
    assert_eq!(device.request("ssh", "write ID 1", "b"), NOTHING);
    assert_eq!(device.request("ssh", "write ID 0", "a"), ["input [a]", "input [b]"]);
    assert_eq!(device.input(Input::Output(HANDLER, Output::Consumed)), ["3: done []"]);
    assert_eq!(device.request("ssh", "write ID 0", "a"), ["4: done []"]);
    assert_eq!(device.pass(6), ["2: wait []"]);
    assert_eq!(device.request("ssh", "write ID 1", ""), NOTHING);
    assert_eq!(device.request("ssh", "write ID 17", "z"), ["6: the write is out of order or too large []"]);
    assert_eq!(device.finish(HandlerOutcome::Failed(crate::HandlerError::new("reset"))), ["5: reset []"]);
}

#[test]
fn stopping_agent_serves_streams_until_its_grace_period_ends() {
    let mut device = Device::streaming("log", "open");
    assert_eq!(device.input(Input::Stop(Some(Duration::from_secs(3)))), NOTHING);
    assert_eq!(device.request("log", "read ID 0 0 9", ""), NOTHING);
    assert_eq!(device.pass(4), ["abort", "2: gone []", "detach"]);
}

#[test]
fn stop_without_a_limit_waits_for_calls_and_then_briefly_for_streams() {
    let mut device = Device::attached();
    device.send("log", &[], "");
    assert_eq!(device.input(Input::Stop(None)), NOTHING);
    assert_eq!(device.pass(29), NOTHING);
    assert_eq!(device.finish(HandlerOutcome::Reply("done".into()))[0], "1:  [done]");

    let mut device = Device::streaming("log", "open");
    assert_eq!(device.input(Input::Stop(None)), NOTHING);
    assert_eq!(device.pass(9), NOTHING);
    assert_eq!(device.pass(1), ["abort", "detach"]);
}

#[test]
fn second_stop_ends_the_wait() {
    let mut device = Device::attached();
    device.send("log", &[], "");
    device.input(Input::Stop(None));
    assert_eq!(device.input(Input::Stop(Some(Duration::ZERO))), ["abort", "detach"]);
}

#[test]
fn inspection_does_not_keep_a_stream_alive() {
    let mut device = Device::streaming("log", "open");
    device.pass(50);
    let metadata = [(stream::KEY, "keep ID"), (stream::ACTION_KEY, "log"), (stream::INSPECT_KEY, "1")];
    assert_eq!(device.send(stream::ACTION, &metadata, ""), ["2: done []"]);
    assert_eq!(device.pass(10), ["abort"]);
}

#[test]
fn watch_keeps_an_idle_tunnel_open_until_it_has_output() {
    let mut device = Device::streaming("ssh", "tunnel");
    assert_eq!(device.request("ssh", "watch ID", ""), NOTHING);
    assert_eq!(device.pass(149), NOTHING);
    assert_eq!(device.pass(1), ["2: wait []"]);
    assert_eq!(device.request("ssh", "watch ID", ""), NOTHING);
    assert_eq!(device.output("a"), ["resume", "3: done []"]);
    assert_eq!(device.request("ssh", "watch ID", ""), ["4: done []"]);
    assert_eq!(device.request("ssh", "read ID 0 0 9", ""), ["5: data [a]"]);
}

#[test]
fn tunnel_expires_after_its_watch_was_cancelled() {
    let mut device = Device::streaming("ssh", "tunnel");
    device.request("ssh", "watch ID", "");
    device.pass(100);
    device.frame(Frame::Cancel(wire::Cancel { tag: 2, ..Default::default() }));
    assert_eq!(device.pass(59), NOTHING);
    assert_eq!(device.pass(1), ["abort"]);
}

#[test]
fn watch_does_not_delay_a_drain() {
    let mut device = Device::streaming("ssh", "tunnel");
    device.request("ssh", "watch ID", "");
    let code = wire::CloseCode::GoingAway.into();
    device.frame(Frame::GoAway(wire::GoAway { code, ..Default::default() }));
    assert_eq!(device.pass(5), ["2: wait []"]);
}
