//! Determines whether this node can serve, stop safely and start again: readiness, drain control
//! and diagnostics.

pub(crate) mod drain_control;
pub mod examine;
pub(crate) mod next_start;
pub(crate) mod peers;
mod quorum_check;
pub(crate) mod readiness;
mod scale_down;
pub mod stateful_set;
mod stored_mistakes;
pub mod tolerance;

pub use drain_control::DrainControl;
pub use next_start::{Expiry, NextStart, ends_soon, without_effect};
pub use quorum_check::{OtherVoter, VoterStatus, waits_for};
pub use readiness::{Observation, Readiness, next_readiness};
pub(crate) use stored_mistakes::stored_mistakes;
