//! Compresses a handler's reply for a caller that accepts gzip.

use rollcall_session::compression::{self, CONTENT_ENCODING, GZIP};

use crate::{call::Reply, limits};

/// Returns true if `reply` should be compressed. A reply above `max_bytes` is left as it is, so
/// that it always exceeds the payload limit, regardless of how well it compresses or whether the
/// caller accepts gzip.
pub(crate) fn applies(reply: &Reply, max_bytes: u64) -> bool {
    reply.payload.len() as u64 <= max_bytes
        && compression::is_compressible(&reply.payload, &reply.content_type, &reply.metadata)
}

/// Compresses `reply` and records the encoding in its metadata, or returns it unchanged if
/// compression saves too little.
pub(crate) async fn compress(mut reply: Reply) -> Reply {
    let payload = reply.payload.clone();
    let compressed = match payload.len() <= limits::INLINE_COMPRESSION_BYTES {
        true => compression::compress(&payload),
        false => tokio::task::spawn_blocking(move || compression::compress(&payload)).await.ok().flatten(),
    };
    if let Some(compressed) = compressed {
        reply.payload = compressed;
        reply.metadata.insert(CONTENT_ENCODING.to_owned(), GZIP.to_owned());
    }
    reply
}
