//! Hand-written encoding and decoding of `InvokeStream` frames, for the client.
//!
//! The generated types remain the specification: tests compare against them, and the decoder falls
//! back to them for any encoding that the fast path does not handle.
//!
//! Compared with the generated types, this saves 7% of a call's instructions with 256 calls in
//! flight.

use bytes::Bytes;
use prost::{DecodeError, Message};
use prost_types::Duration;

use crate::{
    api::{
        Failure, InvokeRequest, InvokeResponse, InvokeStreamResponse, Timings,
        invoke_stream_response::Result as End,
    },
    field_numbers::api::{
        frame_packet, invoke_request, invoke_response, invoke_stream_request as request,
        invoke_stream_response as result, timings,
    },
    fields::{
        Fields, Unusual, Value, put_bytes, put_duration, put_entry, put_length, put_message, put_number,
        put_short_message,
    },
};

/// Payloads below this size are copied into their frame. Larger ones are kept in their own buffer
/// and sent in a separate message.
const COPIED_BYTES: usize = 4 * 1024;
/// The capacity that is reserved for the fields of a request other than its payload.
const USUAL_HEAD_BYTES: usize = 128;
/// An upper bound on the framing overhead around a request.
const FRAMING_BYTES: usize = 32;

/// An encoded `InvokeRequest`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct EncodedCall {
    pub(super) head: Vec<u8>,
    /// A large payload, which follows `head` on the wire. Empty if the payload is part of `head`.
    pub(super) payload: Bytes,
}

impl EncodedCall {
    /// Encodes `request`, with `timeout` in place of its own.
    pub(super) fn of(request: &InvokeRequest, timeout: std::time::Duration) -> Self {
        let InvokeRequest {
            namespace,
            group,
            action,
            device_id,
            payload,
            content_type,
            metadata,
            labels,
            affinity_key,
            request_id,
            idempotent,
            connect_wait,
            timeout: _,
            min_index,
            accept_gzip,
        } = request;
        let (copied, kept) = if payload.len() < COPIED_BYTES {
            (&payload[..], Bytes::new())
        } else {
            (&[][..], payload.clone())
        };
        let mut head = Vec::with_capacity(USUAL_HEAD_BYTES + copied.len());
        put_bytes(invoke_request::NAMESPACE, namespace.as_bytes(), &mut head);
        put_bytes(invoke_request::GROUP, group.as_bytes(), &mut head);
        put_bytes(invoke_request::ACTION, action.as_bytes(), &mut head);
        put_bytes(invoke_request::DEVICE_ID, device_id.as_bytes(), &mut head);
        put_bytes(invoke_request::CONTENT_TYPE, content_type.as_bytes(), &mut head);
        for (key, value) in metadata {
            put_entry(invoke_request::METADATA, (key, value), &mut head);
        }
        for (key, value) in labels {
            put_entry(invoke_request::LABELS, (key, value), &mut head);
        }
        put_bytes(invoke_request::AFFINITY_KEY, affinity_key.as_bytes(), &mut head);
        put_bytes(invoke_request::REQUEST_ID, request_id.as_bytes(), &mut head);
        put_number(invoke_request::IDEMPOTENT, (*idempotent).into(), &mut head);
        if let Some(connect_wait) = connect_wait {
            // A negative value must reach the node, which reports it.
            prost::encoding::message::encode(invoke_request::CONNECT_WAIT, connect_wait, &mut head);
        }
        put_duration(invoke_request::TIMEOUT, timeout, &mut head);
        put_number(invoke_request::MIN_INDEX, *min_index, &mut head);
        put_number(invoke_request::ACCEPT_GZIP, (*accept_gzip).into(), &mut head);
        put_length(invoke_request::PAYLOAD, payload.len(), &mut head);
        head.extend_from_slice(copied);
        Self { head, payload: kept }
    }

    /// Returns an upper bound on the size of a message that contains only this call.
    pub(super) fn message_len(&self) -> usize {
        self.head.len() + self.payload.len() + FRAMING_BYTES
    }

    /// Writes the frame that starts this call. The caller must append `self.payload`.
    pub(super) fn write(&self, tag: u64, into: &mut Vec<u8>) {
        put_number(request::TAG, tag, into);
        put_length(request::CALL, self.head.len() + self.payload.len(), into);
        into.extend_from_slice(&self.head);
    }
}

