//! The codec of the generated `DeviceService` client and server.
//!
//! A process may hold thousands of mostly idle streams, so each starts with small buffers. Nodes
//! bypass this codec for `Attach` and use [`crate::grpc_messages`].

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::ProstCodec;

/// The initial buffer size in each direction: about two frames without payload. Buffers grow as
/// needed.
const BUFFER_BYTES: usize = 512;
/// How many bytes of ready frames are batched into one write. This is tonic's default.
const BATCH_BYTES: usize = 32 * 1024;

/// A protobuf codec with small per-stream buffers.
#[derive(Debug, Clone)]
pub struct DeviceCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for DeviceCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for DeviceCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = <ProstCodec<T, U> as Codec>::Encoder;
    type Decoder = <ProstCodec<T, U> as Codec>::Decoder;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(buffers())
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<T, U>::raw_decoder(buffers())
    }
}

fn buffers() -> BufferSettings {
    BufferSettings::new(BUFFER_BYTES, BATCH_BYTES)
}
