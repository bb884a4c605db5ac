//! The codec of `SubscribeEvents`. Each event is encoded once for all subscribers, and its bytes
//! are copied into each [`SubscribeEventsResponse`](rollcall_proto::api::SubscribeEventsResponse),
//! as protobuf or JSON.

use bytes::BufMut;
use prost::encoding::{WireType, encode_key, encode_varint};
use rollcall_proto::{
    api::{SubscribeEventsRequest, SubscribeEventsResponse},
    field_numbers::api::subscribe_events_response as field,
};
use tonic::{
    Status,
    codec::{Codec, EncodeBuf, Encoder},
};
use tonic_prost::ProstCodec;

use crate::events::{Delivery, EncodedEvent};

/// A marker extension. On a request, it means that the client expects the response messages as
/// JSON. On a response, it means that the gRPC frames already contain JSON.
#[derive(Debug, Clone, Copy)]
pub struct JsonMessages;

/// A message of the response stream.
#[derive(Debug, Clone)]
pub(crate) enum EventMessage {
    Delivery(Delivery),
    /// The stream is about to end.
    Ending,
}

/// Selects the response encoding. Requests are always protobuf.
#[derive(Debug, Clone, Copy)]
pub(crate) enum EventCodec {
    Proto,
    Json,
}

type Requests = ProstCodec<SubscribeEventsResponse, SubscribeEventsRequest>;

impl Codec for EventCodec {
    type Encode = EventMessage;
    type Decode = SubscribeEventsRequest;
    type Encoder = Self;
    type Decoder = <Requests as Codec>::Decoder;

    fn encoder(&mut self) -> Self::Encoder {
        *self
    }

    fn decoder(&mut self) -> Self::Decoder {
        Requests::default().decoder()
    }
}

impl Encoder for EventCodec {
    type Item = EventMessage;
    type Error = Status;

    fn encode(&mut self, message: EventMessage, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        match self {
            Self::Proto => write_proto(&message, into),
            Self::Json => write_json(&message, into),
        }
        Ok(())
    }
}

fn write_proto(message: &EventMessage, into: &mut impl BufMut) {
    let EventMessage::Delivery(delivery) = message else {
        encode_key(field::ENDING, WireType::Varint, into);
        return encode_varint(1, into);
    };
    if let Some(event) = &delivery.event {
        encode_key(field::EVENT, WireType::LengthDelimited, into);
        encode_varint(event.proto().len() as u64, into);
        into.put_slice(event.proto());
    }
    if delivery.lost > 0 {
        encode_key(field::LOST, WireType::Varint, into);
        encode_varint(delivery.lost, into);
    }
    if delivery.gap {
        encode_key(field::GAP, WireType::Varint, into);
        encode_varint(1, into);
    }
}

fn write_json(message: &EventMessage, into: &mut impl BufMut) {
    let EventMessage::Delivery(delivery) = message else { return into.put_slice(br#"{"ending":true}"#) };
    let json = delivery.event.as_ref().and_then(EncodedEvent::json);
    let lost = delivery.lost + u64::from(delivery.event.is_some() && json.is_none());
    into.put_u8(b'{');
    if let Some(json) = &json {
        into.put_slice(br#""event":"#);
        into.put_slice(json);
    }
    if lost > 0 {
        let comma = if json.is_some() { "," } else { "" };
        into.put_slice(format!(r#"{comma}"lost":"{lost}""#).as_bytes());
    }
    if delivery.gap {
        if json.is_some() || lost > 0 {
            into.put_u8(b',');
        }
        into.put_slice(br#""gap":true"#);
    }
    into.put_u8(b'}');
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use prost::Message;
    use rollcall_proto::api::Event;

    use super::*;
    use crate::descriptors::{API, to_json};

    #[test]
    fn protobuf_and_json_match_generated_encoding() {
        let event = Event { device_id: "phone-1".into(), payload: vec![7; 300].into(), ..Event::default() };
        let deliveries = [(None, 0), (Some(event.clone()), 0), (Some(event), 300), (None, 1)]
            .into_iter()
            .flat_map(|(event, lost)| [(event.clone(), lost, false), (event, lost, true)])
            .map(|(event, lost, gap)| {
                let encoded = event.as_ref().map(|event| Bytes::from(event.encode_to_vec()).into());
                let message = EventMessage::Delivery(Delivery { event: encoded, lost, gap });
                (message, SubscribeEventsResponse { event, lost, gap, ending: false })
            });
        let ending = (EventMessage::Ending, SubscribeEventsResponse { ending: true, ..Default::default() });
        let descriptor = API
            .get_message_by_name("rollcall.v1.SubscribeEventsResponse")
            .expect("message should be in the API descriptors");
        for (message, expected) in deliveries.chain([ending]) {
            let (mut proto, mut json) = (Vec::new(), Vec::new());
            write_proto(&message, &mut proto);
            write_json(&message, &mut json);
            assert_eq!(proto, expected.encode_to_vec());
            assert_eq!(Ok(json), to_json(descriptor.clone(), proto.into()));
        }
    }
}
