//! Unary gRPC callers, which send one call at a time and share a few connections.

use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use rollcall_agent::Access;
use rollcall_proto::api::{
    InvokeRequest, InvokeResponse, Timings, invoke_service_client::InvokeServiceClient,
};
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};

use super::{devices::WAIT, raw_echo::LARGE};
use crate::{limits, load::Caller};

/// The expected result of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    Bytes(usize),
    Refused,
}

/// Repeats one request and checks each result.
#[derive(Debug, Clone)]
pub(crate) struct UnaryCaller {
    client: InvokeServiceClient<Channel>,
    request: InvokeRequest,
    expected: Expected,
}

/// Connects to `url` with the transport settings that all callers share.
pub(crate) async fn connect(url: &str) -> anyhow::Result<Channel> {
    endpoint(url)?.connect().await.with_context(|| format!("cannot connect to {url}"))
}

/// Like `connect`, but with the credentials in `access`. The URL's scheme selects TLS.
pub(crate) async fn connect_as(url: &str, access: &Access) -> anyhow::Result<Channel> {
    let connected = endpoint(url)?.connect_with_connector(access.connector()).await;
    connected.with_context(|| format!("cannot connect to {url}"))
}

fn endpoint(url: &str) -> anyhow::Result<Endpoint> {
    Ok(Endpoint::from_shared(url.to_owned())?
        .tcp_nodelay(true)
        .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES))
}

/// Returns an echo request with an ordinary payload. `group` is empty for the baseline server.
pub(crate) fn echo(group: &str) -> InvokeRequest {
    let action = if group.is_empty() { "" } else { "echo" };
    InvokeRequest {
        group: group.to_owned(),
        action: action.to_owned(),
        payload: Bytes::from(vec![b'x'; limits::PAYLOAD_BYTES]),
        ..Default::default()
    }
}

/// Returns a request whose handler replies after `CALL_LASTS`.
pub(crate) fn wait(group: &str) -> InvokeRequest {
    InvokeRequest { action: WAIT.to_owned(), ..echo(group) }
}

/// Returns a request for a large reply.
pub(crate) fn large(group: &str) -> InvokeRequest {
    InvokeRequest { action: LARGE.to_owned(), payload: Bytes::new(), ..echo(group) }
}

/// Returns an echo request with a large payload, for the baseline server.
pub(crate) fn large_echo() -> InvokeRequest {
    InvokeRequest { payload: Bytes::from(vec![b'x'; limits::LARGE_BYTES]), ..echo("") }
}

impl UnaryCaller {
    pub(crate) fn new(channel: Channel, request: InvokeRequest) -> Self {
        let expected = if request.action == LARGE { limits::LARGE_BYTES } else { request.payload.len() };
        let client = InvokeServiceClient::new(channel)
            .max_decoding_message_size(limits::MESSAGE_BYTES)
            .max_encoding_message_size(limits::MESSAGE_BYTES);
        Self { client, request, expected: Expected::Bytes(expected) }
    }

    /// Makes the caller expect refusals because no device is connected.
    pub(crate) fn refused(mut self) -> Self {
        self.expected = Expected::Refused;
        self
    }

    /// Creates `callers` callers that share `connections` new connections to `url`.
    pub(crate) async fn many(
        url: &str,
        request: &InvokeRequest,
        callers: usize,
        connections: usize,
    ) -> anyhow::Result<Vec<Self>> {
        let mut channels = Vec::new();
        for _ in 0..connections {
            channels.push(connect(url).await?);
        }
        Ok(Self::over(&channels, request, callers))
    }

    /// Creates `callers` callers that share `channels`.
    pub(crate) fn over(channels: &[Channel], request: &InvokeRequest, callers: usize) -> Vec<Self> {
        let channels = channels.iter().cycle().take(callers).cloned();
        channels.map(|channel| Self::new(channel, request.clone())).collect()
    }

    /// Makes one call and returns the full response.
    pub(crate) async fn ask(&mut self) -> Result<InvokeResponse, Status> {
        self.client.invoke(self.request.clone()).await.map(tonic::Response::into_inner)
    }
}

impl Caller for UnaryCaller {
    async fn call(&mut self) -> anyhow::Result<u64> {
        match (self.ask().await, self.expected) {
            (Ok(answer), Expected::Bytes(bytes)) => {
                ensure!(
                    answer.payload.len() == bytes,
                    "unexpected reply length: {} bytes",
                    answer.payload.len()
                );
            }
            (Err(status), Expected::Refused) => {
                ensure!(status.code() == Code::FailedPrecondition, "{status}");
            }
            (Ok(_), Expected::Refused) => anyhow::bail!("a call that should have been refused succeeded"),
            (Err(status), Expected::Bytes(_)) => return Err(status.into()),
        }
        Ok(1)
    }
}

/// Returns the latency that Rollcall added to a call: the total time minus the device's time.
pub(crate) fn added(timings: Option<Timings>) -> Option<Duration> {
    let timings = timings?;
    let part = |part: Option<prost_types::Duration>| part.and_then(|part| Duration::try_from(part).ok());
    Some(part(timings.total)?.saturating_sub(part(timings.device)?))
}
