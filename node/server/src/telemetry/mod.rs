//! Metrics, traces, call statistics and the access log. Recording never waits for I/O: when a queue is full,
//! telemetry is dropped rather than delaying calls.

mod access_log_file;
mod call_stats;
pub(crate) mod call_table;
mod cluster_gauges;
mod ended_call;
pub(crate) mod failed_handshakes;
mod fleet_gauges;
mod grpc_metrics;
mod label_escaping;
pub mod metric_names;
mod process;
pub(crate) mod recent_failures;
mod recorder;
pub mod traces;

pub use access_log_file::{AccessLogError, AccessLogFile};
pub use call_stats::{AccessLog, CallStats};
pub use cluster_gauges::{ClusterGauges, RegistryFigures};
pub(crate) use ended_call::ANYONE;
pub use ended_call::{Caller, EndedCall};
pub use fleet_gauges::FleetGauges;
pub use grpc_metrics::{GrpcMetricsLayer, Meter, MethodMetrics};
pub use process::{show as show_process, show_start as show_process_start};
pub use recorder::{RecorderError, install as install_metrics, keep_up as keep_up_metrics};
