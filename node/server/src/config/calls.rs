//! Settings for calls: timeouts, payload size, rate limits, the access log and tracing.

use std::{path::PathBuf, time::Duration};

use super::{BadValue, ConfigError, Layers, settings::conflict, table, table::settings, value};
use crate::{
    limits::{CALL_LONGEST, DRAIN_OVERTIME, MAX_PAYLOAD_BYTES, MIN_PAYLOAD_BYTES},
    telemetry::{AccessLog, traces::TraceSettings},
};

settings! {
    Usual DEFAULT_TIMEOUT = "default_timeout", "DURATION", Text("30s"),
        "Timeout of a call whose caller sets none. A group policy can override it",
        "Devices may take 20 s to reply, and a call without a deadline could hold memory forever";

    Advanced MAX_TIMEOUT = "max_timeout", "DURATION|auto", Text("auto"),
        "Time after which any call times out, and for which a stopping node waits for accepted calls. \
         `auto` means 24h for calls, and 5m for a stopping node",
        "A call ends when its caller disconnects, whereas a supervisor needs a bound on a stop";

    Usual MAX_PAYLOAD = "max_payload", "SIZE", Bytes(rollcall_router::limits::PAYLOAD_BYTES),
        "Maximum payload size of a call or reply. Must be the same on all nodes",
        "About thirty times the typical device reply of half a megabyte";

    Advanced CALLER_RATE = "caller_rate", "PER_SECOND", Text("0"),
        "Maximum calls per second that this node accepts from one caller, with a burst of one second's \
         worth. The same limit applies separately to other requests (reads, watches and administration). \
         Excess requests fail with RATE_LIMITED. A broadcast counts as one call. Set it if several teams \
         share a cluster. 0 means unlimited",
        "Device capacity already bounds the cost of calls. With `access = open`, all callers count as one";

    Advanced CALLER_IN_FLIGHT = "caller_in_flight", "COUNT", Text("0"),
        "Maximum concurrent calls from one caller on this node. Excess calls fail with RATE_LIMITED. A \
         broadcast counts as one call. 0 means unlimited",
        "Streams per connection are already limited, and the right total depends on the caller";

    Advanced GROUP_RATE = "group_rate", "PER_SECOND", Text("0"),
        "Maximum calls per second that this node accepts for one group, with a burst of one second's \
         worth. Excess calls fail with RATE_LIMITED. A broadcast that names no group is not counted. 0 \
         means unlimited",
        "The right rate depends on the group's devices";

    Advanced ACCESS_LOG_RATE = "access_log_rate", "PER_SECOND", Text("10"),
        "Maximum number of failed and slow calls to log per second. Each line reports how many were \
         skipped before it. 0 disables these lines",
        "Enough to diagnose failures without filling a disk";

    Advanced ACCESS_LOG_FILE = "access_log_file", "FILE", Text(""),
        "File to which one JSON line is appended for every call, or - for stdout. Empty disables it",
        "A busy node would write gigabytes per hour";

    Advanced SLOW_CALL = "slow_call", "DURATION", Text("30s"),
        "Log calls that take at least this long, even if they succeed. Lower it to investigate latency",
        "Matches `default_timeout`";

    Advanced OTLP_ENDPOINT = "otlp_endpoint", "URL", Text(""),
        "OpenTelemetry collector that receives call traces over OTLP/gRPC, as http://HOST:PORT or \
         https://HOST:PORT. Empty disables tracing",
        "Tracing needs a collector, and recording a trace costs more than the call itself";

    Advanced TRACE_SAMPLE = "trace_sample", "SHARE", Text("0.01"),
        "Fraction of calls to trace, from 0 to 1, if `otlp_endpoint` is set. If a caller sends a \
         `traceparent`, its sampling flag applies instead",
        "Shows where time is spent at negligible cost";
}

/// Timeouts and size limits for calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallLimits {
    /// The timeout of calls that set none. At most `max_timeout`.
    pub default_timeout: Duration,
    /// The upper bound on any call's timeout.
    pub max_timeout: Duration,
    /// How long a stopping node waits for accepted calls after `drain_grace`.
    pub drain_overtime: Duration,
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
        let max_timeout = layers
            .parsed(&table::MAX_TIMEOUT, |text| (text != "auto").then(|| call_timeout(text)).transpose())?;
        let limits = Self {
            default_timeout: layers.parsed(&table::DEFAULT_TIMEOUT, call_timeout)?,
            max_timeout: max_timeout.unwrap_or(CALL_LONGEST),
            drain_overtime: max_timeout.unwrap_or(DRAIN_OVERTIME),
            max_payload_bytes: layers.parsed(&table::MAX_PAYLOAD, |text| {
                value::size_bytes(text, MIN_PAYLOAD_BYTES, MAX_PAYLOAD_BYTES, "1KiB to 256MiB")
            })?,
        };
        if limits.default_timeout > limits.max_timeout {
            let rule = "`default_timeout` must not exceed `max_timeout`";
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

pub(super) fn access_log_file(layers: &Layers) -> Result<Option<PathBuf>, ConfigError> {
    layers.parsed(&table::ACCESS_LOG_FILE, |text| {
        if text.is_empty() { Ok(None) } else { value::path(text).map(Some) }
    })
}

/// Parses the trace settings. Returns `None` if tracing is disabled.
pub(super) fn traces(layers: &Layers) -> Result<Option<TraceSettings>, ConfigError> {
    let sample = layers.parsed(&table::TRACE_SAMPLE, |text| {
        let share = text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
        share.ok_or_else(|| BadValue::new("not a fraction", "0 to 1, such as 0.01"))
    })?;
    let endpoint = layers.parsed(&table::OTLP_ENDPOINT, |text| match text {
        "" => Ok(None),
        _ if text.contains('@') => Err(BadValue::new(
            "the URL must not contain a user name or password, which could appear in logs",
            "http://HOST:PORT or https://HOST:PORT",
        )),
        _ if text.starts_with("http://") || text.starts_with("https://") => Ok(Some(text.to_owned())),
        _ => Err(BadValue::new("not a URL", "http://HOST:PORT or https://HOST:PORT")),
    })?;
    Ok(endpoint.map(|endpoint| TraceSettings { endpoint, sample }))
}

fn call_timeout(text: &str) -> Result<Duration, BadValue> {
    value::duration(text, Duration::from_millis(1), CALL_LONGEST, "1ms to 24h")
}

fn access_log_rate(text: &str) -> Result<u32, BadValue> {
    const ALLOWED: &str = "0 to 100000";
    let rate = text.parse().map_err(|_| BadValue::new("not a whole number", ALLOWED))?;
    if rate <= 100_000 { Ok(rate) } else { Err(BadValue::new("out of range", ALLOWED)) }
}
