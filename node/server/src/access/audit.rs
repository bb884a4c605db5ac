//! The audit log: administrative actions, commands, rollouts, broadcasts, tunnels and denied requests. Its
//! target is `audit`.
//!
//! Entries never contain secrets. Denials are rate-limited, and the `left_out` field of the next
//! entry gives the number that were suppressed.

use std::{
    collections::{BTreeMap, HashMap},
    net::{IpAddr, SocketAddr},
    sync::{Arc, OnceLock},
};

use http::Extensions;
use metrics::counter;
use rollcall_proto::text::head;
use rollcall_router::CallMetadata;
use rollcall_transport::AUDITED_REFUSALS;
use tracing::field::display;

use super::{CallScope, identity::Identity, jwt, recent_refusals, rule_set::CredentialError};
use crate::telemetry::metric_names::ACCESS_REFUSED;

/// A denied request.
#[derive(Debug)]
pub(crate) struct Refused<'a> {
    /// The identity's name, or empty if the credential does not reveal it.
    pub(crate) who: &'a str,
    pub(crate) from: Option<SocketAddr>,
    /// The method, or a description of the attempted operation.
    pub(crate) what: &'a str,
    pub(crate) why: &'static str,
}

/// Counts a denial and logs it, subject to the rate limit.
pub(crate) fn refused(refused: &Refused<'_>) {
    refused_with(refused, None, None);
}

/// Like [`refused`], for a client that has authenticated.
pub(crate) fn refused_to(who: &Identity, from: Option<SocketAddr>, what: &str, why: &'static str) {
    refused_with(&Refused { who: &who.name, from, what, why }, who.display_name.as_deref(), None);
}

/// Like [`refused`]. If `token` is a JWT, the entry includes its [summary](jwt::summary).
pub(super) fn refused_with(refused: &Refused<'_>, display_name: Option<&str>, token: Option<&str>) {
    counter!(ACCESS_REFUSED, "why" => refused.why).increment(1);
    // Browsers and scanners routinely send requests without credentials, but devices and callers
    // do so only by mistake.
    let is_call_or_device =
        ["InvokeService/", "StreamService/", "DeviceService/"].iter().any(|it| refused.what.contains(it));
    if refused.why != CredentialError::Nothing.why() || is_call_or_device {
        recent_refusals::count(refused);
    }
    let Some(left_out) = AUDITED_REFUSALS.next() else { return };
    let Refused { who, from, what, why } = refused;
    let from = from.map(display);
    let jwt = token.and_then(jwt::summary).map(display);
    tracing::warn!(target: "audit", who, display_name, from, what, why, jwt, left_out, "refused");
}

/// Logs that `call` has opened a tunnel to `device`.
pub(crate) fn tunnel_opened(caller: &Identity, from: Option<IpAddr>, call: &CallMetadata, device: &str) {
    let [namespace, group, action, request_id] =
        [&call.namespace, &call.group, &call.action, &call.request_id].map(|name| name.as_str());
    let from = from.map(display);
    let who = &caller.name;
    let display_name = caller.display_name.as_deref();
    tracing::info!(
        target: "audit", who, display_name, from, namespace, group, action, device, request_id, "tunnel opened"
    );
}

/// Logs an administrative action by the local Unix user with ID `user`.
pub(crate) fn done_locally(user: u32, what: &str, outcome: &str) {
    let who = local_user_name(user);
    tracing::info!(target: "audit", who, what, object = "", outcome, "administrative action");
}

/// Records that a request by the local Unix user with ID `user` was denied.
pub(crate) fn refused_locally(user: u32, what: &str) {
    refused(&Refused { who: &local_user_name(user), from: None, what, why: "not permitted" });
}

fn local_user_name(user: u32) -> String {
    format!("user {user} of this machine")
}

/// The size limit of the `object` field, whose names have not been validated yet.
const OBJECT_BYTES: usize = 1024;

/// The target of an administrative action. Stored in the request's extensions and filled in by the
/// service.
#[derive(Debug, Clone, Default)]
struct Object(Arc<OnceLock<String>>);

/// Sets the `object` field of the request's audit entry. Only the first call has an effect.
pub(crate) fn about(request: &Extensions, object: impl FnOnce() -> String) {
    if let Some(Object(known)) = request.get() {
        known.get_or_init(|| head(&object(), OBJECT_BYTES).to_owned());
    }
}

/// Describes what a command or a broadcast runs on which devices, for [`about`].
pub(crate) fn work(
    scope: &CallScope<'_>,
    labels: &HashMap<String, String>,
    (kind, id): (&str, &str),
) -> String {
    let CallScope { namespace, group, action, device } = scope;
    let mut text = format!(
        "{kind} {id:?}: action {action:?} in {namespace}/{}",
        if group.is_empty() { "*" } else { group }
    );
    text.extend(device.map(|device| format!(", device {device:?}")));
    text.extend(BTreeMap::from_iter(labels).iter().map(|(key, value)| format!(", label {key:?}={value:?}")));
    text
}

/// The outcome of an administrative action.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The access rules denied the action.
    Refused,
    /// The service responded with this status.
    Answered(String),
}

/// An administrative action in progress. It is logged on drop, so cancelled requests are audited
/// too, with an unknown outcome.
#[derive(Debug)]
pub(crate) struct AdminAction {
    caller: Arc<Identity>,
    from: Option<SocketAddr>,
    what: String,
    object: Object,
    outcome: Option<Outcome>,
}

impl AdminAction {
    /// Starts auditing a request. The service names the target later by calling [`about`].
    pub(crate) fn begin(
        caller: Arc<Identity>,
        from: Option<SocketAddr>,
        what: &str,
        request: &mut Extensions,
    ) -> Self {
        let object = Object::default();
        request.insert(object.clone());
        Self { caller, from, what: what.to_owned(), object, outcome: None }
    }

    /// Logs the action with its outcome.
    pub(crate) fn end(mut self, outcome: Outcome) {
        self.outcome = Some(outcome);
    }
}

impl Drop for AdminAction {
    fn drop(&mut self) {
        let Self { caller, from, what, object, outcome } = self;
        let who = &caller.name;
        let display_name = caller.display_name.as_deref();
        let object = object.0.get().map_or("", String::as_str);
        let from = from.map(display);
        match outcome {
            // Already recorded by `refused`, which is rate-limited.
            Some(Outcome::Refused) => {}
            Some(Outcome::Answered(outcome)) => {
                tracing::info!(target: "audit", who, display_name, from, what, object, %outcome, "administrative action");
            }
            None => {
                let outcome = "not known";
                tracing::info!(target: "audit", who, display_name, from, what, object, outcome, "administrative action");
            }
        }
    }
}
