//! Handles replies that a device has compressed. A `CONTENT_ENCODING` entry in the metadata marks
//! such a reply, and nodes normally forward it unchanged.

use rollcall_router::{Failure, Outcome, Reason, Reply};
use rollcall_session::compression::{CONTENT_ENCODING, GZIP, decompress};

/// Removes the compression marker from the metadata of `reply`. Returns whether the reply is
/// compressed.
pub(crate) fn take_marker(reply: &mut Reply) -> bool {
    let is_compressed = reply.headers.get(CONTENT_ENCODING) == Some(GZIP);
    if is_compressed {
        reply.headers.remove(CONTENT_ENCODING);
    }
    is_compressed
}

/// Checks the size that the gzip trailer of a compressed reply declares. Callers expand a reply no
/// further than that size, so this bounds their memory without decompressing the reply here.
///
/// # Errors
/// Fails if the declared size exceeds `max_bytes`.
pub(super) fn check_declared_size(reply: &Reply, max_bytes: usize) -> Result<(), Failure> {
    let declared = reply.payload.last_chunk().map_or(0, |size| u32::from_le_bytes(*size) as usize);
    if declared <= max_bytes || reply.headers.get(CONTENT_ENCODING) != Some(GZIP) {
        return Ok(());
    }
    let message = format!(
        "cannot decompress the device's reply: its gzip trailer declares {declared} bytes, but `max_payload` \
         is {max_bytes}"
    );
    Err(Failure::new(Reason::ReplyLost, Outcome::Executed, message).on_device(reply.device_id.clone()))
}

/// Decompresses `reply` if it is compressed. This is needed only if a caller that does not accept
/// gzip repeats an idempotent call that was first made with gzip accepted.
///
/// # Errors
/// Fails if the payload is corrupt or expands to more than `max_bytes`.
pub(super) fn undo(reply: &mut Reply, max_bytes: usize) -> Result<(), Failure> {
    if take_marker(reply) {
        reply.payload = decompress(&reply.payload, max_bytes).map_err(|error| {
            let message = format!("cannot decompress the device's reply: {error}");
            Failure::new(Reason::ReplyLost, Outcome::Executed, message).on_device(reply.device_id.clone())
        })?;
    }
    Ok(())
}
