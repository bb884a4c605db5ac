//! Device enrolment. Administrators issue enrolment tokens, list enrolments and revoke keys. A
//! device redeems a token to register its public key.

use std::{
    net::SocketAddr,
    time::{Duration, SystemTime},
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use rollcall_proto::{
    api::{
        Enrolment as Shown, InviteDeviceRequest, InviteDeviceResponse, ListEnrolmentsRequest,
        ListEnrolmentsResponse, RevokeEnrolmentRequest, RevokeEnrolmentResponse,
    },
    device::{EnrolRequest, EnrolResponse},
    duration::from_proto,
};
use rollcall_registry::{
    AdminError, Registrar, Registry, RegistryView,
    clock::unix_now,
    commands::{Command, DeviceChange, EnrolDevice, InviteDevice, RevokeEnrolment},
    limits::ENROLMENTS,
    model::{
        enrolment::{EnrolmentToken, PublicKey, Reuse, TokenDigest, TokenRefusal},
        ids::{DeviceKey, UnixMillis},
        refusal::RecordRefusal,
    },
    view::EnrolmentEntry,
};
use rollcall_router::{Outcome, Reason};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep};

use crate::{
    access::{
        audit::{self, Refused},
        check_pattern,
    },
    api::grpc::Enforcement,
    api::{
        error::{Refusal, status::kind},
        grpc::{
            authorization::Scope,
            consistency::{catch_up, cluster_id},
            page::Page,
        },
    },
    calls::{InvalidField, validate},
    limits::{
        ENROLMENT_TOKEN_POLL, ENROLMENT_TOKEN_TTL, ENROLMENT_TOKEN_WAIT, GROUPS, MAX_ENROLMENT_TOKEN_TTL,
        MIN_ENROLMENT_TOKEN_TTL,
    },
};

/// The prefix of enrolment tokens, which makes a leaked token recognisable.
const PREFIX: &str = "rollcall_enrol_";
/// The prefix of a token that may take its device out of other groups, which the issuer was authorized
/// for. The stored digest covers the prefix, so it cannot be added to another token.
const MOVING_PREFIX: &str = "rollcall_enrol_move.";

/// Issues an enrolment token. Only its digest is stored.
pub(crate) async fn invite(
    cluster: &Registry,
    request: InviteDeviceRequest,
    scope: Scope,
) -> Result<InviteDeviceResponse, Refusal> {
    let (invitation, at) = parse_invitation(request)?;
    let (view, namespace) = (cluster.view(), invitation.namespace.as_str());
    let is_old = || view.device(&DeviceKey::new(namespace, &invitation.device)).is_some();
    validate::plain("device_id", &invitation.device, is_old)?;
    for group in &invitation.groups {
        validate::plain("groups", group, || view.has_group(namespace, group))?;
    }
    let moves = !invitation.device.ends_with('*')
        && !view.may_claim(&DeviceKey::new(namespace, &invitation.device), |it| invitation.allows_group(it));
    let prefix = if moves { MOVING_PREFIX } else { PREFIX };
    let token = format!("{prefix}{}", URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()));
    let digest = digest_of(&token);
    let enrolment = shown(&EnrolmentEntry::Token(digest, invitation.clone().into()));
    let invite = InviteDevice { token: digest, invitation, at };
    let done = scope.commit(cluster, DeviceChange::Invite(invite)).await;
    let index = done.map_err(|error| refusal("", &error))?.0;
    Ok(InviteDeviceResponse { token, enrolment: Some(enrolment), index, cluster_id: cluster_id(cluster) })
}

fn parse_invitation(request: InviteDeviceRequest) -> Result<(EnrolmentToken, UnixMillis), InvalidField> {
    validate::device(&request.namespace, &request.device_id)?;
    let (namespace, device) = (validate::namespace(&request.namespace), &request.device_id);
    if namespace.contains('/') {
        return Err(InvalidField::new(
            "namespace",
            "must not contain `/`, because the tokens that enrolled devices sign cannot represent it",
        ));
    }
    check_pattern(device).map_err(|error| InvalidField::new("device_id", error.to_string()))?;
    if !(1..=GROUPS).contains(&request.groups.len()) {
        return Err(InvalidField::new("groups", format!("must have between 1 and {GROUPS} entries")));
    }
    for group in &request.groups {
        validate::required("groups", group)?;
        check_pattern(group).map_err(|error| InvalidField::new("groups", error.to_string()))?;
    }
    let ttl = request.ttl.map_or(Some(ENROLMENT_TOKEN_TTL), from_proto);
    let ttl = ttl.filter(|ttl| (MIN_ENROLMENT_TOKEN_TTL..=MAX_ENROLMENT_TOKEN_TTL).contains(ttl));
    let ttl = ttl.ok_or_else(|| InvalidField::new("ttl", "must be between 1 s and 365 days"))?;
    if request.max_uses as usize > ENROLMENTS {
        return Err(InvalidField::new("max_uses", format!("must be at most {ENROLMENTS}")));
    }
    let reuse = (request.max_uses > 1).then(|| Reuse::new(request.max_uses));
    if reuse.is_some() && !device.ends_with('*') {
        return Err(InvalidField::new(
            "device_id",
            "must end with `*` in a reusable token, because each device needs its own id",
        ));
    }
    let at = unix_now();
    let until = UnixMillis(at.0 + u64::try_from(ttl.as_millis()).unwrap_or(0));
    let groups = request.groups.into_iter().map(Into::into).collect();
    let (namespace, device) = (namespace.into(), device.into());
    Ok((EnrolmentToken { namespace, device, groups, until, since: at, reuse }, at))
}

