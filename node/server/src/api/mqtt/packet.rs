//! The packets that a client sends, in one form for all protocol versions.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use mqtt_proto::{Pid, QosPid, TopicFilter, v5::VarByteInt};
use rollcall_router::{IncomingEvent, TransportKind};

/// A protocol version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    /// MQTT 3.1.1, or 3.1, which has the same packets after CONNECT.
    V3,
    V5,
}

impl Version {
    pub(super) fn transport(self) -> TransportKind {
        match self {
            Self::V3 => TransportKind::Mqtt3,
            Self::V5 => TransportKind::Mqtt5,
        }
    }
}

/// A CONNECT packet. It does not implement `Debug`, because the password is a secret.
pub(super) struct Connect {
    pub(super) version: Version,
    pub(super) client_id: Arc<str>,
    pub(super) user_name: Option<Arc<str>>,
    pub(super) password: Option<Bytes>,
    /// Zero if the client disables the keep-alive mechanism.
    pub(super) keep_alive: Duration,
    pub(super) will: Option<IncomingEvent>,
    /// The size of the largest packet that an MQTT 5 client accepts.
    pub(super) max_packet_bytes: Option<u32>,
    /// Whether an MQTT 5 client asks for its session to outlive the connection.
    pub(super) wants_stored_session: bool,
}

/// A packet after CONNECT.
#[derive(Debug, PartialEq)]
pub(super) enum Packet {
    Publish(Publish),
    /// PUBREL, the last step of a QoS 2 PUBLISH.
    Release(Pid),
    /// SUBSCRIBE, with the subscription identifier of MQTT 5.
    Subscribe(Pid, Vec<TopicFilter>, Option<VarByteInt>),
    Unsubscribe(Pid, Vec<TopicFilter>),
    Ping,
    /// A normal DISCONNECT, which discards the will.
    Disconnect,
    /// A DISCONNECT with any other reason code.
    DisconnectWithWill,
}

/// A PUBLISH packet. The retain flag is dropped, because nothing is retained.
#[derive(Debug, PartialEq)]
pub(super) struct Publish {
    pub(super) topic: mqtt_proto::TopicName,
    pub(super) qos: QosPid,
    /// The DUP flag: the client has sent this message before, perhaps on an earlier connection.
    pub(super) is_resent: bool,
    pub(super) content_type: String,
    pub(super) user_properties: HashMap<String, String>,
    /// Set if an MQTT 5 client has named a response topic.
    pub(super) respond_to: Option<Box<ResponseAddress>>,
    /// `None` if the payload exceeded the limit and was discarded.
    pub(super) payload: Option<Vec<u8>>,
    pub(super) payload_bytes: usize,
}

/// The properties that determine how a client receives the response to its request.
#[derive(Debug, PartialEq)]
pub(super) struct ResponseAddress {
    pub(super) topic: mqtt_proto::TopicName,
    pub(super) correlation_data: Option<Bytes>,
}
