//! Settings for calls: timeouts, payload size, rate limits, the access log and tracing.

use std::time::Duration;

use super::{BadValue, ConfigError, Layers, settings::conflict, table, table::settings, value};
use crate::{
    limits::{MAX_PAYLOAD_BYTES, MIN_PAYLOAD_BYTES},
    telemetry::{AccessLog, traces::TraceSettings},
};

settings! {
    Usual DEFAULT_TIMEOUT = "default_timeout", "DURATION", Text("30s"),
        "Deadline of a call that sets none",
        "devices may take 20 s; a call without a deadline would hold its memory for ever";
    Advanced MAX_TIMEOUT = "max_timeout", "DURATION", Text("5m"),
        "The longest deadline of a call; longer ones are shortened to it",
        "bounds how long a forgotten call holds its memory";
    Usual MAX_PAYLOAD = "max_payload", "SIZE", Bytes(rollcall_router::limits::PAYLOAD_BYTES),
        "The largest payload of a call or reply. The same on all nodes",
        "thirty times the half megabyte that devices usually return";
    Advanced CALLER_RATE = "caller_rate", "PER_SECOND", Text("0"),
        "Calls per second that this node accepts from one caller, a second's worth of them at once; and as many other requests (reads, \
         watches, administration). More are RATE_LIMITED. A broadcast is one call. 0: no limit",
        "what calls cost is bounded by the devices' capacities; set it where teams share a cluster. With access open all callers count as one";
    Advanced CALLER_IN_FLIGHT = "caller_in_flight", "COUNT", Text("0"),
        "Calls that one caller may have in flight on this node; more are RATE_LIMITED. A broadcast is one call. 0: no limit",
        "the streams of a connection are bounded, and only its owner knows how many connections a caller needs";
    Advanced GROUP_RATE = "group_rate", "PER_SECOND", Text("0"),
        "Calls per second that this node accepts for one group, a second's worth of them at once; more are RATE_LIMITED. A call that names \
         a device and no group does not count. 0: no limit",
        "only you know how many calls a group should get";
    Advanced ACCESS_LOG_RATE = "access_log_rate", "PER_SECOND", Text("10"),
        "How many failed and slow calls are logged per second; each line says how many were left out. 0: none",
        "enough to see what fails, too little to fill a disk";
    Advanced SLOW_CALL = "slow_call", "DURATION", Text("30s"),
        "Calls that take this long are logged even if they succeed",
        "as long as a call without a deadline of its own may take";
    Advanced OTLP_ENDPOINT = "otlp_endpoint", "URL", Text(""),
        "Collector that gets traces of calls, by OTLP over gRPC: http://HOST:PORT or https://HOST:PORT; empty: no traces",
        "few have a collector, and a trace costs more than a call";
    Advanced TRACE_SAMPLE = "trace_sample", "SHARE", Text("0.01"),
        "With `otlp_endpoint`: the share of calls that are traced, 0 to 1. If a caller sends a `traceparent`, that decides for its call",
        "enough to see where time goes, and no burden";
}

/// Timeouts and size limits for calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallLimits {
    /// The timeout of calls that set none. At most `max_timeout`.
    pub default_timeout: Duration,
    /// The upper bound on any call's timeout.
    pub max_timeout: Duration,
    /// The maximum payload size of a call or reply.
    pub max_payload_bytes: usize,
}

/// Per-node limits on calls. 0 means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RateLimits {
    pub caller_per_second: u32,
    pub caller_in_flight: u32,
    pub group_per_second: u32,
}

impl CallLimits {
    pub(super) fn from_layers(layers: &Layers) -> Result<Self, ConfigError> {
        let limits = Self {
            default_timeout: layers.parsed(&table::DEFAULT_TIMEOUT, call_timeout)?,
            max_timeout: layers.parsed(&table::MAX_TIMEOUT, call_timeout)?,
            max_payload_bytes: layers.parsed(&table::MAX_PAYLOAD, |text| {
                value::size_bytes(text, MIN_PAYLOAD_BYTES, MAX_PAYLOAD_BYTES, "1KiB to 256MiB")
            })?,
        };
        if limits.default_timeout > limits.max_timeout {
            let rule = "the default must not be longer than the maximum";
            return Err(conflict(layers, &table::DEFAULT_TIMEOUT, &table::MAX_TIMEOUT, rule));
        }
        Ok(limits)
    }
}

impl RateLimits {
    pub(super) fn from_layers(layers: &Layers) -> Result<Self, ConfigError> {
        Ok(Self {
            caller_per_second: layers.parsed(&table::CALLER_RATE, value::up_to_a_million)?,
            caller_in_flight: layers.parsed(&table::CALLER_IN_FLIGHT, value::up_to_a_million)?,
            group_per_second: layers.parsed(&table::GROUP_RATE, value::up_to_a_million)?,
        })
    }
}

pub(super) fn access_log(layers: &Layers) -> Result<AccessLog, ConfigError> {
    Ok(AccessLog {
        lines_per_second: layers.parsed(&table::ACCESS_LOG_RATE, access_log_rate)?,
        slow: layers.parsed(&table::SLOW_CALL, call_timeout)?,
    })
}

/// Parses the trace settings. Returns `None` if tracing is disabled.
pub(super) fn traces(layers: &Layers) -> Result<Option<TraceSettings>, ConfigError> {
    let sample = layers.parsed(&table::TRACE_SAMPLE, |text| {
        let share = text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
        share.ok_or_else(|| BadValue::new("not a share", "0 to 1, such as 0.01"))
    })?;
    let endpoint = layers.parsed(&table::OTLP_ENDPOINT, |text| match text {
        "" => Ok(None),
        _ if text.contains('@') => Err(BadValue::new(
            "a name and password in the URL would show up in logs and listings",
            "http://HOST:PORT or https://HOST:PORT",
        )),
        _ if text.starts_with("http://") || text.starts_with("https://") => Ok(Some(text.to_owned())),
        _ => Err(BadValue::new("not a URL", "http://HOST:PORT or https://HOST:PORT")),
    })?;
    Ok(endpoint.map(|endpoint| TraceSettings { endpoint, sample }))
}

fn call_timeout(text: &str) -> Result<Duration, BadValue> {
    value::duration(text, Duration::from_millis(1), Duration::from_secs(86_400), "1ms to 24h")
}

fn access_log_rate(text: &str) -> Result<u32, BadValue> {
    const ALLOWED: &str = "0 to 100000";
    let rate = text.parse().map_err(|_| BadValue::new("not a whole number", ALLOWED))?;
    if rate <= 100_000 { Ok(rate) } else { Err(BadValue::new("out of bounds", ALLOWED)) }
}
