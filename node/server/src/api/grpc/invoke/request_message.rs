//! Reads the single message of a unary request. The message usually arrives in one chunk, and is
//! then not copied.

use std::pin::Pin;

use bytes::{Buf, Bytes, BytesMut};
use http_body::Body;
use http_body_util::BodyExt;
use rollcall_proto::grpc_messages::{PREFIX_BYTES, Prefix};
use tonic::Status;
use tower::BoxError;

/// Reads a message of at most `max_bytes` bytes.
///
/// # Errors
/// Fails if `body` cannot be read or does not contain exactly one complete message, or if the
/// message is compressed or larger than `max_bytes`.
pub(super) async fn read<B>(mut body: Pin<&mut B>, max_bytes: usize) -> Result<Bytes, Status>
where
    B: Body<Data = Bytes, Error = BoxError>,
{
    let mut first = next(&mut body).await?.unwrap_or_default();
    check(&first, max_bytes)?;
    let mut all = BytesMut::new();
    while let Some(part) = next(&mut body).await? {
        if all.is_empty() {
            all.reserve(needed(&first).unwrap_or(first.len()) + part.len());
            all.extend_from_slice(&first);
        }
        all.extend_from_slice(&part);
        check(&all, max_bytes)?;
    }
    if !all.is_empty() {
        first = all.freeze();
    }
    match needed(&first) {
        Some(needed) if needed == first.len() => {
            first.advance(PREFIX_BYTES);
            Ok(first)
        }
        Some(needed) if needed < first.len() => Err(Status::internal("More than one request message.")),
        None if first.is_empty() => Err(Status::internal("Missing request message.")),
        Some(_) | None => Err(Status::internal("Unexpected EOF decoding stream.")),
    }
}

/// Returns the next non-empty data chunk, ignoring trailers.
async fn next<B>(body: &mut Pin<&mut B>) -> Result<Option<Bytes>, Status>
where
    B: Body<Data = Bytes, Error = BoxError>,
{
    while let Some(frame) = body.frame().await {
        match frame.map_err(Status::from_error)?.into_data() {
            Ok(data) if !data.is_empty() => return Ok(Some(data)),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(None)
}

/// Returns the length of the message including its prefix, or `None` if the prefix is incomplete.
fn needed(received: &[u8]) -> Option<usize> {
    Prefix::parse(received).map(|prefix| PREFIX_BYTES + prefix.length)
}

/// Rejects a compressed or oversized message as soon as its prefix has arrived.
#[allow(clippy::result_large_err)]
fn check(received: &[u8], max_bytes: usize) -> Result<(), Status> {
    if received.first().is_some_and(|flag| *flag != 0) {
        return Err(Status::internal(
            "the message is compressed, but the request has no `grpc-encoding` header",
        ));
    }
    let length = needed(received).map_or(0, |needed| needed - PREFIX_BYTES);
    if length > max_bytes {
        return Err(Status::out_of_range(format!(
            "the message has {length} bytes, the limit is {max_bytes} bytes"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::stream::iter;
    use http_body::Frame;
    use http_body_util::StreamBody;
    use proptest::prelude::*;
    use tonic::Code;

    use super::*;

    fn read_parts(bytes: &[u8], part: usize, max_bytes: usize) -> Result<Bytes, Code> {
        let frames = bytes.chunks(part).map(|part| Ok(Frame::data(Bytes::copy_from_slice(part))));
        let body = StreamBody::new(iter(frames.collect::<Vec<Result<_, BoxError>>>()));
        futures::executor::block_on(read(pin!(body), max_bytes)).map_err(|status| status.code())
    }

    fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
        [&[flag], &(message.len() as u32).to_be_bytes()[..], message].concat()
    }

    proptest! {
        #[test]
        fn message_is_read_for_any_chunk_size(
            message in prop::collection::vec(any::<u8>(), 0..60), part in 1..70_usize,
        ) {
            let whole = framed(0, &message);
            prop_assert_eq!(read_parts(&whole, part, 60), Ok(Bytes::from(message.clone())));
            for wrong in [&whole[..whole.len() - 1], &[&whole[..], &[0]].concat(), &framed(1, &message), &[]] {
                prop_assert_eq!(read_parts(wrong, part, 60), Err(Code::Internal));
            }
            if !message.is_empty() {
                prop_assert_eq!(read_parts(&whole, part, message.len() - 1), Err(Code::OutOfRange));
            }
        }
    }

    #[test]
    fn message_in_many_chunks_takes_linear_work() {
        crate::scaling::assert_linear(
            "unary request",
            4_000,
            |size| framed(0, &vec![7; size]),
            |wire| {
                read_parts(wire, 8, usize::MAX).unwrap();
            },
        );
    }
}
