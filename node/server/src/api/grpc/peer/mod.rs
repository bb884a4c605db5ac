//! Status and usage requests between nodes: the services and their client.

pub(super) mod enforcement;
pub(super) mod other_nodes;
pub(super) mod status_service;
pub(super) mod usage_service;
