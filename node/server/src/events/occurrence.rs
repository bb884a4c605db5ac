//! An event before encoding, and its conversion to the message that subscribers receive.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use prost::Message;
use rollcall_proto::api::{DisconnectReason, Event};
use rollcall_registry::{
    clock::wall_clock,
    model::{
        ids::{DeviceKey, Epoch},
        profile::Profile,
    },
};
use rollcall_router::DeviceEvent;

/// An event that a device emitted, or a connect or disconnect event about it.
#[derive(Debug, Clone)]
pub(super) struct Occurrence {
    pub(super) device: DeviceKey,
    pub(super) epoch: Epoch,
    pub(super) profile: Arc<Profile>,
    pub(super) topic: String,
    pub(super) payload: Bytes,
    pub(super) content_type: String,
    pub(super) metadata: HashMap<String, String>,
    pub(super) disconnect_reason: DisconnectReason,
}

impl From<DeviceEvent> for Occurrence {
    fn from(event: DeviceEvent) -> Self {
        let DeviceEvent { device, epoch, profile, topic, payload, content_type, metadata } = event;
        let disconnect_reason = DisconnectReason::Unspecified;
        Self { device, epoch, profile, topic, payload, content_type, metadata, disconnect_reason }
    }
}

impl Occurrence {
    /// Encodes the event once for all subscribers. `node` names the node that the device is
    /// attached to. Encoding copies the payload, which would otherwise keep its whole receive
    /// buffer alive.
    pub(super) fn encode(self, node: &str) -> Bytes {
        let event = Event {
            namespace: self.device.namespace.into(),
            device_id: self.device.device.into(),
            topic: self.topic,
            payload: self.payload,
            content_type: self.content_type,
            metadata: self.metadata.into_iter().collect(),
            time: Some(wall_clock().into()),
            node: node.to_owned(),
            epoch: self.epoch.0,
            groups: self.profile.groups.iter().map(|group| group.as_str().to_owned()).collect(),
            disconnect_reason: self.disconnect_reason.into(),
        };
        event.encode_to_vec().into()
    }
}
