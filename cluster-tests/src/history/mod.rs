//! The history of a run: calls recorded by callers, executions recorded by devices, and session
//! observations.
//!
//! A history contains only externally observed events. The expectations are in `invariants`.

mod absences;
mod calls;
mod content;
mod executions;
mod journal;
mod ownership;
mod replicas;
mod rollouts;
mod syncs;
mod voters;

pub use absences::Absence;
pub use calls::{CallOutcome, CallRecord, Ending};
pub use content::Content;
pub use executions::Execution;
pub use journal::{Journal, OpenCall};
pub use ownership::{Observation, OwnershipRecord};
pub use replicas::ReplicaRead;
pub use rollouts::{RolloutRecord, Update};
pub use syncs::SyncRecord;
pub use voters::VotersRecord;
