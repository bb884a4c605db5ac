//! `rollcall.peer.v1.StatusService`: reports node-local state to other nodes, which merge it into
//! their API responses.

use rollcall_proto::peer::{
    DescribeActivityRequest, DescribeActivityResponse, DescribeDeviceRequest, DescribeDeviceResponse,
    status_service_server::StatusService,
};
use rollcall_registry::{Registry, model::ids::DeviceKey};
use rollcall_router::Router;
use tonic::{Request, Response, Status};

use crate::{
    api::grpc::{cluster::activity, registry::device_status},
    calls::validate,
    security::check_cluster,
};

/// Implements `rollcall.peer.v1.StatusService`.
#[derive(Clone)]
pub struct StatusApi {
    pub cluster: Registry,
    pub router: Router<Registry>,
}

#[tonic::async_trait]
impl StatusService for StatusApi {
    async fn describe_device(
        &self,
        request: Request<DescribeDeviceRequest>,
    ) -> Result<Response<DescribeDeviceResponse>, Status> {
        check_cluster(&self.cluster, request.metadata())?;
        let DescribeDeviceRequest { namespace, device_id } = request.into_inner();
        validate::device(&namespace, &device_id)?;
        let device = DeviceKey::new(&namespace, &device_id);
        Ok(Response::new(device_status::describe(&self.cluster, &self.router, &device)))
    }

    async fn describe_activity(
        &self,
        request: Request<DescribeActivityRequest>,
    ) -> Result<Response<DescribeActivityResponse>, Status> {
        check_cluster(&self.cluster, request.metadata())?;
        let activity = activity::describe(&self.cluster, &self.router, request.get_ref().intervals);
        Ok(Response::new(DescribeActivityResponse { activity: Some(activity) }))
    }
}
