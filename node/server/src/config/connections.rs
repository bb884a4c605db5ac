//! Settings for per-connection limits and timeouts.

use std::time::Duration;

use super::{BadValue, ConfigError, Layers, settings::conflict, table, table::settings, value};
use crate::limits::{
    CALLS_HELD, MAX_CONNECTION_BYTES, MAX_HEADERS_BYTES, MESSAGE_OVERHEAD_BYTES, MIN_CONNECTION_BYTES,
    MIN_HEADERS_BYTES,
};

settings! {
    Advanced IDENTITY_CONNECTIONS = "identity_connections", "COUNT", Text("20000"),
        "Connections to the API and device listeners together that may use the same credentials (a token, or a certificate's name); \
         requests on more are refused. 0: no limit",
        "as `address_connections`: a fleet may share one token; raise it where more of its devices connect to one node";
    Advanced CONNECTION_BYTES = "connection_bytes", "SIZE", Text("auto"),
        "Bytes of payloads in flight and unread replies that one caller's connection may hold on this node: at the limit it starts no more \
         calls, at twice the limit further replies are given up. Requests that are still arriving have the same limit apart. Payloads below \
         4 KiB do not count. auto: sixteen calls of `max_payload`",
        "five hundred of the half megabytes that devices usually return, and no caller alone takes all memory";
    Advanced CONNECTION_STREAMS = "connection_streams", "COUNT", Text("10000"),
        "Requests in progress on one caller's connection, streams included; the client holds further ones back",
        "more calls than that belong on an `InvokeStream`, which carries as many";
    Advanced CONNECTION_DEVICES = "connection_devices", "COUNT", Count(rollcall_router::limits::SLOTS_PER_CONNECTION),
        "Devices on one connection; more are refused",
        "a site controller with a large site behind it";
    Advanced MAX_HEADERS = "max_headers", "SIZE", Text("32KiB"),
        "The largest headers of a request on any listener, names and values and 32 bytes for each; larger ones are refused",
        "a call's metadata has up to 8 KiB, three times that in percent-encoding, and a token some 4 KiB";
    Advanced HANDSHAKE_TIMEOUT (formerly "handshake_patience") = "handshake_timeout", "DURATION", Text("10s"),
        "How long a connection to any listener may take for its TLS handshake, and again for its first bytes after it; then it is closed",
        "three round trips of a bad mobile network, with losses";
    Advanced REQUEST_TIMEOUT (formerly "request_patience") = "request_timeout", "DURATION", Text("10s"),
        "How long a request to the API or peer listener, or a message of an `InvokeStream`, may take to arrive, beside the time for its \
         bytes at 16 KiB a second; on the HTTP listener, how long the headers may take",
        "callers have a better network than a bad mobile one";
    Advanced ATTACH_TIMEOUT (formerly "attach_patience") = "attach_timeout", "DURATION", Text("10s"),
        "How long a device's connection may take from its first bytes until it opens its stream `Attach`; then it is closed",
        "agents open it at once, and a bad mobile network needs a few round trips";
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
    pub(super) fn from_layers(layers: &Layers, max_payload_bytes: usize) -> Result<Self, ConfigError> {
        let message_bytes = max_payload_bytes + MESSAGE_OVERHEAD_BYTES;
        let limits = Self {
            of_identity: layers.parsed(&table::IDENTITY_CONNECTIONS, value::up_to_a_million)?,
            bytes: layers.parsed(&table::CONNECTION_BYTES, |text| bytes(text, message_bytes))?,
            streams: layers.parsed(&table::CONNECTION_STREAMS, value::one_to_a_million)?,
            devices: layers.parsed(&table::CONNECTION_DEVICES, value::one_to_a_million)?,
            headers_bytes: layers.parsed(&table::MAX_HEADERS, headers_bytes)?,
            handshake_timeout: layers.parsed(&table::HANDSHAKE_TIMEOUT, timeout)?,
            attach_timeout: layers.parsed(&table::ATTACH_TIMEOUT, timeout)?,
            request_timeout: layers.parsed(&table::REQUEST_TIMEOUT, timeout)?,
        };
        if limits.bytes < 2 * message_bytes {
            let rule = "a call with the largest payload and its reply must fit";
            return Err(conflict(layers, &table::CONNECTION_BYTES, &table::MAX_PAYLOAD, rule));
        }
        Ok(limits)
    }
}

fn bytes(text: &str, message_bytes: usize) -> Result<usize, BadValue> {
    if text == "auto" {
        return Ok(CALLS_HELD * message_bytes);
    }
    value::size_bytes(text, MIN_CONNECTION_BYTES, MAX_CONNECTION_BYTES, "auto, or 64KiB to 1TiB")
}

fn headers_bytes(text: &str) -> Result<u32, BadValue> {
    let bytes = value::size_bytes(text, MIN_HEADERS_BYTES, MAX_HEADERS_BYTES, "8KiB to 1MiB")?;
    // `MAX_HEADERS_BYTES` fits in a `u32`.
    Ok(u32::try_from(bytes).unwrap_or(u32::MAX))
}

fn timeout(text: &str) -> Result<Duration, BadValue> {
    value::duration(text, Duration::from_millis(100), Duration::from_secs(3_600), "100ms to 1h")
}
