//! Per-device state that outlives connections.

use std::time::Duration;

use bytes::Bytes;
use rollcall_proto::device::{self as wire, CloseCode};

/// A device's identity, profile, latest session and retry state.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) namespace: String,
    pub(crate) device_id: String,
    pub(crate) profile: wire::Profile,
    /// Increases with each change of `profile`.
    pub(crate) profile_version: u64,
    /// The profile's actions that are tunnels.
    pub(crate) tunnels: Vec<String>,
    /// The number of tunnels in addition to the capacity, or 0 if tunnels use the capacity.
    pub(crate) tunnel_capacity: u32,
    /// The cluster that issued `newest`.
    pub(crate) cluster_id: String,
    /// The highest epoch held, or 0 if the device has never attached.
    pub(crate) newest: u64,
    pub(crate) resume_token: Bytes,
    /// The earliest time for the next attach.
    pub(crate) retry_at: Duration,
    /// The time at which the last session was lost. `None` while attached.
    pub(crate) lost_at: Option<Duration>,
    /// A refusal received while the device was still attached on an older connection. It is
    /// reported when that connection ends.
    pub(crate) unreported: Option<(CloseCode, String)>,
    /// Consecutive refusals.
    pub(crate) failures: u32,
    /// Whether the device has stopped permanently.
    pub(crate) stopped: bool,
    /// Whether the device may reconnect during the agent's shutdown, to deliver its results.
    pub(crate) may_return: bool,
}

impl Session {
    pub(crate) fn new(namespace: String, device_id: String, profile: wire::Profile) -> Self {
        Self {
            namespace,
            device_id,
            profile,
            profile_version: 0,
            tunnels: Vec::new(),
            tunnel_capacity: 0,
            cluster_id: String::new(),
            newest: 0,
            resume_token: Bytes::new(),
            retry_at: Duration::ZERO,
            lost_at: None,
            unreported: None,
            failures: 0,
            stopped: false,
            may_return: false,
        }
    }

    /// Builds an `Attach` message with empty call lists.
    pub(crate) fn attach(&self, instance: u64, attach_number: u64) -> wire::Attach {
        wire::Attach {
            namespace: self.namespace.clone(),
            device_id: self.device_id.clone(),
            instance,
            attach_number,
            profile: Some(self.profile.clone()),
            cluster_id: self.cluster_id.clone(),
            newest_epoch: self.newest,
            resume_token: self.resume_token.clone(),
            running: Vec::new(),
            finished: Vec::new(),
            gone: Vec::new(),
            lists_all: false,
            stopping: false,
        }
    }

    /// Records a new session. Epochs are only comparable within one cluster.
    pub(crate) fn attached(&mut self, attached: wire::Attached) {
        self.unreported = None;
        if self.cluster_id != attached.cluster_id {
            self.cluster_id = attached.cluster_id;
            self.newest = 0;
        }
        if attached.epoch >= self.newest {
            self.newest = attached.epoch;
            self.resume_token = attached.resume_token;
        }
    }
}
