//! Runs the golden scripts in `golden/*.txt` against the state machine.
//!
//! Each file holds inputs, a `---` line and the expected effects. Set `UPDATE_GOLDEN=1` to
//! regenerate the effects. An input line is `SECONDS COMMAND ARGUMENTS`, and the random number is
//! always 0.5. A script may start with `devices N CAPACITY [ACTION]`.
//!
//! - `same` is an idempotent call. Its arguments are the connection, slot, tag, epoch, request id
//!   and payload.
//! - A trailing `reports` on `call` or `same` sets `report_start`.
//! - `welcome` takes the connection, slot and node name, and optionally the payload limit.
//! - `event` prints the connection and slot on which a device's event would be sent.

use std::{fmt::Write as _, time::Duration};

use bytes::Bytes;
use rollcall_proto::device::{
    self as wire, CloseCode, RefusedReason, attach_request, attach_response::Frame,
};
use rollcall_testkit::{golden, package_path};

use super::{CallId, ConnectionId, Core, Effect, Fault, HandlerOutcome, Input, Session, StepContext};

fn core(devices: usize, capacity: u32, action: &str) -> Core {
    let servers = ["http://a:1", "http://b:1", "http://c:1"].map(String::from).to_vec();
    let profile = wire::Profile { actions: vec![action.into()], capacity, ..wire::Profile::default() };
    let session = |n| Session::new("default".into(), format!("d{n}"), profile.clone());
    Core::new(7, servers, (1..=devices).map(session).collect())
}

fn seconds(text: &str) -> Duration {
    Duration::from_secs_f64(text.parse().expect("invalid number of seconds"))
}

fn code(text: &str) -> i32 {
    CloseCode::from_str_name(&format!("CLOSE_CODE_{text}")).expect("unknown close code").into()
}

fn wait(text: Option<&str>) -> Option<prost_types::Duration> {
    text.filter(|text| *text != "-").map(|text| seconds(text).try_into().expect("duration out of range"))
}

fn addrs(text: Option<&str>) -> Vec<String> {
    text.map(|text| text.split(',').map(String::from).collect()).unwrap_or_default()
}

/// Parses a script command.
fn input(line: &str) -> Input {
    let mut words = line.split_whitespace();
    let mut word = || words.next();
    let command = word().expect("missing command");
    let number = |text: Option<&str>| -> u64 {
        text.expect("missing numeric argument").parse().expect("invalid numeric argument")
    };
    if let "tick" | "stop" | "done" | "failed" | "stopped" | "written" = command {
        let argument = word();
        let call = || CallId(number(argument));
        return match command {
            "tick" => Input::Tick,
            "stop" => Input::Stop(argument.map(seconds)),
            "done" => Input::Finished(call(), reply(word().map_or(2, |bytes| number(Some(bytes)) as usize))),
            "failed" => Input::Finished(call(), HandlerOutcome::Failed(crate::HandlerError::new("broken"))),
            "stopped" => Input::Finished(call(), HandlerOutcome::Stopped),
            _ => Input::Written(call()),
        };
    }
    let connection = ConnectionId(number(word()));
    if command == "connected" {
        return Input::Connected(connection);
    }
    if command == "lost" {
        let code = word().map_or(CloseCode::Unspecified, |text| {
            CloseCode::try_from(code(text)).expect("unknown close code")
        });
        let is_final = word() == Some("final");
        return Input::Lost(connection, Fault { is_final, ..Fault::new(code, "gone") });
    }
    let slot = number(word()) as u32;
    let frame = match command {
        "ack" => Frame::Ack(wire::Ack::default()),
        "resend" => Frame::Resend(wire::Resend {
            tokens: vec![word().expect("missing token").to_owned().into()],
            epoch: 100,
        }),
        "welcome" => Frame::Welcome(wire::Welcome {
            node: word().expect("missing node name").into(),
            cluster_id: "k".into(),
            heartbeat_interval: wait(Some("5")),
            chunk_bytes: 10,
            max_slots: 3,
            max_payload_bytes: word().map_or(100, |bytes| number(Some(bytes))),
            ..wire::Welcome::default()
        }),
        "attached" => {
            let epoch = number(word());
            let tail = word();
            Frame::Attached(wire::Attached {
                cluster_id: "k".into(),
                epoch,
                resumed: tail == Some("resumed"),
                replay: tail == Some("replay"),
                ..wire::Attached::default()
            })
        }
        "refused" => Frame::AttachRefused(wire::AttachRefused {
            code: code(word().expect("missing close code")),
            retry_after: wait(word()),
            try_addrs: addrs(word()),
            message: "no".into(),
        }),
        "closed" => Frame::Closed(wire::Closed {
            code: code(word().expect("missing close code")),
            retry_after: wait(word()),
            message: "no".into(),
        }),
        "superseded" => Frame::Superseded(wire::Superseded {
            winner_epoch: number(word()),
            same_instance: word() == Some("same"),
        }),
        "away" => Frame::GoAway(wire::GoAway {
            code: code(word().expect("missing close code")),
            reconnect_after: wait(word()),
            prefer_addrs: addrs(word()),
            message: "bye".into(),
        }),
        "reauth" => Frame::Reauth(wire::Reauth { within: wait(word()) }),
        "credit" => {
            let (tag, bytes) = (number(word()), number(word()));
            Frame::Credit(wire::Credit { tag, bytes, messages: 0 })
        }
        "ping" => Frame::Ping(wire::Ping { number: number(word()) }),
        "cancel-token" => {
            Frame::Cancel(wire::Cancel { tag: 0, token: word().expect("missing token").to_owned().into() })
        }
        "cancel" => Frame::Cancel(wire::Cancel { tag: number(word()), ..Default::default() }),
        "chunk" => {
            let (tag, bytes) = (number(word()), number(word()) as usize);
            Frame::Chunk(wire::Chunk { tag, data: vec![0; bytes].into(), last: word() == Some("last") })
        }
        "same" => {
            let (tag, epoch) = (number(word()), number(word()));
            let (request_id, payload) =
                (word().expect("missing request ID").into(), word().expect("missing payload"));
            Frame::Call(
                wire::Call {
                    tag,
                    token: Bytes::from(format!("t{tag}")),
                    epoch,
                    action: "work".into(),
                    remaining: wait(Some("30")),
                    request_id,
                    idempotent: true,
                    payload: Bytes::from(payload.to_owned()).slice(..payload.len().min(10)),
                    payload_bytes: payload.len() as u64,
                    report_start: word() == Some("reports"),
                    ..wire::Call::default()
                }
                .into(),
            )
        }
        "call" => {
            let (tag, epoch) = (number(word()), number(word()));
            let (action, remaining) = (word().expect("missing action").into(), wait(word()));
            let whole = word().map_or(2, |bytes| number(Some(bytes)));
            Frame::Call(
                wire::Call {
                    tag,
                    token: Bytes::from(format!("t{tag}")),
                    epoch,
                    action,
                    remaining,
                    payload: vec![0; whole.min(10) as usize].into(),
                    payload_bytes: whole,
                    report_start: word() == Some("reports"),
                    ..wire::Call::default()
                }
                .into(),
            )
        }
        other => panic!("unknown command {other}"),
    };
    Input::Frame(connection, slot, Box::new(frame))
}

