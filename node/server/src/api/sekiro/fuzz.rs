//! Entry points for the fuzz targets in `cluster-tests/fuzz`; not a stable API. Each function
//! returns true if it accepts the input, and none may panic.

use bytes::BytesMut;
use tokio_util::codec::Decoder;

use super::{
    callers,
    devices::replay,
    json,
    packet::PacketCodec,
    parameters::{self, Parameters},
    text::Charset,
};

/// Small enough for mutated input to reach the limits.
const MESSAGE_BYTES: usize = 4096;

/// Parses a request. The input is its content type, query and body, separated by line feeds.
pub fn request(bytes: &[u8]) -> bool {
    let mut lines = bytes.splitn(3, |byte| *byte == b'\n');
    let mut line = || String::from_utf8_lossy(lines.next().unwrap_or_default());
    let (content_type, query) = (line(), line());
    let body = lines.next().unwrap_or_default();
    let _ = parameters::find_token(body);
    let Ok(charset) = Charset::of(&content_type) else { return false };
    let Ok(mut parameters) = Parameters::of_query(&query) else { return false };
    let merged = Parameters::of_body(body, charset).and_then(|body| parameters.merge(body));
    assert!(json::is_valid(&parameters.to_json()), "a device would receive invalid JSON");
    merged.is_ok()
}

/// Decodes the input as the packets of a device that has two calls in flight, with the sequence
/// numbers 2 and 3, and renders the replies for callers.
pub fn packets(bytes: &[u8]) -> bool {
    let mut codec = PacketCodec::new(MESSAGE_BYTES);
    let mut buffer = BytesMut::from(bytes);
    let packets = std::iter::from_fn(|| codec.decode(&mut buffer).ok().flatten());
    callers::render_replies(replay::packets(packets, MESSAGE_BYTES))
}

/// Like [`packets`], but for a WebSocket device. Each line of the input is one message.
pub fn page(bytes: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(bytes) else { return false };
    callers::render_replies(replay::page(text.lines(), MESSAGE_BYTES))
}
