//! `rollcall.peer.v1.StatusService`: reports node-local state to other nodes, which merge it into
//! their API responses.

use rollcall_proto::peer::{
    CheckDeliveryRequest, CheckDeliveryResponse, DescribeActivityRequest, DescribeActivityResponse,
    DescribeCallsRequest, DescribeCallsResponse, DescribeDeviceRequest, DescribeDeviceResponse,
    DescribeProblemsRequest, DescribeProblemsResponse, DescribeStreamsRequest, DescribeStreamsResponse,
    EnforceAccessRequest, EnforceAccessResponse, ExamineRequest, ExamineResponse, SearchDevicesRequest,
    SearchDevicesResponse, TakeReceiptsRequest, TakeReceiptsResponse, status_service_server::StatusService,
};
use rollcall_registry::{
    Registrar,
    model::ids::{DeviceKey, LogIndex},
};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::{
    api::grpc::{
        ClusterApi,
        cluster::activity,
        diagnosis::{LocalDiagnosis, problems, statistics},
        registry::{device_search, device_status, route_explanation},
    },
    calls::{OpenStreams, validate},
    events::Receipts,
    limits::PEER_QUESTION,
    security::check_cluster,
};

/// Implements `rollcall.peer.v1.StatusService`.
#[derive(Clone)]
pub struct StatusApi {
    pub local: LocalDiagnosis,
    pub streams: OpenStreams,
    pub cluster: ClusterApi,
    pub receipts: Receipts,
}

#[tonic::async_trait]
impl StatusService for StatusApi {
    async fn describe_device(
        &self,
        request: Request<DescribeDeviceRequest>,
    ) -> Result<Response<DescribeDeviceResponse>, Status> {
        check_cluster(&self.local.cluster, request.metadata())?;
        let DescribeDeviceRequest { namespace, device_id } = request.into_inner();
        validate::device(&namespace, &device_id)?;
        let device = DeviceKey::new(&namespace, &device_id);
        Ok(Response::new(device_status::describe(
            &self.local.cluster,
            &self.local.router,
            &self.local.calls,
            &device,
        )))
    }

    async fn describe_streams(
        &self,
        request: Request<DescribeStreamsRequest>,
    ) -> Result<Response<DescribeStreamsResponse>, Status> {
        check_cluster(&self.local.cluster, request.metadata())?;
        let DescribeStreamsRequest { namespace, device_id } = request.into_inner();
        validate::device(&namespace, &device_id)?;
        let device = DeviceKey::new(&namespace, &device_id);
        Ok(Response::new(self.streams.callers().describe(&device, Instant::now())))
    }

    async fn describe_activity(
        &self,
        request: Request<DescribeActivityRequest>,
    ) -> Result<Response<DescribeActivityResponse>, Status> {
        check_cluster(&self.local.cluster, request.metadata())?;
        let activity =
            activity::describe(&self.local.cluster, &self.local.router, request.get_ref().intervals);
        Ok(Response::new(activity))
    }

    async fn search_devices(
        &self,
        request: Request<SearchDevicesRequest>,
    ) -> Result<Response<SearchDevicesResponse>, Status> {
        let cluster = &self.local.cluster;
        check_cluster(cluster, request.metadata())?;
        let index = LogIndex(request.get_ref().query.as_ref().map_or(0, |query| query.min_index));
        // The requesting node covers this node's devices if the replica lags behind.
        let behind = |_| Status::unavailable("the node's replica is behind");
        cluster.wait_applied(index, PEER_QUESTION).await.map_err(behind)?;
        let request = request.into_inner();
        let is_scan = request.device_ids.is_empty();
        let search =
            move |local: &LocalDiagnosis| device_search::search_held(&local.cluster, &local.router, &request);
        Ok(Response::new(if is_scan { self.local.scan(search).await } else { search(&self.local) }))
    }

    async fn check_delivery(
        &self,
        request: Request<CheckDeliveryRequest>,
    ) -> Result<Response<CheckDeliveryResponse>, Status> {
        check_cluster(&self.local.cluster, request.metadata())?;
        Ok(Response::new(route_explanation::check_delivery(&self.local.router, request.into_inner())))
    }

    async fn describe_calls(
        &self,
        request: Request<DescribeCallsRequest>,
    ) -> Result<Response<DescribeCallsResponse>, Status> {
        check_cluster(&self.local.cluster, request.metadata())?;
        let statistics = statistics::describe(&self.local, request.into_inner()).await?;
        Ok(Response::new(DescribeCallsResponse { statistics: Some(statistics) }))
    }

    async fn examine(&self, request: Request<ExamineRequest>) -> Result<Response<ExamineResponse>, Status> {
        check_cluster(&self.local.cluster, request.metadata())?;
        Ok(Response::new(ExamineResponse { examination: Some(self.cluster.examine().await?) }))
    }

    async fn enforce_access(
        &self,
        request: Request<EnforceAccessRequest>,
    ) -> Result<Response<EnforceAccessResponse>, Status> {
        check_cluster(&self.local.cluster, request.metadata())?;
        let applied = self.local.cluster.wait_applied(LogIndex(request.get_ref().min_index), PEER_QUESTION);
        applied.await.map_err(|behind| Status::unavailable(behind.to_string()))?;
        self.cluster.access.enforce().await.map_err(|panicked| Status::internal(panicked.to_string()))?;
        Ok(Response::new(EnforceAccessResponse { rules_digest: self.cluster.access.digest().into() }))
    }

    async fn take_receipts(
        &self,
        request: Request<TakeReceiptsRequest>,
    ) -> Result<Response<TakeReceiptsResponse>, Status> {
        check_cluster(&self.local.cluster, request.metadata())?;
        let TakeReceiptsRequest { namespace, device_id } = request.into_inner();
        let receipts = self.receipts.of(&DeviceKey::new(&namespace, &device_id)).take();
        Ok(Response::new(TakeReceiptsResponse { receipts }))
    }

    async fn describe_problems(
        &self,
        request: Request<DescribeProblemsRequest>,
    ) -> Result<Response<DescribeProblemsResponse>, Status> {
        check_cluster(&self.local.cluster, request.metadata())?;
        let problems = problems::describe(&self.local, request.into_inner().namespace).await;
        Ok(Response::new(DescribeProblemsResponse { problems }))
    }
}
