//! Access control for Sekiro clients. The rules are the same as on other listeners, but the token
//! may be passed as a parameter.

use http::{HeaderMap, HeaderValue, Request, Version, header::AUTHORIZATION};
use rollcall_transport::Peer;

use crate::access::{AccessDenied, Admitted, Decision};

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

/// Stores `token` in the `authorization` header, unless the request already has one.
pub(super) fn show_token(headers: &mut HeaderMap, token: Option<String>) {
    let Some(token) = token.filter(|_| !headers.contains_key(AUTHORIZATION)) else { return };
    // A token that is too long or not a valid header value becomes an empty one, which fails
    // authentication.
    let value = (token.len() <= TOKEN_BYTES).then(|| HeaderValue::from_str(&format!("Bearer {token}")).ok());
    let mut value = value.flatten().unwrap_or(HeaderValue::from_static("Bearer"));
    value.set_sensitive(true);
    headers.insert(AUTHORIZATION, value);
}

/// Builds a synthetic request for authenticating a binary-protocol client. It has no `origin` or
/// `host` header, which is safe because browsers cannot open such connections.
pub(super) fn request_of(peer: &Peer, token: Option<String>) -> Request<()> {
    let mut request = Request::new(());
    *request.version_mut() = Version::HTTP_2;
    request.extensions_mut().insert(peer.clone());
    show_token(request.headers_mut(), token);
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