fn reply(bytes: usize) -> HandlerOutcome {
    HandlerOutcome::Reply(vec![0_u8; bytes].into())
}

fn tokens(tokens: &[Bytes]) -> String {
    let mut tokens: Vec<_> = tokens.iter().map(|token| String::from_utf8_lossy(token).into_owned()).collect();
    tokens.sort();
    tokens.join(",")
}

fn sent(frame: attach_request::Frame) -> String {
    use attach_request::Frame as Sent;
    match frame {
        Sent::Attach(attach) => format!(
            "attach {} number {} newest {} running [{}] finished [{}] gone [{}]{}{}",
            attach.device_id,
            attach.attach_number,
            attach.newest_epoch,
            tokens(&attach.running),
            tokens(&attach.finished),
            tokens(&attach.gone),
            if attach.lists_all { " all" } else { "" },
            if attach.stopping { " stopping" } else { "" }
        ),
        Sent::Refused(refused) => {
            let reason =
                RefusedReason::try_from(refused.reason).expect("unknown refusal reason").as_str_name();
            format!("refused tag {} {}", refused.tag, reason.trim_start_matches("REFUSED_REASON_"))
        }
        Sent::Cancelled(cancelled) => {
            let token = String::from_utf8_lossy(&cancelled.token);
            let token = if token.is_empty() { String::new() } else { format!(" token {token}") };
            format!("cancelled tag {} executed {}{token}", cancelled.tag, cancelled.executed)
        }
        Sent::Credit(credit) => format!("credit tag {} bytes {}", credit.tag, credit.bytes),
        Sent::Started(started) => format!("started tag {}", started.tag),
        Sent::Pong(pong) => format!("pong {}", pong.number),
        Sent::Missing(missing) => format!("missing [{}] epoch {}", tokens(&missing.tokens), missing.epoch),
        Sent::Stopping(_) => "stopping".into(),
        Sent::Detach(_) => "detach".into(),
        other => format!("{other:?}"),
    }
}

