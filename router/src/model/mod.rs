//! The types that all layers share: calls, broadcasts, events, replies and failures.

pub mod attempts;
pub mod broadcast;
pub mod call;
pub(crate) mod call_filter;
pub(crate) mod call_token;
pub(crate) mod closed_groups;
pub(crate) mod delivery;
pub(crate) mod device_event;
pub(crate) mod device_set;
pub(crate) mod group_query;
pub(crate) mod handler_start;
pub(crate) mod headers;
pub(crate) mod instance;
pub mod outcome;
mod reason;
mod refusal;