/// Lists the enrolled devices and tokens whose groups the caller may read.
pub(crate) fn list(
    cluster: &Registry,
    request: &ListEnrolmentsRequest,
    may_read: impl Fn(&[compact_str::CompactString]) -> bool,
) -> Result<ListEnrolmentsResponse, Refusal> {
    validate::name("namespace", &request.namespace)?;
    let (view, namespace) = (cluster.view(), validate::namespace(&request.namespace));
    let page = Page::read(request.page_size, &request.page_token, &["enrolments", namespace])?;
    let index = view.applied_index().0;
    let found = view.enrolled_after(namespace, page.after.as_deref(), page.limit(), may_read);
    let named: Vec<_> = found.into_iter().map(|it| (it.name(), it)).collect();
    let (enrolments, next_page_token) = page.fill(&named, |(name, _)| name, |(_, it)| shown(it));
    Ok(ListEnrolmentsResponse { enrolments, next_page_token, index, cluster_id: cluster_id(cluster) })
}

/// Resolves the key or token that `request` revokes.
///
/// # Errors
/// Fails if the request names neither or both, or names a token that does not exist.
pub(crate) async fn named(
    cluster: &Registry,
    request: &RevokeEnrolmentRequest,
) -> Result<RevokeEnrolment, Refusal> {
    let namespace = validate::namespace(&request.namespace);
    match (request.device_id.as_str(), request.token_id.as_str()) {
        ("", "") => Err(InvalidField::new("device_id", "is required unless `token_id` is set").into()),
        ("", token) => {
            catch_up(cluster).await?;
            let found = cluster.view().token_named(namespace, token);
            found.map(|(digest, _)| RevokeEnrolment::Token(digest)).ok_or_else(|| missing(token))
        }
        (device, "") => {
            validate::device(namespace, device)?;
            Ok(RevokeEnrolment::Device(DeviceKey::new(namespace, device)))
        }
        _ => Err(InvalidField::new("token_id", "cannot be combined with `device_id`").into()),
    }
}

/// Revokes a key or a token.
pub(crate) async fn revoke(
    enforcement: &Enforcement,
    revoke: RevokeEnrolment,
    scope: Scope,
) -> Result<RevokeEnrolmentResponse, Refusal> {
    let name = match &revoke {
        RevokeEnrolment::Token(token) => token.to_string(),
        RevokeEnrolment::Device(device) => device.device.to_string(),
    };
    let cluster = &enforcement.cluster;
    match scope.commit(cluster, DeviceChange::Revoke(revoke)).await {
        Ok(index) => {
            let down_nodes = enforcement.confirm(index).await?;
            Ok(RevokeEnrolmentResponse { index: index.0, cluster_id: cluster_id(cluster), down_nodes })
        }
        Err(AdminError::Record(RecordRefusal::Missing)) => Err(missing(&name)),
        Err(error) => Err(refusal(&name, &error)),
    }
}

/// Converts a registry error. For enrolments, `AdminError::Refused` always means that a limit was
/// reached.
fn refusal(name: &str, error: &AdminError) -> Refusal {
    match error {
        AdminError::Refused(message) => Refusal::new(kind::TOO_MANY_ENROLMENTS, message),
        error => Refusal::of_administration(name, error),
    }
}

fn missing(name: &str) -> Refusal {
    Refusal::new(kind::NOT_ENROLLED, format!("no device key or enrolment token found for {name}"))
}