fn effect(effect: Effect) -> String {
    match effect {
        Effect::Dial(connection, server) => format!("dial {} {server}", connection.0),
        Effect::ChunkBytes(connection, bytes) => format!("chunks {} of {bytes}", connection.0),
        Effect::Window(connection, bytes) => format!("window {} {bytes}", connection.0),
        Effect::CancelResult(connection, slot, tag) => {
            format!("cancel result {}/{slot} tag {tag}", connection.0)
        }
        Effect::Credit(connection, slot, tag, bytes) => {
            format!("may send {}/{slot} tag {tag} bytes {bytes}", connection.0)
        }
        Effect::Discard(connection, slot) => format!("discard {}/{slot}", connection.0),
        Effect::Send(connection, frame) => {
            format!(
                "send {}/{} {}",
                connection.0,
                frame.slot,
                sent(frame.frame.expect("sent frame should have a body"))
            )
        }
        Effect::Reply(connection, slot, call, result) => {
            let result = result.into_message();
            format!(
                "reply {}/{slot} tag {} token {} epoch {} bytes {}{}{}",
                connection.0,
                result.tag,
                String::from_utf8_lossy(&result.token),
                result.epoch,
                result.payload.len(),
                result.error.map(|error| format!(" error {:?}", error.message)).unwrap_or_default(),
                if call.is_some() { "" } else { " again" }
            )
        }
        Effect::RequestAck(connection) => format!("send {}/0 ack request", connection.0),
        Effect::Renew(connection) => format!("renew {}", connection.0),
        Effect::End(connection) => format!("end {}", connection.0),
        Effect::Drop(connection) => format!("drop {}", connection.0),
        Effect::Start(call, device, request, deadline) => {
            format!("start {} on d{} bytes {} until {deadline:?}", call.0, device + 1, request.payload.len())
        }
        Effect::Abort(call) => format!("abort {}", call.0),
        Effect::Resume(_) | Effect::Input(..) => unreachable!("the scripts open no streams"),
        Effect::State(device, state) => format!("state d{} {state:?}", device + 1),
        Effect::ConnectionEvent(device, note) => format!("note d{} {note:?}", device + 1),
        Effect::Done => "done".into(),
    }
}

fn run_script(script: &str) -> String {
    let mut core = core(1, 2, "work");
    let mut text = String::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(numbers) = line.strip_prefix("devices ") {
            let (devices, rest) = numbers.split_once(' ').expect("`devices` requires a count and a capacity");
            let (capacity, action) = rest.split_once(' ').unwrap_or((rest, "work"));
            core = self::core(
                devices.parse().expect("invalid device count"),
                capacity.parse().expect("invalid capacity"),
                action,
            );
            continue;
        }
        let (at, command) = line.split_once(' ').expect("line should have a time and a command");
        if let Some(device) = command.strip_prefix("event ") {
            let route = core.event_route(device.parse::<usize>().expect("invalid device number") - 1);
            let route =
                route.map_or("nowhere".into(), |(connection, slot)| format!("on {}/{slot}", connection.0));
            writeln!(text, "> {line}\n  event {route}").expect("writing to a String cannot fail");
            continue;
        }
        let mut effects = Vec::new();
        core.handle(input(command), StepContext { now: seconds(at), random: 0.5 }, &mut effects);
        writeln!(text, "> {line}").expect("writing to a String cannot fail");
        for done in effects {
            writeln!(text, "  {}", effect(done)).expect("writing to a String cannot fail");
        }
        writeln!(text, "  wake {:?}", core.wake_at()).expect("writing to a String cannot fail");
    }
    text
}

#[test]
fn golden_scripts_produce_expected_effects() {
    for path in golden::scripts(&package_path!("golden")) {
        golden::check_file(&path, |contents| {
            let script = contents.split_once("---\n").map_or(contents, |(script, _)| script);
            format!("{script}---\n{}", run_script(script))
        });
    }
}

/// Returns script lines that keep `connection` alive during the given seconds.
fn pings(connection: u64, seconds: std::ops::Range<u64>) -> String {
    seconds.map(|at| format!("{at} ping {connection} 0 {at}\n")).collect()
}

/// Returns script lines that lose the connection before `next`, and open `next`.
fn reconnect(at: u64, next: u64) -> String {
    let lost = next - 1;
    format!("{at} lost {lost}\n{at}.2 tick\n{at}.3 connected {next}\n{at}.4 welcome {next} 0 n1\n")
}

/// Returns script lines that start to upload a result of the given size.
fn upload(bytes: u64) -> String {
    let attach = format!("0 tick\n0.1 connected 1\n0.2 welcome 1 0 n1 {bytes}\n0.3 attached 1 1 100\n");
    format!("{attach}1 call 1 1 1 100 work 300\n1.5 done 1 {bytes}\n")
}

#[test]
fn executed_call_is_listed_once_however_long_its_result_was_uploading() {
    let too_large_to_replay = upload(crate::limits::REPLAY_BYTES + 1);
    // This result is replayed, but is too large to be kept until its acknowledgement.
    let replayed =
        [upload(crate::limits::SENT_BYTES + 1), reconnect(2, 2), "2.5 attached 2 1 100 replay\n".to_owned()]
            .concat();
    for script in [
        [too_large_to_replay.clone(), reconnect(3, 2)].concat(),
        [too_large_to_replay, pings(1, 2..100), reconnect(100, 2)].concat(),
        [replayed, pings(2, 3..100), reconnect(100, 3)].concat(),
    ] {
        let effects = run_script(&script);
        let attach = effects.lines().rfind(|line| line.contains(" attach d1 ")).unwrap();
        assert!(attach.ends_with("running [] finished [] gone [t1] all"), "{effects}");
    }
}
