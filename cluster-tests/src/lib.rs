//! The harness of tests with clusters of real processes.
//!
//! It builds the programs that it tests, starts them on loopback ports with data folders of their own, talks to them through
//! their public interfaces only, and cleans up afterwards.
//!
//! An error of any function here ends its test, and says what happened.

mod agents;
mod api;
mod background_caller;
mod binaries;
mod browser;
mod certificates;
mod cli;
mod cluster;
mod cluster_slot;
mod damage;
mod device_commands;
mod disk;
mod failure;
mod faults;
pub mod footprint;
pub mod history;
mod http;
mod idle_processors;
pub mod invariants;
mod limits;
mod member;
mod metrics;
mod naive_device;
mod network;
mod node;
mod node_disk;
mod not_run;
mod plan;
pub mod planted;
mod ports;
mod process;
mod proxy;
mod python;
mod raw_device;
pub mod raw_http2;
mod raw_tls;
mod reaper;
pub mod results;
pub mod rows;
pub mod runbook;
mod scratch;
pub mod secured_cluster;
mod shared;
pub mod soak;
mod subscriber;
pub mod testbed;
pub mod tokens;
mod tools;
mod wait;
mod web_site;
mod websocket;

pub use agents::{AgentProcess, DeviceBuilder, TestDevice};
pub use api::{Api, PendingCall, call, sleep_for};
pub use background_caller::BackgroundCaller;
pub use binaries::{
    Binaries, binaries, binaries_of, binaries_with_faults, build_under_test, contains, shipped_node,
};
pub use browser::{Browser, Page};
pub use certificates::{Certificates, ForgedCertificate};
pub use cli::{Cli, CliOutput};
pub use cluster::Cluster;
pub use damage::Damage;
pub use device_commands::{CommandClient, command_to};
pub use disk::SmallDisk;
pub use failure::{Refused, refusal};
pub use limits::*;
pub use member::{as_member, propose};
pub use metrics::{Series, counted, metric};
pub use naive_device::NaiveDevice;
pub use network::{Host, Loss, Network};
pub use node::{Addresses, Node};
pub use not_run::not_run;
pub use plan::ClusterPlan;
pub use process::Process;
pub use proxy::{Proxy, ProxyMode};
pub use python::{python_with, python_with_grpc};
pub use raw_device::{RawDevice, RawProfile};
pub use raw_tls::version_for;
pub use scratch::Scratch;
pub use shared::{SharedCluster, SharedClusterGuard};
pub use subscriber::Subscriber;
pub use tools::{npm_packages, tool};
pub use wait::{in_few_tries, wait_until};
pub use web_site::WebSite;
