//! Load measurement and load shedding for this node.

pub(crate) mod call_count;
pub(crate) mod listings;
pub(crate) mod memory;
pub(crate) mod monitor;
pub(crate) mod pressure;
pub(crate) mod reply_memory;
pub(crate) mod round;
