//! Checks that a fault does not affect devices of healthy nodes that are called through healthy
//! nodes.

use std::{sync::Arc, time::Duration};

use super::scenario_01_follower_killed::{ended_after, failures, moved};
use crate::{Node, invariants::Violation, testbed::TestBed};

/// Returns a violation for each call to `devices` via the nodes in `through` that failed after
/// `since`, and for each of these devices that lost its session after `since`.
pub(super) fn disturbed(
    testbed: &TestBed,
    devices: &[String],
    through: &[Arc<Node>],
    since: Duration,
) -> Vec<Violation> {
    let calls = testbed.journal.calls();
    let mut affected = ended_after(&calls, since);
    affected.retain(|call| {
        devices.contains(&call.device_id) && through.iter().any(|node| node.name == call.through)
    });
    [failures(&affected), moved(testbed, devices, since)].concat()
}
