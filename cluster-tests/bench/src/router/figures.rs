//! The figures of `bench router`, their goals, and the functions that measure them.
//!
//! Results of past optimization work on the goals that are hard to reach:
//!
//! - Streamed calls against NATS: a call is an entry in its stream's table, with no future, timer
//!   or channel of its own. On every hop, several calls share one message, which both ends encode
//!   and decode as raw bytes. With 1,024 in flight, the caller and agent use 30% of the CPU time
//!   and the kernel 20%. No module of the nodes reaches 4%, and memory copies take 6%. One thread
//!   per process, one device per node instead of four, and different size limits for packed
//!   messages did not help.
//! - Unary calls against the raw echo: half of a call's cost is client and server work that the
//!   echo baseline has too. The other half is the two extra hops, to the device's node and on to
//!   the device. Running calls in their connection's task saves CPU time in the nodes. A runtime
//!   per core with pinned connections did not help, because a call still crosses threads between
//!   the caller's connection and the device's.
//! - Large replies: nodes forward a payload to each other without copying. The caller's node copies
//!   it once to reassemble the chunks (2%). Raising the devices' frame size from 16 to 64 KiB
//!   improved throughput by an eighth.
//! - Small calls alongside large ones: on two busy CPUs they wait for the scheduler rather than
//!   behind queued bytes. Smaller windows and send buffers have no effect here, but a large effect
//!   on a slow link (`UNSENT_BYTES`).
//! - Attaches against raw connections: an attach is also written to three disks before it is
//!   acknowledged, and so is the end of its session. The devices' process uses a third of the CPU
//!   time, and their node spends half of its CPU time in the kernel.
//! - Memory per idle connection: h2 allocates three buffers of unconfigurable size and touches one
//!   page of each. Its tables and hyper's futures add 9 KB, and the session, its tasks and its
//!   registry row 4 KB.
//! - Memory per device on a shared connection: the session and its row take about 1 KB. The rest is
//!   bounded buffers of the log, watches and allocator, which this small number of devices only
//!   begins to fill.

use std::pin::Pin;

use super::{
    connects, idle, in_flight, large, latency, mixed_sizes, overhead, policy, rates, setup::Setup, stalled,
    streams, tls, websockets,
};
use crate::report::{Bound, Figure, Report};

