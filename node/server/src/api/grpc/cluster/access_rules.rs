//! `GetAccessRules` and `SetAccessRules`. Rules are validated here before they are proposed to
//! Raft.

use std::sync::Arc;

use rollcall_proto::api::{GetAccessRulesResponse, SetAccessRulesRequest, SetAccessRulesResponse};
use rollcall_registry::{
    AdminError, Registrar, Registry,
    commands::{Command, Expect, SetAccessRules},
    limits::ACCESS_RULES_BYTES,
    model::{feature_level::FeatureLevel, ids::Etag, refusal::RecordRefusal},
};
use rollcall_router::{Outcome, Reason};
use tokio::task::spawn_blocking;

use crate::{
    access::{SessionCredential, grants_call},
    api::{
        error::{Refusal, status::kind},
        grpc::{
            Enforcement,
            consistency::{catch_up, cluster_id},
            convert,
            registry::administration::{new_etag, read_etag},
        },
    },
    calls::InvalidField,
};

pub(super) fn get(cluster: &Registry) -> GetAccessRulesResponse {
    let index = cluster.view().applied_index().0;
    let stored = cluster.view().access_rules();
    GetAccessRulesResponse {
        text: stored.as_ref().map(|rules| rules.text.to_string()).unwrap_or_default(),
        etag: stored.map(|rules| convert::etag(rules.etag)).unwrap_or_default(),
        index,
        cluster_id: cluster_id(cluster),
    }
}

/// Validates and stores access rules. `credential` is the caller's credential, or `None` if this
/// node runs without access control.
pub(super) async fn set(
    enforcement: &Enforcement,
    credential: Option<SessionCredential>,
    request: SetAccessRulesRequest,
) -> Result<SetAccessRulesResponse, Refusal> {
    let expect = read_etag(&request.etag)?;
    check(credential, &request.text).await?;
    let cluster = &enforcement.cluster;
    catch_up(cluster).await?;
    let level = cluster.view().feature_level();
    if level < FeatureLevel::V0_4 && grants_call(&request.text) {
        return Err(refusal(&AdminError::AboveLevel { command: FeatureLevel::V0_4, cluster: level }));
    }
    if let Some(stored) = cluster.view().access_rules().filter(|_| request.text.is_empty()) {
        let lifted = enforcement.access.revoked_only_in(&stored.text);
        if !lifted.is_empty() {
            let problem = format!(
                "is empty, but removing the stored rules would readmit {lifted:?}: add these entries to \
                 `revoked` in the nodes' files, or first store rules without them"
            );
            return Err(InvalidField::new("text", problem).into());
        }
    }
    let (new_etag, is_stored) = (new_etag(), !request.text.is_empty());
    let expect = match (expect, cluster.view().access_rules()) {
        (Some(etag), _) => Expect::Etag(etag),
        (None, Some(_)) => Expect::AnyRecord,
        (None, None) => Expect::NoRecord,
    };
    let set = SetAccessRules { expect, new_etag, text: request.text.into() };
    let done = Box::pin(cluster.administer(Command::SetAccessRules(set))).await;
    let index = done.map_err(|error| refusal(&error))?;
    let down_nodes = enforcement.confirm(index).await?;
    let etag = if is_stored { convert::etag(new_etag) } else { String::new() };
    Ok(SetAccessRulesResponse { etag, index: index.0, cluster_id: cluster_id(cluster), down_nodes })
}

/// Checks that `text` is valid and would not lock the caller out of changing the rules again.
async fn check(credential: Option<SessionCredential>, text: &str) -> Result<(), Refusal> {
    if text.len() > ACCESS_RULES_BYTES {
        return Err(InvalidField::new("text", format!("is longer than {ACCESS_RULES_BYTES} bytes")).into());
    }
    let credential = credential.ok_or_else(Refusal::access_is_open)?;
    if text.is_empty() {
        return Ok(());
    }
    let text: Arc<str> = text.into();
    // Validation reads the files that the rules refer to, so it can block.
    let checked = spawn_blocking(move || credential.would_administer(&text)).await;
    match checked {
        Ok(Ok(true)) => Ok(()),
        Ok(Ok(false)) => {
            let problem = "would lock you out: the new rules must allow you to administer the whole cluster";
            Err(InvalidField::new("text", problem).into())
        }
        Ok(Err(error)) => Err(InvalidField::new("text", error.to_string()).into()),
        Err(panicked) => {
            Err(Refusal::of_reason(Reason::Internal, Outcome::NotExecuted, panicked.to_string()))
        }
    }
}

fn refusal(error: &AdminError) -> Refusal {
    let other = |etag: Option<Etag>| {
        let refusal = Refusal::new(
            kind::ETAG_MISMATCH,
            "the stored access rules were changed by another request: read them again and retry",
        );
        refusal.with("etag", etag.map(convert::etag).unwrap_or_default())
    };
    match error {
        AdminError::Record(RecordRefusal::Missing) => other(None),
        AdminError::Record(
            RecordRefusal::Exists { etag } | RecordRefusal::EtagMismatch { current: etag },
        ) => other(Some(*etag)),
        error => Refusal::of_administration("", error),
    }
}
