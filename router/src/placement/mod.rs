//! Load balancing: decides which node and which device receives a call.
//!
//! A group call is placed in two steps. The origin picks a node (`nodes`), using estimates of its
//! peers' load (`load_hint`). That node then picks one of its own devices (`devices`), taking
//! `health` and `slow_start` into account. A call with an affinity key skips both steps and ranks
//! the devices directly (`affinity`). `balance` plans how to even out the number of devices per
//! node.
//!
//! The logic here is deterministic and free of I/O and locks. Callers pass in the time and any
//! random numbers.

pub(crate) mod affinity;
pub(crate) mod balance;
pub(crate) mod devices;
pub(crate) mod failing;
#[cfg(test)]
mod fairness;
pub(crate) mod group_load;
pub(crate) mod health;
pub(crate) mod load_hint;
pub(crate) mod nodes;
pub(crate) mod slow_start;
