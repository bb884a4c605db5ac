//! `rollcall.v1.RegistryService`: devices, groups, policies and enrolment.

pub(super) mod administration;
pub(super) mod device_search;
pub(super) mod device_status;
pub(super) mod enrolment;
pub(super) mod group_policies;
pub(super) mod route_explanation;
mod route_steps;
mod sampled_calls;
mod search_cache;
pub(super) mod service;
mod watch;
