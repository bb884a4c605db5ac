//! Decompresses the replies that devices have compressed.

use rollcall_session::compression::{self, CONTENT_ENCODING, GZIP};
use tonic::Code;

use super::{CallError, limits::INLINE_DECOMPRESSION_BYTES};
use crate::api::{InvokeResponse, Outcome, Reason};

/// Returns true if the device compressed `reply`.
pub(super) fn is_compressed(reply: &InvokeResponse) -> bool {
    !reply.metadata.is_empty() && reply.metadata.get(CONTENT_ENCODING).is_some_and(|coding| coding == GZIP)
}

/// Restores the payload of a compressed reply, which may expand to at most `max_bytes`. It must also
/// keep to the size in its gzip trailer, which the node has checked against its `max_payload`.
pub(super) async fn decompress(
    mut reply: InvokeResponse,
    max_bytes: usize,
) -> Result<InvokeResponse, CallError> {
    let compressed = std::mem::take(&mut reply.payload);
    let is_small = compressed.len() <= INLINE_DECOMPRESSION_BYTES;
    let declared = compressed.last_chunk().map_or(0, |size| u32::from_le_bytes(*size) as usize);
    let expand = move || compression::decompress(&compressed, max_bytes.min(declared));
    let expanded = match is_small {
        true => expand(),
        false => tokio::task::spawn_blocking(expand).await.unwrap_or_else(|error| Err(error.into())),
    };
    reply.payload = expanded.map_err(|error| {
        let (code, reason) = match error.kind() {
            std::io::ErrorKind::FileTooLarge if declared > max_bytes => {
                (Code::OutOfRange, Reason::PayloadTooLarge)
            }
            _ => (Code::Aborted, Reason::ReplyLost),
        };
        let message = format!("cannot decompress the reply of device {}: {error}", reply.device_id);
        CallError::local(code, reason, Outcome::Executed, message)
    })?;
    reply.metadata.remove(CONTENT_ENCODING);
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reply_expands_no_further_than_its_trailer_declares() {
        let members = [1_000_000, 1_000].map(|bytes| compression::compress(&vec![0; bytes]).unwrap());
        let reply = InvokeResponse { payload: members.concat().into(), ..InvokeResponse::default() };
        let error = decompress(reply, usize::MAX).await.unwrap_err();
        assert_eq!(error.reason, Reason::ReplyLost);
        assert!(error.message.contains("more than 1000 bytes"), "{error}");
    }
}
