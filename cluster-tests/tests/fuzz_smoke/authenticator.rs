//! Fuzzing harness for a node's authentication. Its rules accept issuer-signed tokens, static
//! tokens, and tokens that a device signs with its own key.

use std::{
    convert::Infallible,
    fs,
    future::{Ready, ready},
    sync::LazyLock,
    task::{Context, Poll},
};

use futures::executor::block_on;
use rollcall_registry::model::state::State;
use rollcall_server::{
    access::{AccessControl, RequestRateLimiter},
    api::grpc::AccessLayer,
};
use rollcall_transport::IdentityLimiter;
use tonic::{
    body::Body,
    codegen::{
        Service,
        http::{HeaderValue, Request, Response, Uri, header::AUTHORIZATION},
    },
};
use tower::Layer;

use super::records;

/// The issuer's key set, which consists of published example keys.
pub(crate) const KEYS: &str = r#"{"keys": [
{"kty": "OKP", "crv": "Ed25519", "kid": "11qYAYKx-EdDSA", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"},
{"kty": "EC", "crv": "P-256", "kid": "11qYAYKx-ES256", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"},
{"kty": "RSA", "kid": "11qYAYKx-RS256", "e": "AQAB", "n": "qduSvTc8uq2RgVdemx-HgFrmphqU1JMo-0SgUADfnYGyfLuVXobzd0rT-JzwBmzGv5JB9mjwta5X7GdgBQ-oYdgaYHE8z-sk7EAuNid0XkdB4adf6jbQ5ieP3t45U45_HHtoBxIEFq33korl1ylSBHA6i5BOA8Mzka7oOK_gYodbbOcjTNC5tF7BEVcgD56yWw07DKSJViLmZFODgUBvhRiO56CMhZD9h4JoQgMaxGbbUwJK76x1KSAulidjpoYufmQXS2E0soXX6mLbuRsO6b48mwEX4Mrl1jo94GD6gF_Ywxq2PbHWD1LPCBmqTK1lyUWKrggOe2jXjlI6z6eXsQ"}
]}"#;

/// The access rules. The `sha256` value is the hash of [`TOKEN`].
const RULES: &str = r#"
[[issuers]]
name = "issuer"
issuer = "https://issuer.example"
audience = "rollcall"
keys = "keys.json"
roles_claim = "roles"

[[tokens]]
name = "static"
sha256 = "45155257a0601ba2c53dc9166179c20b1834b824f89b2f02cdc287259e858c85"

[[roles]]
name = "devices"
members = ["token:static", "jwt:issuer/phone-*"]
allow = [{ may = ["attach"], groups = ["*"], devices = ["*"] }]
"#;

/// A static token that the rules accept.
pub(crate) const TOKEN: &str = "rollcall_foreign";

static CONTROL: LazyLock<Option<AccessControl>> = LazyLock::new(control);

/// Returns `None` if [`RULES`] is invalid, in which case every seed is rejected.
fn control() -> Option<AccessControl> {
    let directory = tempfile::tempdir().ok()?;
    let file = directory.path().join("access.toml");
    fs::write(&file, RULES).ok()?;
    fs::write(directory.path().join("keys.json"), KEYS).ok()?;
    let control = AccessControl::load(file, None).ok()?;
    control.know_devices(State::restore(&mut records::snapshot().as_slice()).ok()?.view());
    Some(control)
}

/// Returns true if a device with this `authorization` header may attach.
pub(crate) fn lets_in(authorization: &[u8]) -> bool {
    let (Some(control), Ok(header_value)) = (&*CONTROL, HeaderValue::from_bytes(authorization)) else {
        return false;
    };
    let mut request = Request::new(());
    *request.uri_mut() = Uri::from_static("/rollcall.device.v1.DeviceService/Attach");
    request.headers_mut().insert(AUTHORIZATION, header_value);
    let mut service =
        AccessLayer::new(control.clone(), IdentityLimiter::new(0), RequestRateLimiter::default())
            .layer(InnerService);
    let Ok(answer) = block_on(service.call(request));
    !answer.headers().contains_key("grpc-status")
}

/// A stub for the service behind the authentication layer.
#[derive(Clone)]
struct InnerService;

impl Service<Request<()>> for InnerService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<()>) -> Self::Future {
        ready(Ok(Response::new(Body::empty())))
    }
}
