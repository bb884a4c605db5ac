//! The interface through which sessions reach other nodes without depending on `links`.

use rollcall_registry::model::ids::{DeviceKey, Epoch, NodeId};

use super::live_device::LiveSession;
use crate::model::{call_token::CallToken, delivery::LateResult};

/// Operations that involve other nodes. No method may block.
pub(crate) trait OtherNodes: Send + Sync {
    /// Routes a late result to the call's origin.
    fn pass_on(&self, answer: LateResult);
    /// Asks the newest session of the device behind `live`, on any node, which of `calls` the
    /// device never received.
    fn ask(&self, live: &LiveSession, calls: Vec<CallToken>);
    /// Asks `node` to ping the device of its session `epoch`, and to end the session if there is no
    /// response.
    fn check_session(&self, node: NodeId, device: &DeviceKey, epoch: Epoch);
    /// Retries queued late results and fails the orphaned calls that have expired. Called
    /// periodically.
    fn review(&self);
}
