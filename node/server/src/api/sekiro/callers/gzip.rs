//! gzip compression of responses, for callers that accept it.

use std::io::Write;

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderMap, header::ACCEPT_ENCODING};

use crate::{api::sekiro::offload, limits::SEKIRO_GZIP_BYTES};

/// Returns whether the `accept-encoding` header allows gzip.
pub(super) fn is_accepted(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT_ENCODING).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|coding| {
        let (name, quality) = coding.split_once(';').unwrap_or((coding, ""));
        let quality = quality.trim().strip_prefix("q=").and_then(|quality| quality.parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && quality != Some(0.0)
    })
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_support_is_read_from_accept_encoding() {
        let accepts =
            |value: &str| is_accepted(&HeaderMap::from_iter([(ACCEPT_ENCODING, value.parse().unwrap())]));
        assert!(accepts("gzip, deflate") && accepts("br;q=1.0, GZIP;q=0.8"));
        assert!(!accepts("gzip;q=0") && !accepts("identity") && !is_accepted(&HeaderMap::new()));
    }
}
