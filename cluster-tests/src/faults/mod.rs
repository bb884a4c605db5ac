//! Fault injection: damaged and full disks, packet loss, long links, and failpoints inside a node.

pub(crate) mod damage;
pub(crate) mod disk;
pub(crate) mod distance;
pub(crate) mod network;
pub(crate) mod switches;
