//! Tests of the state machine, the batcher, the storage and in-process clusters. They share one
//! binary, because linking a test binary takes as long as running it.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod any_command;
mod batcher_properties;
mod batcher_scripts;
mod child_process;
mod cluster;
mod model_codec;
mod model_fixtures;
mod model_many_ids;
mod model_properties;
mod model_readers;
mod model_scripts;
mod registry_bandwidth;
mod registry_bounds;
mod registry_cluster;
mod registry_compaction;
mod registry_faults;
mod registry_folders;
mod registry_full_disk;
mod registry_snapshots;
mod small_disk;
mod storage_fsync;
mod storage_full_disk;
mod storage_kill;
mod storage_raft_log;
mod storage_suite;
mod voter_scripts;
