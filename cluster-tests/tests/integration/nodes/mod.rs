//! Tests of cluster formation, membership, node failures and recovery.

mod clocks;
mod damaged_disk;
mod fault_injection;
mod five_voters;
mod formation;
mod full_disk;
mod isolation;
mod leadership_transfer;
mod leaving;
mod levels;
mod membership;
mod mutations;
mod node_links;
mod node_loss;
mod other_clusters;
mod path_probes;
mod released;
mod restarts;
mod snapshot_transfer;
mod soak;
mod zones;
