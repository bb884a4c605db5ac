//! `CreateToken`, `RotateToken` and `RevokeToken`.

use std::{sync::Arc, time::Duration};

use http::Extensions;
use rollcall_proto::{
    api::{CreateTokenRequest, Permission, RotateTokenRequest, Token},
    storage::{StoredToken, TokenRule},
};
use rollcall_registry::{
    AdminError,
    clock::wall_clock,
    commands::PutToken,
    limits::ACCESS_RULES_BYTES,
    model::ids::{DEFAULT_NAMESPACE, Etag},
};
use rollcall_router::Reason;

use crate::{
    access::{Identity, TokenChange, TokenError, audit},
    api::{
        error::{Refusal, status::kind},
        grpc::{Enforcement, consistency::catch_up, registry::administration::new_etag},
    },
    calls::InvalidField,
    limits::PREVIOUS_SECRET_LONGEST,
};

pub(super) fn creation(request: CreateTokenRequest) -> Result<TokenChange, Refusal> {
    if prost::Message::encoded_len(&request) > ACCESS_RULES_BYTES {
        return Err(InvalidField::new("rules", format!("is longer than {ACCESS_RULES_BYTES} bytes")).into());
    }
    let rule = |rule: Permission| {
        let Permission { may, mut namespaces, groups, actions, devices, invoke_devices } = rule;
        if namespaces.is_empty() {
            namespaces.push(DEFAULT_NAMESPACE.to_owned());
        }
        TokenRule { may, namespaces, groups, actions, devices, invoke_devices }
    };
    let rules = request.rules.into_iter().map(rule).collect();
    Ok(TokenChange::Create { sha256: request.sha256, roles: request.roles, rules })
}

pub(super) fn rotation(request: RotateTokenRequest) -> Result<TokenChange, Refusal> {
    let keep_previous = Duration::try_from(request.keep_previous.unwrap_or_default()).ok();
    let keep_previous = keep_previous
        .filter(|time| *time <= PREVIOUS_SECRET_LONGEST)
        .ok_or_else(|| InvalidField::new("keep_previous", "must be between 0 and 30 days"))?;
    Ok(TokenChange::Rotate { sha256: request.sha256, keep_previous })
}

/// Commits `change`, and waits until it is in effect. Returns the token and the nodes that are down.
pub(super) async fn change(
    enforcement: &Enforcement,
    request: &Extensions,
    name: &str,
    change: TokenChange,
) -> Result<(Option<Token>, Vec<String>), Refusal> {
    let Enforcement { cluster, access, .. } = enforcement;
    if access.is_open() {
        return Err(Refusal::access_is_open());
    }
    if matches!(change, TokenChange::Revoke) && Identity::of(request).name == format!("token:{name}") {
        let problem = "is your own token, so revoking it would lock you out: rotate it instead";
        return Err(InvalidField::new("name", problem).into());
    }
    catch_up(cluster).await?;
    access
        .enforce()
        .await
        .map_err(|panicked| Refusal::not_executed(Reason::Internal, panicked.to_string()))?;
    let (previous, token) = access.plan_token(name, change, wall_clock()).map_err(|error| match error {
        TokenError::Unknown => Refusal::new(kind::UNKNOWN_TOKEN, error.to_string()),
        TokenError::Exists => Refusal::new(kind::TOKEN_EXISTS, error.to_string()),
        TokenError::Invalid(field, problem) => InvalidField::new(field, problem).into(),
    })?;
    audit::about(request, || format!("token {name}"));
    let token = Arc::new(StoredToken { etag: new_etag().0, ..token });
    let committed =
        Box::pin(cluster.administer(PutToken { previous: previous.map(Etag), token }.into())).await;
    let index = committed.map_err(|error| match error {
        AdminError::Record(_) => Refusal::new(
            kind::ETAG_MISMATCH,
            "another request has just changed the token: check it, and retry",
        ),
        AdminError::Refused(message) => Refusal::new(kind::TOO_MANY_TOKENS, message),
        error => Refusal::of_administration("", &error),
    })?;
    let down_nodes = enforcement.confirm(index).await?;
    Ok((access.tokens(wall_clock()).into_iter().find(|token| token.name == name), down_nodes))
}
