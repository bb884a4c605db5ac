//! Access control for Sekiro clients. The rules are the same as on other listeners, but the token
//! may be passed as a parameter.

use http::{
    HeaderMap, HeaderValue, Request, Version,
    header::{ACCEPT_LANGUAGE, ORIGIN, REFERER, USER_AGENT},
};
use rollcall_transport::Peer;

use crate::access::{AccessDenied, Admitted, Decision, SEC_FETCH_SITE, present_token};

/// The gRPC method whose access rules apply to calls.
pub(super) const INVOKE: &str = "/rollcall.v1.InvokeService/Invoke";
/// The gRPC method whose access rules apply to device registration.
pub(super) const ATTACH: &str = "/rollcall.device.v1.DeviceService/Attach";
/// The gRPC method whose access rules apply to `/business/groupList`.
pub(super) const LIST_GROUPS: &str = "/rollcall.v1.RegistryService/ListGroups";
/// The gRPC method whose access rules apply to `/business/clientQueue`.
pub(super) const LIST_DEVICES: &str = "/rollcall.v1.RegistryService/ListDevices";

/// Longer tokens are rejected without being checked, so that an unauthenticated client cannot make
/// the node hash megabytes.
const TOKEN_BYTES: usize = 64 * 1024;

/// Adds `Origin` to a GET request that a web page may have caused. Browsers omit the header for
/// links, images and scripts, and this is the only port on which such a request makes a call.
///
/// Over plain HTTP, they also omit `Sec-Fetch-Site`, and a page can suppress `Referer`. A browser is then
/// recognized by two headers that a page cannot remove, and which scripts rarely send together.
pub(super) fn add_origin(headers: &mut HeaderMap) {
    let is_browser = || {
        headers.contains_key(ACCEPT_LANGUAGE)
            && headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
    };
    let site = headers.get(SEC_FETCH_SITE);
    if site.map_or_else(is_browser, |site| site != "same-origin" && site != "none") {
        let origin = headers.get(REFERER).and_then(|url| {
            let parts: Vec<_> = url.to_str().ok()?.splitn(4, '/').take(3).collect();
            HeaderValue::from_str(&parts.join("/")).ok()
        });
        headers.entry(ORIGIN).or_insert(origin.unwrap_or(HeaderValue::from_static("null")));
    }
}

/// Adds the `token` from a request's parameters to its credentials.
pub(super) fn show_token<B>(request: &mut Request<B>, token: Option<String>) {
    let Some(token) = token else { return };
    // A token that is too long or not a valid header value becomes an empty one, which fails
    // authentication.
    let value = (token.len() <= TOKEN_BYTES).then(|| HeaderValue::from_str(&format!("Bearer {token}")).ok());
    let mut value = value.flatten().unwrap_or(HeaderValue::from_static("Bearer"));
    value.set_sensitive(true);
    present_token(request, value);
}

/// Builds a synthetic request for authenticating a binary-protocol client. It has no `origin` or
/// `host` header, which is safe because browsers cannot open such connections.
pub(super) fn request_of(peer: &Peer, token: Option<String>) -> Request<()> {
    let mut request = Request::new(());
    *request.version_mut() = Version::HTTP_2;
    request.extensions_mut().insert(peer.clone());
    show_token(&mut request, token);
    request
}

/// Awaits the final result of an admission decision.
pub(super) async fn settled(decision: Decision) -> Result<Admitted, AccessDenied> {
    match decision {
        Decision::Admitted(admitted) => Ok(admitted),
        Decision::Pending(decided) => decided.await,
        Decision::Denied(denied) => Err(denied),
        // None of these methods allows anonymous access.
        Decision::Anonymous(_) => Err(AccessDenied::Unauthenticated),
    }
}
