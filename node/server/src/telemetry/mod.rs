//! Metrics, traces and the access log. Recording never waits for I/O: when a queue is full,
//! telemetry is dropped rather than delaying calls.

mod call_stats;
mod cluster_gauges;
mod grpc_metrics;
mod label_escaping;
mod log_rate;
pub mod metric_names;
mod process;
mod recorder;
pub mod traces;

pub use call_stats::{AccessLog, CallStats, EndedCall};
pub use cluster_gauges::{ClusterGauges, RegistryFigures};
pub use grpc_metrics::{GrpcMetricsLayer, Meter, MethodMetrics};
pub use process::{show as show_process, show_start as show_process_start};
pub use recorder::{RecorderError, install as install_metrics, keep_up as keep_up_metrics};
