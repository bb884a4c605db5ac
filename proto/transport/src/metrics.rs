//! The metrics of listeners and their connections.

use metrics::{counter, gauge};

use crate::{declare_metrics, metric_catalog::Metric};

declare_metrics! {
    /// TLS handshakes: completed, failed, timed out (late), or evicted for a newer one (crowded
    /// out)
    Counter HANDSHAKES = "rollcall_tls_handshakes_total",
        listener in LISTENERS, result in ["done", "failed", "late", "crowded out"];
    /// Connections closed on accept because of a per-address limit, a full accept queue, an invalid
    /// PROXY header or a shortage of file descriptors
    Counter TURNED_AWAY = "rollcall_connections_turned_away_total", listener in LISTENERS, why in REJECTIONS;
    /// Open connections closed because the client sent no preface in time, was idle, stopped
    /// reading, or abused HTTP/2
    Counter CUT = "rollcall_connections_cut_total",
        listener in LISTENERS, why in ["no greeting", "idle", "takes nothing", "abuse of HTTP/2"];
    /// Connections queued by the accept rate limit
    Gauge WAITING = "rollcall_connections_waiting", listener;
    /// Connections that reached their maximum age: closed gracefully, or cut after the grace period
    Counter RETIRED = "rollcall_connections_retired_total",
        listener in ["services"], end in ["closed", "cut"];
}

const LISTENERS: [&str; 5] = ["services", "devices", "mqtt", "peers", "pages"];
const REJECTIONS: [&str; 6] =
    ["too many", "too fast", "too many handshakes", "proxy header", "too many wait", "open files"];

/// Registers the metrics with the installed recorder.
pub fn describe() {
    CATALOG.iter().for_each(Metric::register);
    waiting("devices", 0);
}

pub(crate) fn handshake(listener: &'static str, result: &'static str) {
    counter!(HANDSHAKES, "listener" => listener, "result" => result).increment(1);
}

pub(crate) fn turned_away(listener: &'static str, why: &'static str) {
    counter!(TURNED_AWAY, "listener" => listener, "why" => why).increment(1);
}

pub(crate) fn cut(listener: &'static str, why: &'static str) {
    counter!(CUT, "listener" => listener, "why" => why).increment(1);
}

pub(crate) fn retired(listener: &'static str, end: &'static str) {
    counter!(RETIRED, "listener" => listener, "end" => end).increment(1);
}

pub(crate) fn waiting(listener: &'static str, count: usize) {
    gauge!(WAITING, "listener" => listener).set(count as f64);
}
