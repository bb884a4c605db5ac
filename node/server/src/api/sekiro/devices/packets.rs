//! The message format of binary-protocol devices, such as phones and standalone programs.

use bytes::Bytes;

use super::{
    carry::{Dialect, Fault},
    reply::DeviceReply,
    session::{FromDevice, Registration, ToDevice},
};
use crate::api::sekiro::{
    gunzip,
    packet::{Inbound, NO_CALL, Oversized, Packet, PacketError, header, kind},
};

const GZIP: &str = "COMPRESS_METHOD_GZIP";

/// The [`Dialect`] of the binary protocol.
#[derive(Clone, Copy)]
pub(super) struct Packets {
    /// The size limit of a packet's data after decompression.
    pub(super) most: usize,
}

/// Parses a registration packet. Returns `None` for any other packet, or if the group or client ID
/// is missing.
pub(in crate::api::sekiro) fn registration(packet: &Packet) -> Option<Registration> {
    let text = |key| packet.header(key).filter(|text| !text.is_empty()).map(str::to_owned);
    let registers = packet.kind == kind::REGISTER;
    registers.then_some(Registration { group: text(header::GROUP)?, client_id: text(header::CLIENT_ID)? })
}

impl Packets {
    fn answer(self, packet: &Packet) -> Result<DeviceReply, String> {
        let data = match packet.header(header::COMPRESSION) {
            None | Some("" | "COMPRESS_METHOD_NONE") => packet.data.clone(),
            Some(GZIP) => gunzip::decompress(&packet.data, self.most)
                .map_err(|error| format!("cannot read the reply: {error}"))?
                .into(),
            Some(other) => {
                return Err(format!("the reply is compressed with {other}: only gzip is supported"));
            }
        };
        let content_type = match packet.header(header::CONTENT_TYPE) {
            // One Sekiro client sends this header's own name as its value, and the real content
            // type in a second header.
            Some(header::CONTENT_TYPE) => {
                packet.header(header::PLAIN_CONTENT_TYPE).unwrap_or("application/json")
            }
            content_type => content_type.unwrap_or_default(),
        };
        Ok(DeviceReply::Packet { content_type: content_type.to_owned(), data })
    }
}

impl Dialect for Packets {
    type Inbound = Inbound;
    type Outbound = Packet;
    type Error = PacketError;

    fn cost(inbound: &Inbound) -> usize {
        match inbound {
            Inbound::Packet(packet) if packet.header(header::COMPRESSION) == Some(GZIP) => {
                gunzip::cost(&packet.data)
            }
            _ => 0,
        }
    }

    fn fault(error: &PacketError) -> Option<Fault> {
        (!matches!(error, PacketError::Io(_))).then(|| Fault::Violation(error.to_string()))
    }

    fn read(self, inbound: Inbound) -> Result<Option<FromDevice>, Fault> {
        let packet = match inbound {
            Inbound::Packet(packet) => packet,
            Inbound::Oversized(Oversized { kind, number, bytes }) => {
                let reason = format!("the reply has {bytes} bytes, more than `max_payload` allows");
                return Ok(Some(match kind {
                    kind::ANSWER => FromDevice::Unreadable(number, reason),
                    _ => FromDevice::Ignored("a packet is larger than `max_payload` allows"),
                }));
            }
        };
        Ok(match packet.kind {
            kind::HEARTBEAT => Some(FromDevice::Heartbeat),
            kind::ANSWER => {
                let has_more =
                    packet.header(header::MORE).is_some_and(|more| more.eq_ignore_ascii_case("true"));
                Some(match self.answer(&packet) {
                    Ok(answer) => FromDevice::Reply(packet.number, answer, has_more),
                    Err(reason) => FromDevice::Unreadable(packet.number, reason),
                })
            }
            kind::GIVEN_UP => Some(FromDevice::GivenUp(packet.number)),
            kind::OFFLINE => Some(FromDevice::Leaving),
            kind::REGISTER => return Err(Fault::Violation("the device registered twice".to_owned())),
            // Ignore unknown kinds, for forward compatibility.
            _ => None,
        })
    }

    fn write(message: ToDevice) -> Packet {
        match message {
            ToDevice::Call(number, parameters) => Packet::new(kind::CALL, number, parameters.into()),
            ToDevice::Heartbeat => Packet::new(kind::HEARTBEAT, NO_CALL, Bytes::new()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::sekiro::gunzip::tests::gzip;

    fn answer(headers: &[(&str, &str)], data: Vec<u8>) -> Result<DeviceReply, String> {
        let packet = Packet::new(kind::ANSWER, 2, data.into());
        let packet = headers.iter().fold(packet, |packet, (key, value)| packet.with(key, value));
        match (Packets { most: 1024 }).read(Inbound::Packet(packet)) {
            Ok(Some(FromDevice::Reply(2, answer, false))) => Ok(answer),
            Ok(Some(FromDevice::Unreadable(2, reason))) => Err(reason),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn replies_of_all_client_variants_are_decoded() {
        let data =
            |kind: &str| Ok(DeviceReply::Packet { content_type: kind.to_owned(), data: "data".into() });
        let compressed = [(header::CONTENT_TYPE, "text/plain"), (header::COMPRESSION, GZIP)];
        assert_eq!(answer(&compressed, gzip(b"data")), data("text/plain"));
        let odd = [(header::CONTENT_TYPE, header::CONTENT_TYPE), ("contentType", "application/json")];
        assert_eq!(answer(&odd, b"data".to_vec()), data("application/json"));
        for (method, data, cause) in [
            (GZIP, b"data".to_vec(), "invalid"),
            (GZIP, gzip(&[0; 1025]), "1024 bytes"),
            ("COMPRESS_METHOD_SNAPPY", Vec::new(), "SNAPPY"),
        ] {
            let reason = answer(&[(header::COMPRESSION, method)], data).unwrap_err();
            assert!(reason.contains(cause), "{reason}");
        }
    }
}
