//! Parses the output of `rollcall calls tail` for `rollcall bench --replay`.

use std::time::{Duration, SystemTime};

use prost_reflect::DynamicMessage;
use rollcall_proto::api::{InvokeRequest, SampledCall};
use rollcall_server::{calls::policy::MASK, descriptors::API};
use serde_json::Value;

use super::call_mix::CallKind;

/// Recorded calls, ordered by start time.
#[derive(Debug)]
pub struct Recording {
    pub calls: Vec<CallKind>,
    /// Each call's start time, relative to the first call.
    pub times: Vec<Duration>,
}

/// Parses a recording with one JSON object per line.
///
/// # Errors
/// Describes the first problem and its line number.
pub fn read(text: &str) -> Result<Recording, String> {
    let mut calls = Vec::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        calls.push(read_call(line).map_err(|problem| format!("line {number}: {problem}"))?);
    }
    calls.sort_by_key(|(began, _)| *began);
    let first = calls.first().map(|(began, _)| *began).ok_or("the file has no calls")?;
    let times = calls.iter().map(|(began, _)| began.duration_since(first).unwrap_or_default()).collect();
    Ok(Recording { times, calls: calls.into_iter().map(|(_, call)| call).collect() })
}

/// Parses one line into a call and its start time.
fn read_call(line: &str) -> Result<(SystemTime, CallKind), String> {
    let mut value: Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
    // `rollcall calls tail` adds the `node` field, which is not part of `SampledCall`.
    if let Value::Object(fields) = &mut value {
        fields.remove("node");
    }
    let message = API
        .get_message_by_name("rollcall.v1.SampledCall")
        .ok_or("the descriptor of `SampledCall` is missing")?;
    let call = DynamicMessage::deserialize(message, value);
    let call = call.and_then(|call| call.transcode_to::<SampledCall>().map_err(serde::de::Error::custom));
    let call = call.map_err(|error| format!("not a call from `rollcall calls tail`: {error}"))?;
    let ended = call.time.and_then(|time| SystemTime::try_from(time).ok()).ok_or("the call has no `time`")?;
    let took = call.elapsed.and_then(|took| Duration::try_from(took).ok()).unwrap_or_default();
    let mut request = call.request.ok_or("the call has no `request`")?;
    request.metadata.retain(|_, value| value != MASK);
    // Clear `request_id`, because otherwise an idempotent call would get the device's cached reply.
    // Clear `min_index`, which may refer to another cluster's log.
    let request = InvokeRequest { request_id: String::new(), min_index: 0, ..request };
    Ok((ended.checked_sub(took).unwrap_or(ended), CallKind::new(request, None, 1.0)?))
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use rollcall_server::descriptors::to_json;

    use super::*;
    use crate::call_mix::CallMix;

    /// Builds a line in the format of `rollcall calls tail`.
    fn line(action: &str, ended_ms: u64, took_ms: u64) -> String {
        let request = InvokeRequest {
            group: "sign".into(),
            action: action.into(),
            payload: "text".into(),
            request_id: "old".into(),
            metadata: [("token", MASK), ("user", "ann")]
                .map(|(key, value)| (key.into(), value.into()))
                .into(),
            min_index: 7,
            ..InvokeRequest::default()
        };
        let call = SampledCall {
            time: Some((SystemTime::UNIX_EPOCH + Duration::from_millis(ended_ms)).into()),
            elapsed: Duration::from_millis(took_ms).try_into().ok(),
            request: Some(request),
            ..SampledCall::default()
        };
        let message = API.get_message_by_name("rollcall.v1.SampledCall").unwrap();
        let line = to_json(message, call.encode_to_vec().into()).unwrap();
        let mut line: Value = serde_json::from_slice(&line).unwrap();
        line["node"] = "n1".into();
        line.to_string()
    }

    #[test]
    fn replay_preserves_call_start_order_and_intervals() {
        let text = format!("{}\n\n{}\n", line("second", 5_000, 100), line("first", 6_000, 2_000));
        let recording = read(&text).unwrap();
        assert_eq!(recording.times, [0, 900].map(Duration::from_millis));
        let mix = CallMix::in_turn(recording.calls);
        let (target, request) = mix.call(0, [0.0; 2]).unwrap();
        assert_eq!((&*target, &*request.payload), ("sign/first", &b"text"[..]));
        assert_eq!((&*request.request_id, request.min_index, request.metadata.len()), ("", 0, 1));
    }

    #[test]
    fn parse_errors_include_line_number() {
        let good = line("x", 1_000, 1);
        for (text, expected) in [
            (String::new(), "the file has no calls"),
            (format!("{good}\nnothing"), "line 2: expected"),
            (format!("{good}\n{{\"group\": \"a\"}}"), "line 2: not a call from"),
            (good.replace("\"time\"", "\"rule\""), "line 1: the call has no `time`"),
            ("{}".to_owned(), "line 1: the call has no `time`"),
        ] {
            let error = read(&text).expect_err(expected);
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
