//! Fault injection: disks, networks, proxies, and the switches inside a node.

pub(crate) mod damage;
pub(crate) mod disk;
pub(crate) mod network;
pub(crate) mod switches;
