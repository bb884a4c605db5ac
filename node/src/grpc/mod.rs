//! The gRPC services: thin layers that turn messages into calls, changes and reads, and what comes
//! of them into messages and statuses.
//!
//! Limits and accounts of calls live in `calls`, identities and rules in `access`. No decision
//! about a call is made here.

mod access_layer;
mod access_rules;
mod activity;
mod administration;
mod answer_queue;
mod authorization;
mod call_message;
mod caller_frames;
mod cluster_service;
pub(crate) mod command_message;
mod command_service;
mod command_watch;
mod connection_end;
mod consistency;
mod convert;
mod deadline;
mod device_service;
mod device_status;
mod device_stream;
mod drain_node;
mod enrolment;
mod event_codec;
mod event_relay;
mod event_service;
mod examine_node;
mod group_policies;
mod group_route;
mod health_service;
mod invoke_server;
mod invoke_service;
mod invoke_stream;
mod other_nodes;
mod page;
mod peer_status;
mod read_timeout;
mod rebalance_node;
pub mod reflection;
mod refusal;
mod registry_service;
mod reply_message;
mod request_message;
mod route_explanation;
mod sampled_calls;
mod save_snapshot;
mod single_method;
pub mod status;
mod stream_guard;
mod unary_call;
mod unread_responses;
mod usage_api;
mod watch;
mod who_am_i;

pub use access_layer::AccessLayer;
pub use cluster_service::ClusterApi;
pub use command_service::CommandApi;
pub use connection_end::DrainSignals;
pub use deadline::DeadlineLayer;
pub use device_service::{ATTACH, DeviceApi};
pub use event_relay::EventRelayApi;
pub use event_service::EventApi;
pub use health_service::HealthApi;
pub use invoke_server::{INVOKE_STREAM, InvokeServer};
pub use invoke_service::InvokeApi;
pub use other_nodes::OtherNodes;
pub use peer_status::StatusApi;
pub use read_timeout::{ReadTimeoutLayer, TimedAlready};
pub use refusal::{DOMAIN, ErrorKind, Refusal};
pub use registry_service::RegistryApi;
pub use single_method::SingleMethod;
pub use unary_call::{INVOKE, UnaryCallLayer, UnaryCalls};
pub use unread_responses::UnreadResponsesLayer;
pub use usage_api::UsageApi;
