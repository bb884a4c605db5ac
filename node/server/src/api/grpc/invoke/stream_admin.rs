//! `ListStreams` and `EndStream`.
//!
//! Each node records the callers of the stream requests that it receives. This module collects those
//! records, and sends the device an ordinary `keep` or `close` request for each. It therefore works
//! with every agent, and devices neither learn nor report who calls them.

use std::collections::HashSet;

use futures::StreamExt;
use rollcall_proto::{
    api::{ListStreamsResponse, OpenStream},
    peer::DescribeStreamsRequest,
};
use rollcall_registry::model::ids::DeviceKey;
use rollcall_router::{Call, Failure, Reason};
use rollcall_session::stream::{self, Operation};
use sha2::{Digest, Sha256};
use tokio::time::Instant;
use tonic::Status;

use super::stream_service::StreamApi;
use crate::{
    api::error::status,
    limits::{STREAM_ADMIN_REQUESTS, STREAM_ADMIN_TIMEOUT},
};

/// Returns the ID that operators see. The secret one would let them read and write the stream.
fn public_id(secret: &str) -> String {
    Sha256::digest(secret).iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

impl StreamApi {
    pub(super) async fn list(&self, device: &DeviceKey) -> ListStreamsResponse {
        let (recorded, warnings) = self.recorded(device).await;
        let deadline = Instant::now() + STREAM_ADMIN_TIMEOUT;
        let confirm = |stream: OpenStream| async move {
            let confirmed = match self.send(device, &stream, Operation::Keep, deadline).await {
                Ok(false) => return None,
                Ok(true) => true,
                // The tunnel's handler has failed, but its caller has yet to read the output.
                Err(failure) => failure.reason == Reason::DeviceError,
            };
            Some(OpenStream { id: public_id(&stream.id), confirmed, ..stream })
        };
        let streams: Vec<_> =
            futures::stream::iter(recorded).map(confirm).buffered(STREAM_ADMIN_REQUESTS).collect().await;
        ListStreamsResponse { streams: streams.into_iter().flatten().collect(), warnings }
    }

    pub(super) async fn end(&self, device: &DeviceKey, id: &str) -> Result<OpenStream, Status> {
        let (mut recorded, warnings) = self.recorded(device).await;
        recorded.retain(|stream| public_id(&stream.id) == id);
        let deadline = Instant::now() + STREAM_ADMIN_TIMEOUT;
        let missing = format!("no open stream {id:?} was found on the device {device}");
        let mut error = Status::not_found([vec![missing], warnings].concat().join("; "));
        for stream in recorded {
            match self.send(device, &stream, Operation::Close, deadline).await {
                Ok(true) => return Ok(OpenStream { id: id.to_owned(), confirmed: true, ..stream }),
                Ok(false) => {}
                Err(failure) => error = status::of_failure(&failure),
            }
        }
        Err(error)
    }

    /// Returns the streams that any node has recorded, oldest first, and why some may be missing.
    async fn recorded(&self, device: &DeviceKey) -> (Vec<OpenStream>, Vec<String>) {
        let request = DescribeStreamsRequest {
            namespace: device.namespace.to_string(),
            device_id: device.device.to_string(),
        };
        let others = self
            .others
            .scan(|_| true, &request, |mut node, request| async move { node.describe_streams(request).await })
            .await;
        let mut all = self.calls.streams().callers().describe(device, Instant::now());
        for (_, other) in others.answers {
            all.streams.extend(other.streams);
            all.truncated |= other.truncated;
        }
        all.streams.sort_by_key(|stream| stream.start_time.map(|at| (at.seconds, at.nanos)));
        let mut seen = HashSet::new();
        all.streams.retain(|it| seen.insert([&it.id, &it.group, &it.action, &it.caller].map(String::clone)));
        let truncated = all.truncated.then(|| "a node has more streams than it can list".to_owned());
        (all.streams, others.unanswered.into_iter().map(|node| node.problem).chain(truncated).collect())
    }

    /// Sends `operation` to the device, and returns whether it had the stream.
    async fn send(
        &self,
        device: &DeviceKey,
        stream: &OpenStream,
        operation: Operation,
        deadline: Instant,
    ) -> Result<bool, Failure> {
        let Ok(id) = stream.id.parse() else { return Ok(false) };
        let call = Call {
            namespace: device.namespace.clone(),
            device_id: Some(device.device.clone()),
            deadline,
            ..Call::new(&stream.group, &stream.action, &stream.request_id)
        };
        let reply = self.calls.administer_stream(call, stream::Request { id, operation }).await?;
        Ok(reply.headers.get(stream::KEY).map(str::parse) == Some(Ok(stream::Status::Done)))
    }
}
