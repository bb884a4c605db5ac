//! The fault scenarios, one per file. The tests and the `torture` binary run the same code.
//!
//! A run starts load on a test bed (by default three nodes with attached devices), injects a fault,
//! lets the cluster recover and checks the invariants, along with the scenario's specific
//! expectations. A run is valid only if the fault demonstrably took effect; otherwise it is
//! inconclusive. Runs also collect timing samples, which `torture` compares with the scenario's
//! targets.

mod bystanders;
mod isolated_node;
mod loss_detection;
mod outcome;
mod partial_failure;
mod records;
mod runner;
pub mod scenario;
mod scenario_01_follower_killed;
mod scenario_02_leader_killed;
mod scenario_03_holder_killed;
mod scenario_04_leading_holder_killed;
mod scenario_05_holder_in_a_minority;
mod scenario_06_one_way_partition;
mod scenario_07_quorum_lost;
mod scenario_08_holder_paused;
mod scenario_09_two_connects_at_once;
mod scenario_10_rolling_restart;
mod scenario_11_all_killed_at_once;
mod scenario_12_disk_lost;
mod scenario_13_disk_set_back;
mod scenario_14_slow_fsyncs;
mod scenario_15_reconnect_storm;
mod scenario_16_device_that_never_answers;
mod scenario_17_large_beside_small;
mod scenario_18_disk_fails;
mod scenario_19_callers_node_killed;
mod scenario_20_host_lost;
mod scenario_21_link_down;
mod scenario_22_return_after_node_down;
mod scenario_23_drain_without_quorum;
mod scenario_25_restore_beside_the_old;
mod scenario_26_stuck_fsync;
mod scenario_27_members_change;
mod scenario_28_packets_lost;
mod scenario_29_commands_outlive_their_holder;
mod scenario_30_subscribers_node_killed;
mod scenario_31_zone_lost;
mod scenario_32_mqtt_holder_killed;
mod scenario_33_cut_off_from_peers;
mod scenario_34_peer_port_blocked;
mod scenario_35_disk_hangs;
mod scenario_36_all_disks_throttled;
mod scenario_37_distant_nodes;
mod scenario_38_clock_jumps;
mod scenario_39_data_directory_emptied;
mod scenario_40_last_node_keeps_devices;
mod scenario_41_commands_under_kills;
mod scenario_42_commands_under_other_faults;
mod schedule;

pub use outcome::{Count, RunReport, Sample, Validity};
pub use runner::{TestBeds, replay_command, run_once};
pub use scenario::{Limit, Scenario, Target};
pub use schedule::{NextRun, Schedule};

/// All scenarios, ordered by number.
pub const SCENARIOS: &[Scenario] = &[
    scenario_01_follower_killed::SCENARIO,
    scenario_02_leader_killed::SCENARIO,
    scenario_03_holder_killed::SCENARIO,
    scenario_04_leading_holder_killed::SCENARIO,
    scenario_05_holder_in_a_minority::SCENARIO,
    scenario_06_one_way_partition::SCENARIO,
    scenario_07_quorum_lost::SCENARIO,
    scenario_08_holder_paused::SCENARIO,
    scenario_09_two_connects_at_once::SCENARIO,
    scenario_10_rolling_restart::SCENARIO,
    scenario_11_all_killed_at_once::SCENARIO,
    scenario_12_disk_lost::SCENARIO,
    scenario_13_disk_set_back::SCENARIO,
    scenario_14_slow_fsyncs::SCENARIO,
    scenario_15_reconnect_storm::SCENARIO,
    scenario_16_device_that_never_answers::SCENARIO,
    scenario_17_large_beside_small::SCENARIO,
    scenario_18_disk_fails::SCENARIO,
    scenario_19_callers_node_killed::SCENARIO,
    scenario_20_host_lost::SCENARIO,
    scenario_21_link_down::SCENARIO,
    scenario_22_return_after_node_down::SCENARIO,
    scenario_23_drain_without_quorum::SCENARIO,
    scenario_25_restore_beside_the_old::SCENARIO,
    scenario_26_stuck_fsync::SCENARIO,
    scenario_27_members_change::SCENARIO,
    scenario_28_packets_lost::SCENARIO,
    scenario_29_commands_outlive_their_holder::SCENARIO,
    scenario_30_subscribers_node_killed::SCENARIO,
    scenario_31_zone_lost::SCENARIO,
    scenario_32_mqtt_holder_killed::SCENARIO,
    scenario_33_cut_off_from_peers::SCENARIO,
    scenario_34_peer_port_blocked::SCENARIO,
    scenario_35_disk_hangs::SCENARIO,
    scenario_36_all_disks_throttled::SCENARIO,
    scenario_37_distant_nodes::SCENARIO,
    scenario_38_clock_jumps::SCENARIO,
    scenario_39_data_directory_emptied::SCENARIO,
    scenario_40_last_node_keeps_devices::SCENARIO,
    scenario_41_commands_under_kills::SCENARIO,
    scenario_42_commands_under_other_faults::SCENARIO,
];

/// Looks up a scenario by number.
pub fn scenario(number: u8) -> anyhow::Result<&'static Scenario> {
    let found = SCENARIOS.iter().find(|scenario| scenario.number == number);
    found.ok_or_else(|| anyhow::anyhow!("unknown scenario {number}"))
}
