//! Encodes everything in a reply except its payload as HTTP response headers.

use std::fmt::{self, Arguments, Display, Formatter};

use http::{HeaderMap, HeaderName, HeaderValue};
use rollcall_router::Timings;

use super::metadata::{self, MetadataForm};
use crate::{api::header_text, calls::CallReply};

/// A reply, and the metadata form that its caller expects.
pub(super) struct HttpReply {
    pub(super) call: CallReply,
    pub(super) metadata: MetadataForm,
    /// Whether the device compressed the payload.
    pub(super) is_gzip: bool,
}

/// Calls `header` with each response header. Names are lowercase, and values are printable ASCII.
pub(super) fn each(reply: &HttpReply, mut header: impl FnMut(&str, Arguments<'_>)) {
    let HttpReply { call: CallReply { reply, request_id, cluster_id }, metadata: form, is_gzip } = reply;
    header("rollcall-device-id", format_args!("{}", header_text::escape(&reply.device_id)));
    header("rollcall-epoch", format_args!("{}", reply.epoch.0));
    header("rollcall-node", format_args!("{}", header_text::escape(&reply.node)));
    header("rollcall-request-id", format_args!("{}", header_text::escape(request_id)));
    header("rollcall-attempts", format_args!("{}", reply.attempts));
    header("rollcall-index", format_args!("{}", reply.index.0));
    header("rollcall-cluster-id", format_args!("{}", header_text::escape(cluster_id)));
    header("server-timing", format_args!("{}", ServerTiming(&reply.timings)));
    let kind = reply.headers.content_type();
    if !kind.is_empty() && kind.bytes().all(|byte| byte == b'\t' || (b' '..=b'~').contains(&byte)) {
        header("content-type", format_args!("{kind}"));
    }
    if *is_gzip {
        header("content-encoding", format_args!("gzip"));
        // Repeat the length from the gzip trailer, because some clients accept a truncated stream.
        let length = reply.payload.last_chunk().map_or(u32::MAX, |length| u32::from_le_bytes(*length));
        header("rollcall-uncompressed-bytes", format_args!("{length}"));
    }
    match form {
        MetadataForm::List if reply.headers.metadata().next().is_none() => {}
        MetadataForm::List => header(metadata::LIST, format_args!("{}", metadata::List(&reply.headers))),
        MetadataForm::HeaderPerEntry => {
            for (key, value) in reply.headers.metadata() {
                if let Some(name) = header_text::name(metadata::PREFIX, key) {
                    header(name.as_str(), format_args!("{}", header_text::escape(value)));
                }
            }
        }
    }
}

/// Collects the response headers into a `HeaderMap`.
pub(super) fn map(reply: &HttpReply) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(16);
    each(reply, |name, value| {
        let value = HeaderValue::try_from(value.to_string());
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name.as_bytes()), value) {
            headers.append(name, value);
        }
    });
    headers
}

/// Formats call timings as a `Server-Timing` header value, in milliseconds.
struct ServerTiming<'a>(&'a Timings);

impl Display for ServerTiming<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Timings { queue, forward, write, device, total } = self.0;
        let parts =
            [("queue", queue), ("forward", forward), ("write", write), ("device", device), ("total", total)];
        let mut separator = "";
        for (name, part) in parts {
            let Some(part) = part else { continue };
            // Use integer formatting: formatting floats would take longer than all other headers
            // together.
            let micros = part.as_micros() as u64;
            write!(f, "{separator}{name};dur={}.{:03}", micros / 1_000, micros % 1_000)?;
            separator = ", ";
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use rollcall_registry::model::ids::{Epoch, LogIndex};
    use rollcall_router::Reply;

    use super::*;
    use crate::calls::Headers;

    /// Builds a reply with the given payload and device headers.
    pub(in crate::api::http) fn reply(
        payload: &'static str,
        kind: &str,
        metadata: &[(&str, &str)],
    ) -> HttpReply {
        let metadata = metadata.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let timings = Timings {
            device: Some(Duration::from_micros(5_042)),
            total: Some(Duration::from_secs(61)),
            ..Timings::default()
        };
        let call = CallReply {
            reply: Reply {
                payload: payload.into(),
                headers: Headers::new(kind.to_owned(), metadata.collect()),
                device_id: "café/1".into(),
                epoch: Epoch(1 << 40),
                node: "n1".into(),
                attempts: 2,
                index: LogIndex(300),
                timings,
            },
            request_id: "r1".into(),
            cluster_id: "c1".into(),
        };
        HttpReply { call, metadata: MetadataForm::HeaderPerEntry, is_gzip: false }
    }

    #[test]
    fn device_strings_are_escaped_in_reply_headers() {
        let headers = map(&reply("", "text/plain", &[("Trace Id", "50 % für\r\nZoë ")]));
        for (name, value) in [
            ("rollcall-device-id", "caf%C3%A9/1"),
            ("rollcall-epoch", "1099511627776"),
            ("rollcall-node", "n1"),
            ("rollcall-request-id", "r1"),
            ("rollcall-attempts", "2"),
            ("rollcall-index", "300"),
            ("rollcall-cluster-id", "c1"),
            ("server-timing", "device;dur=5.042, total;dur=61000.000"),
            ("content-type", "text/plain"),
            ("rollcall-meta-trace%20id", "50%20%25%20f%C3%BCr%0D%0AZo%C3%AB%20"),
        ] {
            assert_eq!(headers[name], value, "{name}");
        }
        assert_eq!(headers.len(), 10);
        assert!(!map(&reply("", "text/plain\r\na: b", &[])).contains_key("content-type"));
    }
}