pub(super) const RAW: &str = "raw tonic echo, 256 callers";
pub(super) const REMOTE: &str = "unary, device on another node";
pub(super) const LOCAL: &str = "unary, device on the same node";
pub(super) const EMPTY_GROUP: &str = "unary, empty group";
pub(super) const RAW_ALONE: &str = "raw tonic echo, one caller, p50";
pub(super) const REMOTE_ALONE: &str = "one caller, device on another node, p50";
pub(super) const LOCAL_ALONE: &str = "one caller, device on the same node, p50";
pub(super) const NATS: &str = "NATS request/reply, another server, 256";
pub(super) const STREAM: &str = "InvokeStream, another node, 256 in flight";
pub(super) const NATS_DEEP: &str = "NATS request/reply, another server, 1,024";
pub(super) const STREAM_DEEP: &str = "InvokeStream, another node, 1,024 in flight";
pub(super) const STREAM_LOCAL: &str = "InvokeStream, same node, 1,024 in flight";
pub(super) const STREAM_EMPTY_GROUP: &str = "InvokeStream, empty group, 1,024 in flight";
pub(super) const REDIS_LOCK: &str = "dispatcher with a Redis lock, 20 workers";
pub(super) const ADDED: &str = "added latency at half the rate, p99";
pub(super) const RAW_LARGE: &str = "raw tonic echo of 500 KB";
pub(super) const RAW_LARGE_REPLY: &str = "raw tonic, 500 KB replies to small requests";
pub(super) const LARGE: &str = "500 KB replies, device on another node";
pub(super) const RAW_SMALL: &str = "raw tonic, small calls alone, p99";
pub(super) const RAW_BESIDE: &str = "raw tonic, small calls beside large, p99";
pub(super) const SMALL: &str = "small calls alone, p99";
pub(super) const BESIDE: &str = "small calls beside large, p99";
pub(super) const ALLOWED: &str = "the factor of raw tonic, or 2 if that is more";
pub(super) const FACTOR: &str = "small calls beside large, p99 ÷ alone";
pub(super) const UNSTALLED: &str = "small calls beside a device that is mute, p99";
pub(super) const STALLED: &str = "small calls beside one that does not read, p99";
pub(super) const BEFORE: &str = "one caller, nothing in flight, p50";
pub(super) const DURING: &str = "one caller, 100,000 calls in flight, p50";
pub(super) const PER_CALL: &str = "memory of the entry node per call in flight";
pub(super) const PER_CALL_HOLDER: &str = "memory of the holder per call in flight";
pub(super) const PER_CONNECTION: &str = "memory per idle device connection";
pub(super) const PER_WEBSOCKET: &str = "memory per idle device by WebSocket";
pub(super) const PER_DEVICE: &str = "memory per device on a shared connection";
pub(super) const RAW_CONNECTS: &str = "raw tonic, connections with one echo";
pub(super) const CONNECTS: &str = "devices connected and attached";
pub(super) const BY_GRPC: &str = "one device by gRPC, 256 callers";
pub(super) const BY_WEBSOCKET: &str = "one device by WebSocket, 256 callers";
pub(super) const FREE: &str = "unary, group without a policy";
pub(super) const RULED: &str = "unary, policy with five rules";
pub(super) const PLAIN: &str = "unary, without TLS";
pub(super) const TLS: &str = "unary, with TLS everywhere";
pub(super) const PLAIN_CPU: &str = "nodes' processor time a call, without TLS";
pub(super) const TLS_CPU: &str = "nodes' processor time a call, with TLS";
pub(super) const PLAIN_ALONE: &str = "one caller, without TLS, p50";
pub(super) const TLS_ALONE: &str = "one caller, with TLS everywhere, p50";

type Measured<'a> = Pin<Box<dyn Future<Output = anyhow::Result<()>> + 'a>>;

/// A set of figures that one function measures in each round.
pub(crate) struct Together {
    pub(crate) names: &'static [&'static str],
    /// Whether to measure only once, which suffices for figures without an interleaved baseline.
    pub(crate) once: bool,
    pub(crate) measure: for<'a> fn(&'a Setup, &'a mut Report) -> Measured<'a>,
}

