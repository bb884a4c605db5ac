//! `grpc.health.v1.Health`, backed by the node's readiness.
//!
//! tonic-health's implementation is not used because it fails a watch of an unknown service,
//! whereas the protocol requires the status `SERVICE_UNKNOWN`.

use std::pin::Pin;

use futures::{Stream, StreamExt};
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;
use tonic::{Request, Response, Status};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_server::Health,
};

use crate::{
    api::error::{Refusal, status::kind},
    health::Readiness,
};

/// Implements `grpc.health.v1.Health`.
#[derive(Debug, Clone)]
pub struct HealthApi {
    readiness: watch::Receiver<Readiness>,
}

/// The services that report the node's readiness as their health. The empty name stands for the
/// server as a whole.
const BY_READINESS: &[&str] = &[
    "",
    "readiness",
    "rollcall.v1.InvokeService",
    "rollcall.v1.StreamService",
    "rollcall.v1.RegistryService",
    "rollcall.v1.CommandService",
    "rollcall.v1.ClusterService",
    "rollcall.v1.EventService",
    "rollcall.v1.DiagnosisService",
];
/// The service name that reports `SERVING` whenever the process responds.
const LIVENESS: &str = "liveness";

impl HealthApi {
    /// Creates the service, which reports `SERVING` while the node is ready.
    pub fn new(readiness: watch::Receiver<Readiness>) -> Self {
        Self { readiness }
    }
}

#[tonic::async_trait]
impl Health for HealthApi {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        match serving(&request.get_ref().service, &self.readiness.borrow()) {
            ServingStatus::ServiceUnknown => {
                Err(Refusal::new(kind::UNKNOWN_SERVICE, "unknown service").into())
            }
            status => Ok(Response::new(answer(status))),
        }
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let service = request.into_inner().service;
        let mut last = None;
        let changes = WatchStream::new(self.readiness.clone()).filter_map(move |readiness| {
            let status = serving(&service, &readiness);
            let changed = last.replace(status) != Some(status);
            std::future::ready(changed.then(|| Ok(answer(status))))
        });
        Ok(Response::new(Box::pin(changes)))
    }
}

fn serving(service: &str, readiness: &Readiness) -> ServingStatus {
    if service == LIVENESS {
        ServingStatus::Serving
    } else if !BY_READINESS.contains(&service) {
        ServingStatus::ServiceUnknown
    } else if readiness.is_ready() {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    }
}

fn answer(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status as i32 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_api_service_reports_its_health() {
        for service in crate::descriptors::API.services() {
            assert!(BY_READINESS.contains(&service.full_name()), "{}", service.full_name());
        }
    }
}
