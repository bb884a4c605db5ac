//! `rollcall.v1.DiagnosisService`: call statistics and current problems.
//!
//! Nothing here is replicated. Each node summarises its own state ([`LocalDiagnosis`]), and the
//! node that receives a request merges the summaries of all nodes.

mod examination;
pub mod findings;
mod incidents;
mod problem_texts;
pub(super) mod problems;
pub(super) mod statistics;

use std::{collections::BTreeSet, sync::Arc};

use futures::future::OptionFuture;
use rollcall_proto::api::{
    GetCallStatisticsRequest, GetCallStatisticsResponse, ListNamespacesRequest, ListNamespacesResponse,
    ListProblemsRequest, ListProblemsResponse, diagnosis_service_server::DiagnosisService,
};
use rollcall_registry::{Registrar, Registry};
use rollcall_router::Router;
use tokio::{sync::Semaphore, task::spawn_blocking};
use tonic::{Request, Response, Status};

use super::{
    ClusterApi, OtherNodes,
    authorization::{permit, refuse},
};
use crate::{
    access::{Identity, Verb},
    api::error::status,
    calls::{InvalidField, policy::Policies, validate},
    limits::MAX_PAGE_SIZE,
    telemetry::CallStats,
    webhook::FailingWebhooks,
};

/// The sources of this node's diagnostic information. Cheap to clone.
#[derive(Clone)]
pub struct LocalDiagnosis {
    pub cluster: Registry,
    pub router: Router<Registry>,
    pub calls: CallStats,
    pub policies: Policies,
    pub webhooks: FailingWebhooks,
    /// Has [`DIAGNOSIS_SCANS`](crate::limits::DIAGNOSIS_SCANS) permits.
    pub scans: Arc<Semaphore>,
}

impl LocalDiagnosis {
    /// Runs `scan`, which may take tens of milliseconds, on a blocking thread when it is its turn.
    pub(super) async fn scan<T: Default + Send + 'static>(
        &self,
        scan: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let permit = Arc::clone(&self.scans).acquire_owned().await;
        let local = self.clone();
        let scanned = spawn_blocking(move || {
            let _permit = permit;
            scan(&local)
        });
        // The task fails only while the runtime shuts down.
        scanned.await.unwrap_or_default()
    }
}

/// Implements `rollcall.v1.DiagnosisService`.
#[derive(Clone)]
pub struct DiagnosisApi {
    pub local: LocalDiagnosis,
    pub others: OtherNodes,
    pub cluster: ClusterApi,
}

// These requests are not shed under overload, because that is when operators need them.
#[tonic::async_trait]
impl DiagnosisService for DiagnosisApi {
    async fn get_call_statistics(
        &self,
        request: Request<GetCallStatisticsRequest>,
    ) -> Result<Response<GetCallStatisticsResponse>, Status> {
        let who = Identity::of(request.extensions());
        let query = request.get_ref();
        match namespace(&query.namespace, query.all_namespaces)? {
            Some(namespace) => permit(&request, Verb::Read, namespace, &query.group)?,
            None if who.may_everywhere(Verb::Read) => {}
            None => return Err(refuse(request.extensions(), &who, "Read */*")),
        }
        Ok(Response::new(statistics::gather(&self.local, &self.others, &who, request.into_inner()).await?))
    }

    async fn list_problems(
        &self,
        request: Request<ListProblemsRequest>,
    ) -> Result<Response<ListProblemsResponse>, Status> {
        let who = Identity::of(request.extensions());
        let namespace = namespace(&request.get_ref().namespace, request.get_ref().all_namespaces)?;
        // Without this check, a missing permission would look like a healthy namespace.
        if let Some(namespace) = namespace.filter(|namespace| !who.may_within(Verb::Read, namespace)) {
            return Err(refuse(request.extensions(), &who, &format!("Read {namespace}")));
        }
        let examines = request.get_ref().examine_nodes;
        if examines && !who.may_everywhere(Verb::Administer) {
            return Err(refuse(request.extensions(), &who, "examine the nodes"));
        }
        let (mut response, found) = tokio::join!(
            problems::gather(&self.local, &self.others, &who, namespace),
            OptionFuture::from(examines.then(|| examination::gather(&self.cluster))),
        );
        if let Some(found) = found {
            response.problems = findings::fold(found, response.problems);
        }
        Ok(Response::new(response))
    }

    async fn list_namespaces(
        &self,
        request: Request<ListNamespacesRequest>,
    ) -> Result<Response<ListNamespacesResponse>, Status> {
        self.local.router.admit_listing().map_err(|failure| status::of_failure(&failure))?;
        let who = Identity::of(request.extensions());
        let mut names = BTreeSet::from_iter(self.local.cluster.view().namespaces());
        names.extend(self.local.policies.policy_usage().into_iter().map(|(namespace, _)| namespace));
        let visible = names.into_iter().filter(|namespace| who.may_within(Verb::Read, namespace));
        let namespaces = visible.take(MAX_PAGE_SIZE).map(String::from).collect();
        Ok(Response::new(ListNamespacesResponse { namespaces }))
    }
}

/// Returns the namespace that a request selects, or `None` for all namespaces.
fn namespace(namespace: &str, all_namespaces: bool) -> Result<Option<&str>, InvalidField> {
    validate::name("namespace", namespace)?;
    match (all_namespaces, namespace) {
        (false, _) => Ok(Some(validate::namespace(namespace))),
        (true, "") => Ok(None),
        (true, _) => Err(InvalidField::new("all_namespaces", "cannot be combined with `namespace`")),
    }
}
