//! The client's end of a stream.

use http_body_util::BodyExt;
use rollcall_registry::simulation::{ChannelError, ResponseFuture};
use tokio::task::AbortHandle;
use tonic::{Status, body::Body};

use super::{
    Network,
    body::StreamBody,
    core::{Direction, Part},
};
use crate::limits::MAX_MACHINES;

/// A request whose response has not ended. Dropping it cancels the request.
pub(super) struct PendingResponse {
    network: Network,
    stream: u64,
    sending: AbortHandle,
    is_finished: bool,
}

impl PendingResponse {
    /// Marks the response as complete, so that dropping it does not cancel the request.
    pub(super) fn finish(&mut self) {
        self.is_finished = true;
    }
}

impl Drop for PendingResponse {
    fn drop(&mut self) {
        self.sending.abort();
        if !self.is_finished {
            self.network.0.lock().part(self.stream, Direction::ToServer, Part::Reset("cancelled"));
        }
    }
}

pub(super) fn call(
    network: &Network,
    from: usize,
    address: &str,
    request: http::Request<Body>,
) -> ResponseFuture {
    let Some(to) = (0..MAX_MACHINES).find(|machine| Network::address(*machine) == address) else {
        return Box::pin(async { Err(unavailable("no such machine")) });
    };
    let (head, body) = request.into_parts();
    let (stream, mut parts) = network.0.lock().open(from, to, head);
    let sending = tokio::spawn(send(network.clone(), stream, Direction::ToServer, body)).abort_handle();
    let pending = PendingResponse { network: network.clone(), stream, sending, is_finished: false };
    Box::pin(async move {
        match parts.recv().await {
            Some(Part::Head(head)) => {
                let body = Body::new(StreamBody { parts, pending: Some(pending) });
                Ok(http::Response::from_parts(*head, body))
            }
            Some(Part::Reset(why)) => Err(unavailable(why)),
            _ => Err(unavailable("the stream has ended")),
        }
    })
}

/// Sends `body` in parts until it is complete or the stream ends.
pub(super) async fn send(network: Network, stream: u64, direction: Direction, mut body: Body) {
    loop {
        let part = match body.frame().await {
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => Part::Data(data),
                Err(frame) => {
                    frame.into_trailers().map_or(Part::Reset("neither data nor trailers"), Part::Trailers)
                }
            },
            Some(Err(_)) => Part::Reset("the sender failed"),
            None => Part::End,
        };
        let is_last = matches!(part, Part::End | Part::Reset(_));
        if !network.0.lock().part(stream, direction, part) || is_last {
            return;
        }
    }
}

fn unavailable(why: &'static str) -> ChannelError {
    Box::new(Status::unavailable(why))
}
