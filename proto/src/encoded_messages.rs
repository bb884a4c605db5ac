//! A pass-through gRPC codec for messages that the application encodes and decodes itself.

use bytes::{Buf, BufMut, Bytes};
use rollcall_session::Payload;
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// A codec that sends already encoded messages, and yields received messages as slices of the
/// receive buffer.
#[derive(Debug, Clone, Copy)]
pub struct EncodedMessages;

impl Codec for EncodedMessages {
    type Encode = Payload;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for EncodedMessages {
    type Item = Payload;
    type Error = Status;

    fn encode(&mut self, message: Payload, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.reserve(message.len() as usize);
        message.parts().for_each(|part| into.put_slice(part));
        Ok(())
    }
}

impl Decoder for EncodedMessages {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}
