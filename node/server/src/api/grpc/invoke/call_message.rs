//! Decodes the bytes of an [`InvokeRequest`] directly into a [`CallRequest`].
//!
//! Going through the generated type would copy each string twice. The payload remains a slice of
//! the received buffer. Messages with an unusual encoding fall back to the generated decoder.
//!
//! Compared with the generated types, this decoder and the encoder in `reply_message` together save
//! 5% of a call's instructions with 256 calls in flight on an `InvokeStream`.

use std::collections::HashMap;

use bytes::Bytes;
use prost::Message;
use prost_types::Duration;
use rollcall_proto::{
    api::InvokeRequest,
    field_numbers::api::invoke_request as field,
    fields::{Fields, Unusual, Value, text},
};
use tonic::Status;

use super::service::{call_request, duration};
use crate::calls::{CallNames, CallRequest, Headers, InvalidCall};

/// If the receive buffer is larger than this and the payload fills less than half of it, the
/// payload is copied instead of sliced. The largest batches of calls that Rollcall's own client
/// sends stay below this size.
const SHARED_BYTES: usize = 64 * 1024;

/// Decodes `message`, which must be a slice of `buffer`. The inner error reports an invalid field,
/// and fails only this call.
///
/// # Errors
/// Fails if the message is malformed.
pub(super) fn read(message: &[u8], buffer: &Bytes) -> Result<Result<CallRequest, Box<InvalidCall>>, Status> {
    read_usual(message, buffer).or_else(|Unusual| {
        let request = InvokeRequest::decode(buffer.slice_ref(message));
        request.map(call_request).map_err(|error| Status::internal(error.to_string()))
    })
}

fn read_usual(message: &[u8], buffer: &Bytes) -> Result<Result<CallRequest, Box<InvalidCall>>, Unusual> {
    let mut request = CallRequest::default();
    let (mut content_type, mut metadata) = Default::default();
    let (mut connect_wait, mut timeout) = (None, None);
    for field in Fields::of(message) {
        match field? {
            (field::NAMESPACE, Value::Bytes(value)) => request.namespace = text(value)?.into(),
            (field::GROUP, Value::Bytes(value)) => request.group = text(value)?.into(),
            (field::ACTION, Value::Bytes(value)) => request.action = text(value)?.into(),
            (field::DEVICE_ID, Value::Bytes(value)) => request.device_id = text(value)?.into(),
            // Copy the payload, because a slice would keep the whole buffer in memory for the
            // duration of the call.
            (field::PAYLOAD, Value::Bytes(value))
                if buffer.len() > SHARED_BYTES && value.len() < buffer.len() / 2 =>
            {
                request.payload = Bytes::copy_from_slice(value);
            }
            (field::PAYLOAD, Value::Bytes(value)) => request.payload = buffer.slice_ref(value),
            (field::CONTENT_TYPE, Value::Bytes(value)) => content_type = text(value)?.to_owned(),
            (field::METADATA, value) => add_entry(value, &mut metadata)?,
            (field::LABELS, value) => add_entry(value, &mut request.labels)?,
            (field::AFFINITY_KEY, Value::Bytes(value)) => request.affinity_key = text(value)?.to_owned(),
            (field::REQUEST_ID, Value::Bytes(value)) => request.request_id = text(value)?.into(),
            (field::IDEMPOTENT, Value::Number(value)) => request.idempotent = value != 0,
            (field::CONNECT_WAIT, Value::Bytes(value)) if connect_wait.is_none() => {
                connect_wait = Some(Duration::decode(value).map_err(|_malformed| Unusual)?);
            }
            (field::TIMEOUT, Value::Bytes(value)) if timeout.is_none() => {
                timeout = Some(Duration::decode(value).map_err(|_malformed| Unusual)?);
            }
            (field::ACCEPT_GZIP, Value::Number(value)) => request.accept_gzip = value != 0,
            (field::MIN_INDEX, Value::Number(value)) => request.min_index = value,
            (field, _) if field::UNKNOWN_FIELDS.contains(&field) => {}
            _ => return Err(Unusual),
        }
    }
    request.headers = Headers::new(content_type, metadata);
    let times = duration("connect_wait", connect_wait)
        .and_then(|connect_wait| Ok((connect_wait, duration("timeout", timeout)?)));
    Ok(match times {
        Ok((connect_wait, timeout)) => Ok(CallRequest { connect_wait, timeout, ..request }),
        Err(invalid) => Err(CallNames::of(&request).with(invalid)),
    })
}

