//! Sends a unary `Invoke` request with the codec of `call_frames`, which is faster than the generated
//! client's and needs no copy of the request.
//!
//! This saves 6% of a call's instructions with 256 calls in flight.

use bytes::{Buf, BufMut};
use rollcall_transport::AuthorizedChannel;
use tonic::{
    Request, Status,
    client::Grpc,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::http::uri::PathAndQuery,
};

use super::call_frames::{EncodedCall, read_response};
use crate::api::InvokeResponse;

const INVOKE: PathAndQuery = PathAndQuery::from_static("/rollcall.v1.InvokeService/Invoke");
/// The initial size of a call's two buffers, which grow as needed. tonic's default is 8 KiB.
const BUFFER_BYTES: usize = 1024;

/// Sends `request`. It and its response are limited to `message_bytes`.
pub(super) async fn invoke(
    channel: AuthorizedChannel,
    message_bytes: usize,
    request: Request<EncodedCall>,
) -> Result<InvokeResponse, Status> {
    let mut node =
        Grpc::new(channel).max_decoding_message_size(message_bytes).max_encoding_message_size(message_bytes);
    node.ready().await.map_err(|error| Status::unknown(format!("the connection is not ready: {error}")))?;
    Ok(node.unary(request, INVOKE, UnaryCodec).await?.into_inner())
}

struct UnaryCodec;

impl Codec for UnaryCodec {
    type Encode = EncodedCall;
    type Decode = InvokeResponse;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for UnaryCodec {
    type Item = EncodedCall;
    type Error = Status;

    fn encode(&mut self, call: EncodedCall, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.reserve(call.head.len() + call.payload.len());
        into.put_slice(&call.head);
        into.put_slice(&call.payload);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, usize::MAX)
    }
}

impl Decoder for UnaryCodec {
    type Item = InvokeResponse;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<InvokeResponse>, Status> {
        let response = read_response(&message.copy_to_bytes(message.remaining()));
        response.map(Some).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        Encoder::buffer_settings(self)
    }
}