/// Writes the frame that cancels a call.
pub(super) fn write_cancel(tag: u64, into: &mut Vec<u8>) {
    put_number(request::TAG, tag, into);
    put_short_message(request::CANCEL, into, |_| {});
}

/// Writes a `FramePacket`, whose frames `write` adds with [`write_frame`].
pub(super) fn write_packet(into: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    put_message(request::PACKET, 0, into, write);
}

/// Writes one frame of a `FramePacket`.
pub(super) fn write_frame(into: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    put_message(frame_packet::FRAMES, 0, into, write);
}

/// The result of a call as received from the node.
#[derive(Debug, PartialEq)]
pub(super) enum Answer {
    /// An encoded `InvokeResponse`.
    Response(Bytes),
    Failure(Box<Failure>),
    /// The frame contained neither a response nor a failure.
    Nothing,
}

/// Calls `found` with the tag and the result of each frame in `message`.
///
/// # Errors
///
/// Fails if the message is malformed. `found` may already have been called for some frames.
pub(super) fn each_result(message: &Bytes, mut found: impl FnMut(u64, Answer)) -> Result<(), DecodeError> {
    let (tag, answer) = read_result(message, message, true)?;
    found(tag, answer);
    for field in Fields::of(message) {
        // Errors can be ignored here, because `read_result` has validated the message.
        if let Ok((result::MORE, Value::Bytes(further))) = field {
            let (tag, answer) = read_result(further, message, false)?;
            found(tag, answer);
        }
    }
    Ok(())
}

/// Decodes the frame `answer`, a slice of `buffer`, ignoring its `more` field. Only the first frame
/// of a message is expected to set `more`.
fn read_result(answer: &[u8], buffer: &Bytes, is_first: bool) -> Result<(u64, Answer), DecodeError> {
    read_usual_result(answer, buffer, is_first).or_else(|Unusual| {
        let InvokeStreamResponse { tag, result, .. } = InvokeStreamResponse::decode(answer)?;
        let answer = match result {
            Some(End::Response(response)) => Answer::Response(response.encode_to_vec().into()),
            Some(End::Failure(failure)) => Answer::Failure(failure),
            None => Answer::Nothing,
        };
        Ok((tag, answer))
    })
}

fn read_usual_result(answer: &[u8], buffer: &Bytes, is_first: bool) -> Result<(u64, Answer), Unusual> {
    let (mut tag, mut end) = (0, None);
    for field in Fields::of(answer) {
        let read = match field? {
            (result::TAG, Value::Number(number)) => {
                tag = number;
                continue;
            }
            (result::RESPONSE, Value::Bytes(response)) => Answer::Response(buffer.slice_ref(response)),
            (result::FAILURE, Value::Bytes(failure)) => Answer::Failure(Box::new(Failure::decode(failure)?)),
            (result::MORE, Value::Bytes(_)) if is_first => continue,
            (result::TAG..=result::MORE, _) => return Err(Unusual),
            // Skip fields that newer nodes may send.
            _ => continue,
        };
        // If the result occurs more than once, fall back to the generated decoder to merge it.
        if end.replace(read).is_some() {
            return Err(Unusual);
        }
    }
    Ok((tag, end.unwrap_or(Answer::Nothing)))
}

/// Decodes an `InvokeResponse` without copying its payload.
///
/// # Errors
///
/// Fails if the message is malformed.
pub(super) fn read_response(response: &Bytes) -> Result<InvokeResponse, DecodeError> {
    read_usual_response(response).or_else(|Unusual| InvokeResponse::decode(response.clone()))
}