/// Redeems an enrolment token and registers the device's key.
///
/// # Errors
/// Fails if the token is not valid for the device.
pub(crate) async fn redeem(
    cluster: &Registry,
    from: Option<SocketAddr>,
    request: EnrolRequest,
) -> Result<EnrolResponse, Refusal> {
    validate::device(&request.namespace, &request.device_id)?;
    let key = PublicKey::from_bytes(&request.public_key).ok_or_else(|| {
        InvalidField::new("public_key", "must be a raw Ed25519 key (32 bytes) or P-256 point (65 bytes)")
    })?;
    let device = DeviceKey::new(&request.namespace, &request.device_id);
    validate::plain("device_id", &device.device, || cluster.view().device(&device).is_some())?;
    let enrol = EnrolDevice { token: digest_of(&request.token), device, key, at: unix_now() };
    let (who, what) = (format!("enrolment token {}", enrol.token), format!("enrol {}", enrol.device));
    let refused = |refusal: TokenRefusal| {
        let what = format!("{what} (the token is not accepted: {refusal})");
        // `why` is a label of `rollcall_access_refused_total`.
        audit::refused(&Refused { who: &who, from, what: &what, why: "bad one-time token" });
        let message = format!("the enrolment token is not accepted for {}: {refusal}", enrol.device);
        Refusal::of_reason(Reason::Unauthenticated, Outcome::NotExecuted, message)
    };
    check_token(cluster.view(), &enrol).await.map_err(refused)?;
    let device = &enrol.device;
    // A repeated request stays valid as long as the key, so it must not write to the Raft log.
    if is_repeat(cluster.view(), &enrol) {
        catch_up(cluster).await?;
        if is_repeat(cluster.view(), &enrol) {
            return Ok(enrolled(cluster, device));
        }
    }
    if !request.token.starts_with(MOVING_PREFIX) && !cluster.view().token_may_claim(&enrol.token, device) {
        // The refusal is final for the device, so it must not result from a stale replica.
        catch_up(cluster).await?;
        if !cluster.view().token_may_claim(&enrol.token, device) {
            return Err(refused(TokenRefusal::OtherGroups));
        }
    }
    match Box::pin(cluster.administer(Command::EnrolDevice(enrol.clone()))).await {
        Ok(_) => {}
        // Another device was faster. Catch up, so that the replica shows what it took.
        Err(AdminError::Record(_)) => {
            catch_up(cluster).await?;
            let checked = cluster.view().check_token(&enrol.token, device, enrol.at);
            return Err(refused(checked.err().unwrap_or(TokenRefusal::Unknown)));
        }
        Err(error) => return Err(refusal(&device.device, &error)),
    }
    let from = from.map(tracing::field::display);
    tracing::info!(target: "audit", who, from, what, "enrolled a device key");
    Ok(enrolled(cluster, device))
}

fn enrolled(cluster: &Registry, device: &DeviceKey) -> EnrolResponse {
    let groups = cluster.view().enrolment(device).map(|enrolment| enrolment.groups.clone());
    let groups = groups.into_iter().flatten().map(Into::into).collect();
    EnrolResponse { cluster_id: cluster_id(cluster), groups }
}

/// Returns whether the device already has this key from this token.
fn is_repeat(view: &RegistryView, enrol: &EnrolDevice) -> bool {
    view.enrolment(&enrol.device).is_some_and(|bound| bound.token == enrol.token && bound.key == enrol.key)
}

/// Checks the token against the local replica, so that guessed tokens never reach the Raft log.
/// Waits briefly for an unknown token, in case the replica is behind.
async fn check_token(view: &RegistryView, enrol: &EnrolDevice) -> Result<(), TokenRefusal> {
    let until = Instant::now() + ENROLMENT_TOKEN_WAIT;
    loop {
        match view.check_token(&enrol.token, &enrol.device, enrol.at) {
            // This comes second, because the request that it repeats may be applied at any moment.
            Err(_) if is_repeat(view, enrol) => return Ok(()),
            Err(TokenRefusal::Unknown) if Instant::now() < until => sleep(ENROLMENT_TOKEN_POLL).await,
            checked => return checked,
        }
    }
}

fn digest_of(token: &str) -> TokenDigest {
    TokenDigest(Sha256::digest(token.as_bytes()).into())
}

fn shown(enrolled: &EnrolmentEntry) -> Shown {
    let time = |at: UnixMillis| Some((SystemTime::UNIX_EPOCH + Duration::from_millis(at.0)).into());
    match enrolled {
        EnrolmentEntry::Device(device, enrolment) => Shown {
            namespace: device.namespace.to_string(),
            device_id: device.device.to_string(),
            groups: enrolment.groups.iter().map(ToString::to_string).collect(),
            token_id: enrolment.token.to_string(),
            enrol_time: time(enrolment.since),
            public_key: enrolment.key.as_bytes().to_vec().into(),
            ..Shown::default()
        },
        EnrolmentEntry::Token(token, invitation) => Shown {
            namespace: invitation.namespace.to_string(),
            device_id: invitation.device.to_string(),
            groups: invitation.groups.iter().map(ToString::to_string).collect(),
            token_id: token.to_string(),
            expire_time: time(invitation.until),
            max_uses: invitation.reuse.map_or(1, |reuse| reuse.max_uses),
            uses: invitation.reuse.map_or(0, |reuse| reuse.uses),
            ..Shown::default()
        },
    }
}