fn add_entry(entry: Value<'_>, to: &mut HashMap<String, String>) -> Result<(), Unusual> {
    let (key, value) = entry.entry()?;
    to.insert(key.to_owned(), value.to_owned());
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rollcall_proto::fields::{put_bytes, put_number};

    use super::*;

    fn duration() -> impl Strategy<Value = Option<Duration>> {
        prop::option::of(
            (-2..9_i64, -9..1_000_000_000_i32).prop_map(|(seconds, nanos)| Duration { seconds, nanos }),
        )
    }

    prop_compose! {
        fn request()(
            texts in prop::array::uniform7(".{0,30}"),
            payload in prop::collection::vec(any::<u8>(), 0..300),
            metadata in prop::collection::hash_map(".{0,9}", ".{0,200}", 0..3),
            labels in prop::collection::hash_map("[ab]?", ".{0,9}", 0..3),
            (idempotent, min_index, accept_gzip) in any::<(bool, u64, bool)>(),
            (connect_wait, timeout) in (duration(), duration()),
        ) -> InvokeRequest {
            let [namespace, group, action, device_id, content_type, affinity_key, request_id] = texts;
            InvokeRequest {
                namespace, group, action, device_id, payload: payload.into(), content_type, metadata, labels, affinity_key,
                request_id, idempotent, connect_wait, timeout, min_index, accept_gzip,
            }
        }
    }

    fn both(bytes: Vec<u8>) -> [Option<Result<CallRequest, Box<InvalidCall>>>; 2] {
        let bytes = Bytes::from(bytes);
        [read(&bytes, &bytes).ok(), InvokeRequest::decode(bytes).ok().map(call_request)]
    }

    proptest! {
        #[test]
        fn decoding_matches_generated_decoder(requests in prop::collection::vec(request(), 1..3), further in 16..99_u32) {
            let mut bytes = Vec::new();
            for request in requests {
                // Concatenated messages decode as one message with repeated fields.
                request.encode(&mut bytes).expect("encoding into a Vec cannot fail");
                put_number(further, 300, &mut bytes);
                put_bytes(further, b"unknown field", &mut bytes);
            }
            let [read, expected] = both(bytes);
            prop_assert!(read.is_some());
            prop_assert_eq!(read, expected);
        }

        #[test]
        fn corrupt_input_is_handled_like_generated_decoder(
            request in request(), at: prop::sample::Index, byte: u8, noise in prop::collection::vec(any::<u8>(), 0..20),
        ) {
            let mut bytes = request.encode_to_vec();
            if !bytes.is_empty() {
                let at = at.index(bytes.len());
                bytes[at] = byte;
            }
            for bytes in [bytes, noise] {
                let [read, expected] = both(bytes);
                prop_assert_eq!(read, expected);
            }
        }
    }

    #[test]
    fn metadata_and_labels_take_linear_work() {
        let request = |count: usize| {
            let metadata: HashMap<_, _> = (0..count).map(|n| (n.to_string(), String::new())).collect();
            Bytes::from(
                InvokeRequest { labels: metadata.clone(), metadata, ..Default::default() }.encode_to_vec(),
            )
        };
        crate::scaling::assert_linear("call", 300, request, |message| drop(read(message, message).unwrap()));
    }
}
