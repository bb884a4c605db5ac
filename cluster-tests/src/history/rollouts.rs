//! Rollouts as observed by the operator who started them.

use std::{ops::Range, time::Duration};

use rollcall_proto::api::Rollout;

/// Whether the handler of a rollout succeeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Update {
    /// The handler succeeds on every device.
    Good,
    /// The handler fails on every device.
    Bad,
}

/// The record of one rollout that tolerates no failure.
#[derive(Debug, Clone)]
pub struct RolloutRecord {
    pub update: Update,
    /// The number of devices that the operator addressed.
    pub devices: usize,
    /// The number of devices in the first wave.
    pub first_wave: usize,
    /// From the first request until the rollout completed or paused, or the run ended.
    pub active: Range<Duration>,
    /// The cluster's latest report.
    pub report: Rollout,
}
