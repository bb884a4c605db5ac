//! A test harness for clusters of real Rollcall processes.
//!
//! The harness builds the binaries under test, starts them on local ports with separate data
//! directories, drives them through their public interfaces and cleans up afterwards. Its errors
//! are meant to fail the calling test, and describe what went wrong.
//!
//! - [`cluster`], [`clients`] and [`host`] start nodes and communicate with them.
//! - [`testbed`] adds devices and load, and records a [`history`] that [`invariants`] checks.
//! - [`scenarios`] injects faults into a test bed.
//! - [`mutations`] disables safety mechanisms to verify that the invariant checks detect it.
//! - [`soak`] looks for resource leaks under prolonged churn.
//! - [`results`] formats the reports of long runs.

pub mod clients;
pub mod cluster;
mod devices;
mod faults;
pub mod history;
pub mod host;
pub mod invariants;
mod limits;
pub mod mutations;
pub mod results;
pub mod retry;
pub mod scenarios;
pub mod soak;
pub mod testbed;
pub mod tokens;
mod wait;

pub use clients::api::{Api, PendingCall, call, sleep_for};
pub use clients::background_caller::BackgroundCaller;
pub use clients::browser::{Browser, Page};
pub use clients::cli::{Cli, CliOutput};
pub use clients::device_commands::{CommandClient, command_to};
pub use clients::failure::{Refused, refusal};
pub use clients::identity_provider::IdentityProvider;
pub use clients::member::{as_member, propose};
pub use clients::metrics::{Series, counted, metric};
pub use clients::python::{python_for_package, python_with, python_with_grpc};
pub use clients::raw_tls::version_for;
pub use clients::stream_reader::{StreamCaller, StreamReader};
pub use clients::subscriber::Subscriber;
pub use clients::web_site::WebSite;
pub use cluster::Cluster;
pub use cluster::binaries::{
    Binaries, binaries, binaries_with_faults, build_under_test, contains, shipped_node,
};
pub use cluster::certificates::{Certificates, ForgedCertificate};
pub use cluster::node::{Addresses, Node};
pub use cluster::plan::ClusterPlan;
pub use cluster::release::Release;
pub use cluster::shared::{SharedCluster, SharedClusterGuard};
pub use cluster::slot::ClusterSlot;
pub use devices::agents::{AgentProcess, DeviceBuilder, TestDevice};
pub use devices::mqtt::{MqttCall, MqttConnect, MqttDevice};
pub use devices::naive::NaiveDevice;
pub use devices::streaming::{Feed, StreamingDevice, pattern};
pub use faults::damage::Damage;
pub use faults::disk::SmallDisk;
pub use faults::network::{Host, Loss, Network};
pub use host::not_run::not_run;
pub use host::process::Process;
pub use host::scratch::Scratch;
pub use host::tools::{npm_packages, path_with, require, require_node_js, tool};
pub use limits::*;
pub use retry::retry_if_stalled;
pub use rollcall_testkit::device::{RawDevice, RawProfile};
pub use rollcall_testkit::proxy::{Proxy, ProxyMode, ProxyOptions};
pub use wait::wait_until;
