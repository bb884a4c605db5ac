//! The `Attach` frame of a scripted device.

use bytes::Bytes;
use rollcall_proto::device::{Attach, Attached, Profile};

/// The parameters with which a [`super::RawDevice`] attaches a device. The device offers only the
/// action `echo`.
#[derive(Debug, Clone)]
pub struct RawProfile {
    /// The device's ID, in the default namespace.
    pub device_id: String,
    /// The device's only group.
    pub group: String,
    /// Identifies the device's process.
    pub instance: u64,
    /// Must increase with each attach of an instance.
    pub attach_number: u64,
    /// The maximum number of concurrent calls.
    pub capacity: u32,
    /// The fields that describe the previous session, if there was one.
    pub previous: Attach,
}

impl RawProfile {
    /// Creates the profile for the first attach of a new instance, with a capacity of 1.
    pub fn new(device_id: &str, group: &str) -> Self {
        Self {
            device_id: device_id.into(),
            group: group.into(),
            instance: rand::random(),
            attach_number: 1,
            capacity: 1,
            previous: Attach::default(),
        }
    }

    /// Returns the profile for the next attach, which resumes the session `attached` and reports no
    /// running calls.
    #[must_use]
    pub fn returning(mut self, attached: &Attached) -> Self {
        self.attach_number += 1;
        self.previous.cluster_id.clone_from(&attached.cluster_id);
        self.previous.newest_epoch = attached.epoch;
        self.previous.resume_token = attached.resume_token.clone();
        self.previous.lists_all = true;
        self
    }

    /// Sets the capacity.
    #[must_use]
    pub fn capacity(mut self, calls: u32) -> Self {
        self.capacity = calls;
        self
    }

    /// Reports the previous session's call with this token as finished.
    #[must_use]
    pub fn finished(mut self, token: &Bytes) -> Self {
        self.previous.finished.push(token.clone());
        self
    }

    pub(super) fn frame(&self) -> Attach {
        Attach {
            device_id: self.device_id.clone(),
            instance: self.instance,
            attach_number: self.attach_number,
            profile: Some(Profile {
                groups: vec![self.group.clone()],
                actions: vec!["echo".into()],
                capacity: self.capacity,
                ..Default::default()
            }),
            ..self.previous.clone()
        }
    }
}
