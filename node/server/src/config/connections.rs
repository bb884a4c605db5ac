//! Settings for per-connection limits and timeouts.

use std::time::Duration;

use super::{BadValue, ConfigError, Layers, settings::conflict, table, table::settings, value};
use crate::limits::{
    AUTO_STREAMS, BYTES_PER_AUTO_STREAM, CALLS_HELD, MAX_CONNECTION_BYTES, MAX_HEADERS_BYTES,
    MESSAGE_OVERHEAD_BYTES, MIN_CONNECTION_BYTES, MIN_HEADERS_BYTES,
};

settings! {
    Advanced IDENTITY_CONNECTIONS = "identity_connections", "COUNT", Text("20000"),
        "Maximum connections with the same credentials (a token or certificate name) to the API and device \
         listeners combined. Requests on further connections are refused. Raise it if more devices than \
         this share a token on one node. 0 means unlimited",
        "Matches `address_connections`, because a whole fleet may share one token";

    Advanced CONNECTION_BYTES = "connection_bytes", "SIZE", Text("auto"),
        "Memory budget of one caller's connection for payloads in flight and unread replies. At the limit, \
         new calls are refused; at twice the limit, further replies are discarded. Partially received \
         requests have a separate budget of the same size. Payloads under 4 KiB are not counted. `auto` \
         means a quarter of `client_memory`, but room for two to sixteen calls of `max_payload`",
        "Leaves most of a `client_memory` of 256 MiB or more to other callers";

    Advanced CONNECTION_STREAMS = "connection_streams", "COUNT", Text("auto"),
        "Maximum concurrent requests, including streams, on one caller's connection. Clients queue further \
         requests. `auto` means one per 128 KiB of `client_memory`, from 1,000 to 10,000",
        "Callers that need more should use `InvokeStream`, which carries as many calls on a single stream";

    Advanced CONNECTION_DEVICES = "connection_devices", "COUNT", Count(rollcall_router::limits::SLOTS_PER_CONNECTION),
        "Maximum number of devices on one connection. Further devices are refused",
        "Enough for a site controller that serves a large site";

    Advanced MAX_HEADERS = "max_headers", "SIZE", Text("32KiB"),
        "Maximum size of a request's headers on any listener, counting names, values and 32 bytes per \
         header. Larger requests are refused. Raise it if you use very large tokens",
        "Call metadata takes up to 8 KiB, or three times that when percent-encoded, and a token about 4 \
         KiB";

    Advanced HANDSHAKE_TIMEOUT = "handshake_timeout", "DURATION", Text("10s"),
        "Timeout for the TLS handshake on any listener, and separately for the first bytes after it. The \
         connection is closed when it expires. Raise it for very slow networks",
        "Allows three round trips, with packet loss, on a poor mobile network";

    Advanced REQUEST_TIMEOUT = "request_timeout", "DURATION", Text("10s"),
        "Timeout for receiving a request on the API or peer listener, or one message of an `InvokeStream`, \
         plus one second per 2 KiB of its size. On the HTTP listener, it applies to the request headers",
        "Allows for a caller on a poor mobile network of 32 kbit/s";

    Advanced ATTACH_TIMEOUT = "attach_timeout", "DURATION", Text("10s"),
        "Time that a device connection has from its first bytes until it opens its `Attach` stream. The \
         connection is closed when it expires",
        "Agents open the stream immediately, which takes a few round trips on a poor mobile network";
}

/// Per-connection limits and timeouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// The maximum number of connections with the same credentials. 0 means unlimited.
    pub of_identity: u32,
    /// The memory budget for requests and replies on a caller's connection.
    pub bytes: usize,
    /// The maximum number of concurrent requests on a caller's connection.
    pub streams: u32,
    /// The maximum number of devices on a device connection.
    pub devices: u32,
    /// The maximum size of a request's headers, counting names, values and 32 bytes per header.
    pub headers_bytes: u32,
    /// The timeout for the TLS handshake, and separately for the first bytes after it.
    pub handshake_timeout: Duration,
    /// The time that a device connection has to open its `Attach` stream.
    pub attach_timeout: Duration,
    /// The timeout for receiving a request, before the allowance for its size is added.
    pub request_timeout: Duration,
}

impl ConnectionLimits {
    pub(super) fn from_layers(
        layers: &Layers,
        max_payload_bytes: usize,
        client_memory: usize,
    ) -> Result<Self, ConfigError> {
        let message_bytes = max_payload_bytes + MESSAGE_OVERHEAD_BYTES;
        let limits = Self {
            of_identity: layers.parsed(&table::IDENTITY_CONNECTIONS, value::up_to_a_million)?,
            bytes: layers
                .parsed(&table::CONNECTION_BYTES, |text| bytes(text, message_bytes, client_memory))?,
            streams: layers.parsed(&table::CONNECTION_STREAMS, |text| streams(text, client_memory))?,
            devices: layers.parsed(&table::CONNECTION_DEVICES, value::one_to_a_million)?,
            headers_bytes: layers.parsed(&table::MAX_HEADERS, headers_bytes)?,
            handshake_timeout: layers.parsed(&table::HANDSHAKE_TIMEOUT, timeout)?,
            attach_timeout: layers.parsed(&table::ATTACH_TIMEOUT, timeout)?,
            request_timeout: layers.parsed(&table::REQUEST_TIMEOUT, timeout)?,
        };
        if limits.bytes < 2 * message_bytes {
            let rule = "`connection_bytes` must hold a call and a reply of `max_payload` each";
            return Err(conflict(layers, &table::CONNECTION_BYTES, &table::MAX_PAYLOAD, rule));
        }
        Ok(limits)
    }
}

fn bytes(text: &str, message_bytes: usize, client_memory: usize) -> Result<usize, BadValue> {
    if text == "auto" {
        return Ok((client_memory / 4).clamp(2 * message_bytes, CALLS_HELD * message_bytes));
    }
    value::size_bytes(text, MIN_CONNECTION_BYTES, MAX_CONNECTION_BYTES, "auto, or 64KiB to 1TiB")
}

fn streams(text: &str, client_memory: usize) -> Result<u32, BadValue> {
    if text == "auto" {
        let (min, max) = AUTO_STREAMS.into_inner();
        return Ok((client_memory / BYTES_PER_AUTO_STREAM).clamp(min, max) as u32);
    }
    value::one_to_a_million(text)
}

fn headers_bytes(text: &str) -> Result<u32, BadValue> {
    let bytes = value::size_bytes(text, MIN_HEADERS_BYTES, MAX_HEADERS_BYTES, "8KiB to 1MiB")?;
    // `MAX_HEADERS_BYTES` fits in a `u32`.
    Ok(u32::try_from(bytes).unwrap_or(u32::MAX))
}

fn timeout(text: &str) -> Result<Duration, BadValue> {
    value::duration(text, Duration::from_millis(100), Duration::from_secs(3_600), "100ms to 1h")
}
