use proptest::prelude::*;
use prost::{Message, encoding::decode_varint};

use super::*;
use crate::device::{AttachResponse, Call, attach_response::Frame};

fn call() -> Call {
    Call {
        tag: u64::MAX,
        token: "token".into(),
        epoch: 1 << 40,
        action: "ächo".to_owned(),
        remaining: Some(prost_types::Duration { seconds: i64::from(u32::MAX), nanos: 999_999_999 }),
        payload: vec![7; 300].into(),
        metadata: [("key".to_owned(), "v".repeat(200))].into(),
        idempotent: true,
        ..Call::default()
    }
}

#[test]
fn manual_encoding_decodes_as_generated_message() {
    let Call { tag, token, epoch, action, payload, metadata, .. } = call();
    let mut bytes = Vec::new();
    put_number(1, 300, &mut bytes);
    put_message(5, payload.len(), &mut bytes, |into| {
        put_number(1, tag, into);
        put_bytes(2, &token, into);
        put_number(3, epoch, into);
        put_bytes(4, action.as_bytes(), into);
        put_bytes(5, b"", into);
        put_duration(6, Duration::new(u32::MAX.into(), 999_999_999), into);
        metadata.iter().for_each(|(key, value)| put_entry(10, (key, value), into));
        put_number(11, 1, into);
        put_length(7, payload.len(), into);
    });
    bytes.extend_from_slice(&payload);
    let expected = AttachResponse { slot: 300, frame: Some(Frame::Call(call().into())) };
    assert_eq!(AttachResponse::decode(&bytes[..]), Ok(expected));
}

#[test]
fn reads_fields_of_generated_message() {
    let bytes = call().encode_to_vec();
    let fields: Vec<_> =
        Fields::of(&bytes).map(|field| field.expect("field should be well-formed")).collect();
    assert_eq!(fields.iter().map(|(field, _)| *field).collect::<Vec<_>>(), [1, 2, 3, 4, 6, 7, 10, 11]);
    assert_eq!(fields[0].1, Value::Number(u64::MAX));
    assert_eq!(fields[3].1.text(), Ok("ächo"));
    assert_eq!(fields[5].1, Value::Bytes(&[7; 300]));
    assert_eq!(fields[6].1.entry(), Ok(("key", &*"v".repeat(200))));
}

#[test]
fn fixed_width_fields_are_skipped_and_wrong_types_rejected() {
    let mut message = vec![5 << 3 | WireType::ThirtyTwoBit as u8, 1, 2, 3, 4];
    put_number(1, 300, &mut message);
    message.extend([6 << 3 | WireType::SixtyFourBit as u8, 1, 2, 3, 4, 5, 6, 7, 8]);
    put_bytes(2, b"\xff", &mut message);
    let fields: Vec<_> =
        Fields::of(&message).map(|field| field.expect("field should be well-formed")).collect();
    let [other, number, _, bytes] = fields[..] else { panic!("{fields:?}") };
    assert_eq!((other, number), ((5, Value::Other), (1, Value::Number(300))));
    assert_eq!((other.1.number(), other.1.bytes()), (Err(Unusual), Err(Unusual)));
    assert_eq!((number.1.bytes(), bytes.1.number()), (Err(Unusual), Err(Unusual)));
    assert_eq!((bytes.1.text(), bytes.1.entry()), (Err(Unusual), Err(Unusual)));
}

#[test]
fn malformed_field_returns_error_and_ends_iteration() {
    for bytes in [
        &[0x08][..],
        &[0x12, 2, 0],
        &[0x0d, 0, 0, 0],
        &[0x00, 1],
        &[0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2],
        &[0xff; 12],
    ] {
        let mut fields = Fields::of(bytes);
        assert_eq!((fields.next(), fields.next()), (Some(Err(Unusual)), None), "{bytes:?}");
    }
}

#[test]
fn length_prefix_supports_maximum_grpc_message_size() {
    for length in [0, 127, 128, 256 << 20, u32::MAX as usize] {
        let mut head = Vec::new();
        put_message(3, length, &mut head, |_| {});
        let (key, mut written) = head.split_at(1);
        assert_eq!((key, decode_varint(&mut written)), (&[3 << 3 | 2][..], Ok(length as u64)));
        assert!(written.is_empty());
    }
}

proptest! {
    #[test]
    fn padded_varint_round_trips(number: u64) {
        prop_assert_eq!(decode_varint(&mut &padded_varint::<10>(number)[..]), Ok(number));
        let length = number % (1 << (7 * LENGTH_WIDTH));
        prop_assert_eq!(decode_varint(&mut &padded_varint::<LENGTH_WIDTH>(length)[..]), Ok(length));
    }

    #[test]
    fn varint_encoding_matches_prost(field in 1..1_u32 << 29, number in any::<u64>(), shift in 0..64_u32) {
        let (field, number) = ((field >> (shift % 29)).max(1), (number >> shift).max(1));
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        put_number(field, number, &mut ours);
        prost::encoding::uint64::encode(field, &number, &mut theirs);
        prop_assert_eq!(&ours, &theirs);
        prop_assert_eq!(Fields::of(&ours).collect::<Vec<_>>(), [Ok((field, Value::Number(number)))]);
    }

    #[test]
    fn overlong_varint_handling_matches_prost(last in prop::array::uniform2(0..4_u8), more in 0..2_u8) {
        let number = [&[0xff; 9][..], &[last[0] | more << 7, last[1]]].concat();
        let read = Fields::of(&[&[1 << 3], &number[..]].concat()).next().map(|field| field.is_ok());
        prop_assert_eq!(read, Some(decode_varint(&mut &number[..]).is_ok()));
    }

    #[test]
    fn duration_round_trips(seconds: i64, nanos: i32) {
        let (duration, mut read) = (prost_types::Duration { seconds, nanos }, prost_types::Duration::default());
        prop_assert_eq!(Value::Bytes(&duration.encode_to_vec()).merge_duration(&mut read), Ok(()));
        prop_assert_eq!(read, duration);
    }

    #[test]
    fn wire_format_validation_matches_prost(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
        let is_readable = Fields::of(&bytes).all(|field| field.is_ok());
        // The empty message `()` skips every field as unknown, so it only validates the wire
        // format.
        prop_assert_eq!(is_readable, <() as Message>::decode(&bytes[..]).is_ok());
    }
}
