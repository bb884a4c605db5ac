//! gRPC clients for a node's API, with helpers for common requests.

use std::{net::IpAddr, time::Duration};

use anyhow::Context;
use bytes::Bytes;
use rollcall_agent::Access;
use rollcall_proto::api::{
    Device, GetClusterRequest, GetClusterResponse, GetDeviceRequest, InvokeRequest, InvokeResponse,
    ListNodesRequest, Node, cluster_service_client::ClusterServiceClient,
    invoke_service_client::InvokeServiceClient, registry_service_client::RegistryServiceClient,
    stream_service_client::StreamServiceClient,
};
use rollcall_transport::AuthorizedChannel;
use tokio::task::JoinHandle;
use tonic::{Status, transport::Endpoint};

use crate::limits;

/// The gRPC clients for one node.
#[derive(Debug, Clone)]
pub struct Api {
    /// The name of the target node.
    pub node: String,
    pub invoke: InvokeServiceClient<AuthorizedChannel>,
    pub registry: RegistryServiceClient<AuthorizedChannel>,
    pub cluster: ClusterServiceClient<AuthorizedChannel>,
    /// The underlying channel, for creating clients of other services.
    pub channel: AuthorizedChannel,
}

/// Builds a call to any device of `group`, with an empty payload.
pub fn call(group: &str, action: &str) -> InvokeRequest {
    InvokeRequest { group: group.into(), action: action.into(), ..Default::default() }
}

/// Builds a call to any device of `group` whose handler sleeps for `millis` milliseconds.
pub fn sleep_for(group: &str, millis: u32) -> InvokeRequest {
    InvokeRequest { payload: Bytes::from(millis.to_string()), ..call(group, "sleep") }
}

/// A call running in a background task.
pub type PendingCall = JoinHandle<Result<InvokeResponse, Status>>;

impl Api {
    /// Creates clients for `url` that connect on first use.
    pub fn at(node: &str, url: &str, access: &Access) -> anyhow::Result<Self> {
        Self::from_address(None, node, url, access)
    }

    /// Like [`Api::at`], but if `address` is set, binds to that local address and uses no TLS.
    pub(crate) fn from_address(
        address: Option<IpAddr>,
        node: &str,
        url: &str,
        access: &Access,
    ) -> anyhow::Result<Self> {
        let endpoint = Endpoint::from_shared(url.to_owned()).context("invalid node URL")?;
        let endpoint = endpoint.connect_timeout(limits::REQUEST_TIMEOUT);
        let channel = match address {
            Some(_) => endpoint.local_address(address).connect_lazy(),
            None => endpoint.connect_with_connector_lazy(access.connector()),
        };
        let channel = access.authorize(channel);
        let invoke = InvokeServiceClient::new(channel.clone())
            .max_decoding_message_size(limits::MESSAGE_BYTES)
            .max_encoding_message_size(limits::MESSAGE_BYTES);
        let registry =
            RegistryServiceClient::new(channel.clone()).max_decoding_message_size(limits::MESSAGE_BYTES);
        let cluster = ClusterServiceClient::new(channel.clone());
        Ok(Self { node: node.to_owned(), invoke, registry, cluster, channel })
    }

    /// Returns a client for streamed replies, with gRPC's default limit on received messages.
    pub fn streams(&self) -> StreamServiceClient<AuthorizedChannel> {
        StreamServiceClient::new(self.channel.clone())
    }

    pub async fn call(&self, request: InvokeRequest) -> Result<InvokeResponse, Status> {
        self.invoke.clone().invoke(request).await.map(tonic::Response::into_inner)
    }

    /// Calls the `echo` action and verifies the reply. An empty `device_id` selects any device.
    pub async fn echo(&self, group: &str, device_id: &str) -> anyhow::Result<InvokeResponse> {
        let payload = Bytes::from(format!("{device_id} through {}", self.node));
        let request =
            InvokeRequest { device_id: device_id.into(), payload: payload.clone(), ..call(group, "echo") };
        let answer = self.call(request).await.with_context(|| {
            format!("call to {device_id:?} in group {group} through {} failed", self.node)
        })?;
        anyhow::ensure!(answer.payload == payload, "unexpected echo payload: {:?}", answer.payload);
        anyhow::ensure!(
            device_id.is_empty() || answer.device_id == device_id,
            "{} replied instead of {device_id}",
            answer.device_id
        );
        Ok(answer)
    }

    /// Fetches a device of the default namespace from this node's registry.
    pub async fn device(&self, device_id: &str) -> anyhow::Result<Device> {
        let request = GetDeviceRequest { device_id: device_id.into(), ..Default::default() };
        let answer = self.registry.clone().get_device(quick(request)).await;
        let answer = answer.with_context(|| format!("GetDevice on {} failed for {device_id}", self.node))?;
        answer.into_inner().device.context("response has no device")
    }

    /// Fetches this node's view of the cluster.
    pub async fn cluster(&self) -> anyhow::Result<GetClusterResponse> {
        let answer = self.cluster.clone().get_cluster(quick(GetClusterRequest {})).await;
        Ok(answer.with_context(|| format!("GetCluster on {} failed", self.node))?.into_inner())
    }

    /// Lists the nodes known to this node.
    pub async fn nodes(&self) -> anyhow::Result<Vec<Node>> {
        let answer = self.cluster.clone().list_nodes(quick(ListNodesRequest::default())).await;
        Ok(answer.with_context(|| format!("ListNodes on {} failed", self.node))?.into_inner().nodes)
    }
}

/// Wraps `message` in a request with a short timeout.
fn quick<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(Duration::min(limits::REQUEST_TIMEOUT, Duration::from_secs(2)));
    request
}
