//! Membership policy: how a cluster is founded and joined, which nodes vote, and whether a
//! restarted node may rejoin.
//!
//! Except for [`identity_file`], these modules perform no I/O. The `raft` module gathers their
//! inputs and carries out their decisions.

pub mod admission;
pub mod bootstrap;
pub mod change;
pub mod founding;
pub mod identity_file;
pub(crate) mod level;
pub mod promotion;
pub mod reaper;
pub mod rollback;
pub mod zones;
