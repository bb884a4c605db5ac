//! The gRPC services. They convert request messages to calls, registry changes and reads, and
//! convert the results to response messages and statuses.
//!
//! The services contain no call policy: limits and accounting are in `calls`, and identities and
//! access rules are in `access`.

mod authorization;
mod cluster;
mod commands;
pub(crate) mod connect;
mod connection_end;
mod consistency;
mod convert;
mod device;
mod diagnosis;
mod events;
pub(crate) mod framing;
mod health_service;
mod invoke;
pub(crate) mod invoke_socket;
mod layers;
mod page;
mod peer;
pub mod reflection;
mod registry;

pub use cluster::invitations::InvitationApi;
pub use cluster::service::ClusterApi;
pub use commands::service::CommandApi;
pub(crate) use commands::survey::RolloutSurveyor;
pub use connection_end::DrainSignals;
pub(crate) use device::enrol_route::EnrolRoute;
pub use device::service::{ATTACH, DeviceApi};
pub use diagnosis::{DiagnosisApi, LocalDiagnosis, findings};
pub use events::codec::JsonMessages;
pub use events::relay::EventRelayApi;
pub use events::service::EventApi;
pub use health_service::HealthApi;
#[doc(hidden)]
pub use invoke::fuzz;
pub use invoke::server::{INVOKE_STREAM, InvokeServer};
pub use invoke::service::InvokeApi;
pub use invoke::stream_service::StreamApi;
pub use invoke::unary_call::{INVOKE, UnaryCallLayer, UnaryCalls};
pub use layers::access::AccessLayer;
pub use layers::deadline::DeadlineLayer;
pub use layers::read_timeout::{ReadTimeoutApplied, ReadTimeoutLayer};
pub(crate) use layers::request::GRPC_ENCODING;
pub use layers::request::RequestLayer;
pub use layers::single_method::SingleMethod;
pub use layers::unread_responses::UnreadResponsesLayer;
pub use peer::enforcement::Enforcement;
pub use peer::other_nodes::OtherNodes;
pub use peer::status_service::StatusApi;
pub use peer::usage_service::UsageApi;
pub use registry::group_policies::parse_policy;
pub use registry::route_explanation::RouteExplainer;
pub use registry::service::RegistryApi;
