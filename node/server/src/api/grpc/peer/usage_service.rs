//! `rollcall.peer.v1.UsageService`: receives other nodes' usage of cluster-wide limits.

use rollcall_proto::peer::{ReportUsageRequest, ReportUsageResponse, usage_service_server::UsageService};
use rollcall_registry::Registry;
use tonic::{Request, Response, Status};

use crate::{calls::policy::Policies, security::check_cluster};

/// Implements `rollcall.peer.v1.UsageService`.
pub struct UsageApi {
    pub cluster: Registry,
    /// Charges the reported usage against the limits.
    pub policies: Policies,
}

#[tonic::async_trait]
impl UsageService for UsageApi {
    async fn report_usage(
        &self,
        request: Request<ReportUsageRequest>,
    ) -> Result<Response<ReportUsageResponse>, Status> {
        check_cluster(&self.cluster, request.metadata())?;
        self.policies.apply_report(request.into_inner());
        Ok(Response::new(ReportUsageResponse {}))
    }
}