fn read_usual_response(response: &Bytes) -> Result<InvokeResponse, Unusual> {
    let mut read = InvokeResponse::default();
    for field in Fields::of(response) {
        match field? {
            (invoke_response::PAYLOAD, Value::Bytes(payload)) => read.payload = response.slice_ref(payload),
            (invoke_response::CONTENT_TYPE, value) => read.content_type = value.text()?.to_owned(),
            (invoke_response::METADATA, value) => {
                let (key, value) = value.entry()?;
                read.metadata.insert(key.to_owned(), value.to_owned());
            }
            (invoke_response::DEVICE_ID, value) => read.device_id = value.text()?.to_owned(),
            (invoke_response::EPOCH, value) => read.epoch = value.number()?,
            (invoke_response::NODE, value) => read.node = value.text()?.to_owned(),
            (invoke_response::REQUEST_ID, value) => read.request_id = value.text()?.to_owned(),
            (invoke_response::ATTEMPTS, value) => read.attempts = value.number()? as u32,
            (invoke_response::INDEX, value) => read.index = value.number()?,
            (invoke_response::CLUSTER_ID, value) => read.cluster_id = value.text()?.to_owned(),
            (invoke_response::TIMINGS, Value::Bytes(timings)) if read.timings.is_none() => {
                read.timings = Some(read_timings(timings)?)
            }
            (invoke_response::PAYLOAD | invoke_response::TIMINGS, _) => return Err(Unusual),
            // Skip fields that newer nodes may send.
            _ => {}
        }
    }
    Ok(read)
}

fn read_timings(timings: &[u8]) -> Result<Timings, Unusual> {
    let mut read = Timings::default();
    for field in Fields::of(timings) {
        let (field, value) = field?;
        let part = match field {
            timings::QUEUE => &mut read.queue,
            timings::FORWARD => &mut read.forward,
            timings::WRITE => &mut read.write,
            timings::DEVICE => &mut read.device,
            timings::TOTAL => &mut read.total,
            _ => continue,
        };
        if part.replace(read_duration(value.bytes()?)?).is_some() {
            return Err(Unusual);
        }
    }
    Ok(read)
}

