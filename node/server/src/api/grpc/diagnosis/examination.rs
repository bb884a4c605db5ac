//! Examines all nodes for `ListProblems`.

use futures::future::join_all;
use rollcall_proto::{
    api::{Problem, ProblemKind},
    peer::ExamineRequest,
};
use rollcall_registry::{Registrar, clock::wall_clock, model::feature_level::FeatureLevel, view::NodeView};

use super::findings::{self, Examination, NodeReport, NotExamined};
use crate::{api::grpc::ClusterApi, limits::EXAMINE_TIMEOUT};

/// Returns the findings about the cluster and its nodes.
pub(super) async fn gather(api: &ClusterApi) -> Vec<Problem> {
    let members = api.cluster.view().nodes();
    let results = join_all(members.iter().map(|node| examine(api, node))).await;
    let status = api.cluster.status();
    let nodes: Vec<_> = members.iter().map(|node| api.show(node, &status)).collect();
    let reports: Vec<_> = nodes
        .iter()
        .zip(&results)
        .map(|(node, examined)| NodeReport { node, examined: examined.as_ref() })
        .collect();
    let mut found = findings::find(&api.status(), &reports);
    // A node that is down is a problem of its own, and one of version 0.3.0 lacks the method.
    let should_respond = |name: &str| {
        members.iter().any(|node| node.name == name && node.up && node.feature_level >= FeatureLevel::V0_4)
    };
    found.retain(|it| it.kind() != ProblemKind::NodeNotExamined || should_respond(findings::subject(it)));
    found
}

async fn examine(api: &ClusterApi, node: &NodeView) -> Result<Examination, NotExamined> {
    let answer = if node.id == api.cluster.node() {
        api.examine().await.map_err(|status| status.message().to_owned())
    } else {
        let ask = |mut node: crate::api::grpc::peer::other_nodes::StatusClient, request| async move {
            node.examine(request).await
        };
        let response = api.others.query_one(node, ExamineRequest {}, EXAMINE_TIMEOUT, ask).await;
        response.map(|response| response.examination.unwrap_or_default())
    };
    answer.map(|answer| Examination::new(answer, wall_clock())).map_err(NotExamined::no_response)
}
