//! gzip compression of responses, for callers that accept it.

use std::io::Write;

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};

use crate::{api::sekiro::offload, limits::SEKIRO_GZIP_BYTES};

/// Compresses `body`, or returns `None` if it is too small to benefit.
pub(super) async fn compressed(body: &Bytes) -> Option<Bytes> {
    if body.len() < SEKIRO_GZIP_BYTES {
        return None;
    }
    let body = body.clone();
    offload::run(body.len(), move || compress(&body)).await.ok().map(Bytes::from)
}

fn compress(body: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(body.len() / 4), Compression::fast());
    encoder.write_all(body)?;
    encoder.finish()
}