fn read_duration(duration: &[u8]) -> Result<Duration, Unusual> {
    let mut read = Duration::default();
    for field in Fields::of(duration) {
        match field? {
            (1, value) => read.seconds = value.number()? as i64,
            (2, value) => read.nanos = value.number()? as i32,
            _ => {}
        }
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::api::{
        CancelCall, FramePacket, InvokeStreamRequest, Outcome, Reason, invoke_stream_request::Kind,
    };

    fn duration() -> impl Strategy<Value = Option<Duration>> {
        prop::option::of(
            (-2..9_i64, -9..1_000_000_000_i32).prop_map(|(seconds, nanos)| Duration { seconds, nanos }),
        )
    }

    prop_compose! {
        fn response()(
            [content_type, device_id, node, request_id, cluster_id] in prop::array::uniform5(".{0,30}"),
            payload in prop::collection::vec(any::<u8>(), 0..300),
            metadata in prop::collection::hash_map(".{0,9}", ".{0,200}", 0..3),
            (epoch, attempts, index) in any::<(u64, u32, u64)>(),
            timings in prop::option::of(prop::array::uniform5(duration())),
        ) -> InvokeResponse {
            let timings = timings.map(|[queue, forward, write, device, total]| Timings { queue, forward, write, device, total });
            let payload = payload.into();
            InvokeResponse { payload, content_type, metadata, device_id, epoch, node, request_id, attempts, index, cluster_id, timings }
        }
    }

    fn answer() -> impl Strategy<Value = InvokeStreamResponse> {
        let failure = Failure { message: "nobody".into(), ..Failure::default() };
        let end = prop_oneof![
            response().prop_map(|response| End::Response(response.into())),
            Just(End::Failure(failure.into())),
        ];
        (any::<u64>(), prop::option::of(end)).prop_map(|(tag, result)| InvokeStreamResponse {
            tag,
            result,
            more: Vec::new(),
        })
    }

    /// Decodes the frames of `message` with the hand-written decoder.
    fn read(message: &Bytes) -> Option<Vec<InvokeStreamResponse>> {
        let mut all = Vec::new();
        let read = each_result(message, |tag, answer| {
            let result = match answer {
                Answer::Response(response) => {
                    read_response(&response).map(|read| Some(End::Response(read.into())))
                }
                Answer::Failure(failure) => Ok(Some(End::Failure(failure))),
                Answer::Nothing => Ok(None),
            };
            all.push(result.map(|result| InvokeStreamResponse { tag, result, more: Vec::new() }));
        });
        read.and_then(|()| all.into_iter().collect()).ok()
    }

    fn decoded(message: &Bytes) -> Option<Vec<InvokeStreamResponse>> {
        let mut first = InvokeStreamResponse::decode(message.clone()).ok()?;
        let more = std::mem::take(&mut first.more);
        let more = more.into_iter().map(|answer| InvokeStreamResponse { more: Vec::new(), ..answer });
        Some(std::iter::once(first).chain(more).collect())
    }

    proptest! {
        #[test]
        fn result_decoding_matches_generated_decoder(
            mut answers in prop::collection::vec(answer(), 1..4), twice: bool, further in 12..99_u32,
        ) {
            let mut first = answers.remove(0);
            first.more = answers;
            let mut bytes = first.encode_to_vec();
            put_number(further, 7, &mut bytes);
            if twice {
                // Concatenated messages decode as one message whose fields occur twice.
                first.more.clear();
                first.encode(&mut bytes).expect("encoding to a Vec cannot fail");
            }
            let bytes = Bytes::from(bytes);
            prop_assert!(read(&bytes).is_some());
            prop_assert_eq!(read(&bytes), decoded(&bytes));
        }

        #[test]
        fn corrupt_input_handling_matches_generated_decoder(answer in answer(), at: prop::sample::Index, byte: u8) {
            let mut bytes = answer.encode_to_vec();
            if !bytes.is_empty() {
                let at = at.index(bytes.len());
                bytes[at] = byte;
            }
            let bytes = Bytes::from(bytes);
            prop_assert_eq!(read(&bytes), decoded(&bytes));
        }
    }

    #[test]
    fn malformed_nested_result_is_rejected() {
        let key = (result::MORE << 3 | 2) as u8;
        let message = Bytes::from([&[key, 8, key, 6][..], b"nobody"].concat());
        assert_eq!((read(&message), decoded(&message)), (None, None));
    }

    #[test]
    fn encoded_frames_decode_as_generated_messages() {
        let timeout = std::time::Duration::from_millis(1_500);
        let request = |bytes| InvokeRequest {
            namespace: "blue".into(),
            group: "sign".into(),
            action: "echo".into(),
            device_id: "phone-1".into(),
            payload: vec![7; bytes].into(),
            content_type: "text/plain".into(),
            metadata: [("trace".into(), "a".repeat(200)), (String::new(), String::new())].into(),
            labels: [("site".into(), "hz1".into())].into(),
            affinity_key: "key".into(),
            request_id: "request".into(),
            idempotent: bytes > 0,
            connect_wait: Some(Duration { seconds: -1, nanos: 0 }),
            timeout: timeout.try_into().ok(),
            min_index: 300,
            accept_gzip: bytes == 0,
        };
        let frame = |tag, kind| InvokeStreamRequest { tag, kind: Some(kind) };
        for bytes in [0, 100, COPIED_BYTES, 100_000] {
            let (call, mut message) = (request(bytes), Vec::new());
            let encoded = EncodedCall::of(&call, timeout);
            encoded.write(300, &mut message);
            message.extend_from_slice(&encoded.payload);
            assert!(message.len() <= encoded.message_len());
            let expected = frame(300, Kind::Call(call.into()));
            assert_eq!(InvokeStreamRequest::decode(&message[..]), Ok(expected));
        }
        let mut message = Vec::new();
        write_packet(&mut message, |into| {
            write_frame(into, |into| EncodedCall::of(&request(5), timeout).write(0, into));
            write_frame(into, |into| write_cancel(1, into));
        });
        let frames = vec![frame(0, Kind::Call(request(5).into())), frame(1, Kind::Cancel(CancelCall {}))];
        let expected = frame(0, Kind::Packet(FramePacket { frames }));
        assert_eq!(InvokeStreamRequest::decode(&message[..]), Ok(expected));
    }

    #[test]
    fn failure_is_decoded_with_all_fields() {
        let mut failure = Failure { message: "nobody is there".into(), ..Failure::default() };
        failure.set_reason(Reason::NoDevice);
        failure.set_outcome(Outcome::NotExecuted);
        let message =
            InvokeStreamResponse { tag: 9, result: Some(End::Failure(failure.clone().into())), more: vec![] };
        let mut found = Vec::new();
        each_result(&message.encode_to_vec().into(), |tag, answer| found.push((tag, answer)))
            .expect("message should be valid");
        assert_eq!(found, [(9, Answer::Failure(failure.into()))]);
    }
}
