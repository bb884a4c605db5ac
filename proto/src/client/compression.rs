//! Decompresses the replies that devices have compressed.

use rollcall_session::compression::{self, CONTENT_ENCODING, GZIP};
use tonic::Code;

use super::{CallError, limits::INLINE_DECOMPRESSION_BYTES};
use crate::api::{InvokeResponse, Outcome, Reason};

/// Returns true if the device compressed `reply`.
pub(super) fn is_compressed(reply: &InvokeResponse) -> bool {
    !reply.metadata.is_empty() && reply.metadata.get(CONTENT_ENCODING).is_some_and(|coding| coding == GZIP)
}

/// Restores the payload of a compressed reply, which may expand to at most `max_bytes`.
pub(super) async fn decompress(
    mut reply: InvokeResponse,
    max_bytes: usize,
) -> Result<InvokeResponse, CallError> {
    let compressed = std::mem::take(&mut reply.payload);
    let is_small = compressed.len() <= INLINE_DECOMPRESSION_BYTES;
    let expand = move || compression::decompress(&compressed, max_bytes);
    let expanded = match is_small {
        true => expand(),
        false => tokio::task::spawn_blocking(expand).await.unwrap_or_else(|error| Err(error.into())),
    };
    reply.payload = expanded.map_err(|error| {
        let (code, reason) = match error.kind() {
            std::io::ErrorKind::FileTooLarge => (Code::OutOfRange, Reason::PayloadTooLarge),
            _ => (Code::Aborted, Reason::ReplyLost),
        };
        let message = format!("cannot decompress the reply of device {}: {error}", reply.device_id);
        CallError::local(code, reason, Outcome::Executed, message)
    })?;
    reply.metadata.remove(CONTENT_ENCODING);
    Ok(reply)
}