/// Returns all figures with their goals.
pub(crate) fn declared() -> Vec<Figure> {
    use Bound::{AtLeast, AtMost};
    vec![
        Figure::new(RAW, "calls/s"),
        Figure::new(REMOTE, "calls/s").against(RAW, AtLeast(0.7)),
        Figure::new(LOCAL, "calls/s").against(RAW, AtLeast(0.85)),
        Figure::new(EMPTY_GROUP, "calls/s").against(RAW, AtLeast(0.9)),
        Figure::new(RAW_ALONE, "µs"),
        Figure::new(REMOTE_ALONE, "µs").against(RAW_ALONE, AtMost(3.3)),
        Figure::new(LOCAL_ALONE, "µs").beside(RAW_ALONE),
        Figure::new(NATS, "calls/s"),
        Figure::new(STREAM, "calls/s").beside(NATS).beside(RAW),
        Figure::new(NATS_DEEP, "calls/s"),
        Figure::new(REDIS_LOCK, "calls/s"),
        Figure::new(STREAM_DEEP, "calls/s")
            .against(NATS_DEEP, AtLeast(2.2))
            .against(REDIS_LOCK, AtLeast(20.0))
            .beside(RAW),
        Figure::new(STREAM_LOCAL, "calls/s").beside(RAW),
        Figure::new(STREAM_EMPTY_GROUP, "calls/s").goal(AtLeast(300_000.0)),
        Figure::new(ADDED, "µs").goal(AtMost(10_000.0)),
        Figure::new(RAW_LARGE, "calls/s"),
        Figure::new(RAW_LARGE_REPLY, "calls/s"),
        Figure::new(LARGE, "calls/s").against(RAW_LARGE, AtLeast(0.7)).beside(RAW_LARGE_REPLY),
        Figure::new(RAW_SMALL, "µs"),
        Figure::new(RAW_BESIDE, "µs").beside(RAW_SMALL),
        Figure::new(SMALL, "µs"),
        Figure::new(BESIDE, "µs"),
        Figure::new(ALLOWED, "times"),
        Figure::new(FACTOR, "times").against(ALLOWED, AtMost(1.0)),
        Figure::new(UNSTALLED, "µs"),
        Figure::new(STALLED, "µs").against(UNSTALLED, AtMost(2.0)),
        Figure::new(BEFORE, "µs"),
        Figure::new(DURING, "µs").beside(BEFORE),
        Figure::new(PER_CALL, "bytes").goal(AtMost(2_048.0)),
        Figure::new(PER_CALL_HOLDER, "bytes"),
        Figure::new(PER_CONNECTION, "bytes"),
        Figure::new(PER_WEBSOCKET, "bytes").goal(AtMost(15.0 * 1_024.0)),
        Figure::new(PER_DEVICE, "bytes"),
        Figure::new(RAW_CONNECTS, "/s"),
        Figure::new(CONNECTS, "/s").beside(RAW_CONNECTS),
        Figure::new(BY_GRPC, "calls/s"),
        Figure::new(BY_WEBSOCKET, "calls/s").against(BY_GRPC, AtLeast(1.0)),
        Figure::new(FREE, "calls/s"),
        Figure::new(RULED, "calls/s").against(FREE, AtLeast(0.95)),
        Figure::new(PLAIN, "calls/s"),
        Figure::new(TLS, "calls/s").beside(PLAIN),
        Figure::new(PLAIN_CPU, "µs"),
        Figure::new(TLS_CPU, "µs").beside(PLAIN_CPU),
        Figure::new(PLAIN_ALONE, "µs"),
        Figure::new(TLS_ALONE, "µs").beside(PLAIN_ALONE),
    ]
}

/// Returns all measurements in the order in which they run.
pub(crate) fn all() -> Vec<Together> {
    let rounds = |names, measure| Together { names, once: false, measure };
    let once = |names, measure| Together { names, once: true, measure };
    vec![
        rounds(&[RAW, REMOTE, LOCAL, EMPTY_GROUP], |s, r| Box::pin(rates::measure(s, r))),
        rounds(&[RAW_ALONE, REMOTE_ALONE, LOCAL_ALONE], |s, r| Box::pin(latency::measure(s, r))),
        rounds(
            &[NATS, STREAM, NATS_DEEP, STREAM_DEEP, STREAM_LOCAL, STREAM_EMPTY_GROUP, REDIS_LOCK],
            |s, r| Box::pin(streams::measure(s, r)),
        ),
        rounds(&[ADDED], |s, r| Box::pin(overhead::measure(s, r))),
        rounds(&[RAW_LARGE, RAW_LARGE_REPLY, LARGE], |s, r| Box::pin(large::measure(s, r))),
        rounds(&[RAW_SMALL, RAW_BESIDE, SMALL, BESIDE, ALLOWED, FACTOR], |s, r| {
            Box::pin(mixed_sizes::measure(s, r))
        }),
        rounds(&[UNSTALLED, STALLED], |s, r| Box::pin(stalled::measure(s, r))),
        once(&[BEFORE, DURING, PER_CALL, PER_CALL_HOLDER], |s, r| Box::pin(in_flight::measure(s, r))),
        once(&[PER_CONNECTION, PER_WEBSOCKET, PER_DEVICE], |s, r| Box::pin(idle::measure(s, r))),
        rounds(&[RAW_CONNECTS, CONNECTS], |s, r| Box::pin(connects::measure(s, r))),
        rounds(&[BY_GRPC, BY_WEBSOCKET], |s, r| Box::pin(websockets::measure(s, r))),
        rounds(&[FREE, RULED], |s, r| Box::pin(policy::measure(s, r))),
        // This runs last because it starts three more nodes.
        rounds(&[PLAIN, TLS, PLAIN_CPU, TLS_CPU, PLAIN_ALONE, TLS_ALONE], |s, r| {
            Box::pin(tls::measure(s, r))
        }),
    ]
}
