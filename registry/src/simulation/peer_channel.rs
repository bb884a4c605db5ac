//! A peer channel that uses either a real connection or the simulated network.

use std::{
    error::Error,
    task::{Context, Poll},
};

use tonic::{
    body::Body,
    codegen::{Service, http},
    transport::Channel,
};

use super::{ResponseFuture, machine};

pub type ChannelError = Box<dyn Error + Send + Sync>;

/// A gRPC channel to one peer. Cheap to clone.
#[derive(Debug, Clone)]
pub enum PeerChannel {
    /// A real connection.
    Dialled(Channel),
    /// A peer address on the simulated network.
    Simulated(String),
}

impl Service<http::Request<Body>> for PeerChannel {
    type Response = http::Response<Body>;
    type Error = ChannelError;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), ChannelError>> {
        match self {
            Self::Dialled(channel) => channel.poll_ready(context).map_err(Into::into),
            Self::Simulated(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: http::Request<Body>) -> ResponseFuture {
        match self {
            Self::Dialled(channel) => {
                let response = channel.call(request);
                Box::pin(async move { Ok(response.await?) })
            }
            Self::Simulated(address) => match machine() {
                Some(machine) => machine.call(address, request),
                None => Box::pin(async { Err("the simulated node has stopped".into()) }),
            },
        }
    }
}
