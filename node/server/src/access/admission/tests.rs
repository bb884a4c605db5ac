//! Tests admission of tokens signed by a key that the node has not fetched yet.

use std::{fs, future::ready, path::Path, time::UNIX_EPOCH};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use futures::FutureExt;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

use super::*;
use crate::access::discovery::{Fetched, IssuerKeys, Source};

const KEYS: &str = "https://issuer.test/keys";
const RULES: &str = r#"
    [[issuers]]
    name = "corp"
    issuer = "https://issuer.test"
    audience = "rollcall"
    keys = "https://issuer.test/keys"

    [[roles]]
    name = "callers"
    members = ["jwt:corp/alice"]
    allow = [{ may = ["invoke"], groups = ["*"], actions = ["*"] }]
"#;

fn encode(value: &Value) -> String {
    URL_SAFE_NO_PAD.encode(value.to_string())
}

/// Returns an issuer's key set and a token signed by its key.
fn issued() -> (Bytes, String) {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
    let public = URL_SAFE_NO_PAD.encode(pair.public_key().as_ref());
    let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "use": "sig", "kid": "new", "x": public}]});
    let end = UNIX_EPOCH.elapsed().unwrap().as_secs() + 600;
    let claims = json!({"iss": "https://issuer.test", "aud": "rollcall", "sub": "alice", "exp": end});
    let signed = format!("{}.{}", encode(&json!({"alg": "EdDSA", "kid": "new"})), encode(&claims));
    let signature = URL_SAFE_NO_PAD.encode(pair.sign(signed.as_bytes()));
    (keys.to_string().into(), format!("{signed}.{signature}"))
}

fn control(directory: &Path) -> AccessControl {
    let path = directory.join("access.toml");
    fs::write(&path, RULES).unwrap();
    AccessControl::load(path, None).unwrap()
}

/// Runs admission for a call with `token`. The future stays pending while it waits for keys.
fn admit(control: &AccessControl, token: &str) -> BoxFuture<'static, Result<Admitted, AccessDenied>> {
    let admission = Admission::new(control.clone(), IdentityLimiter::new(0), RequestRateLimiter::new(0));
    let request = Request::post("/rollcall.v1.InvokeService/Invoke")
        .header("authorization", format!("Bearer {token}"))
        .body(())
        .unwrap();
    match admission.decide(&request) {
        Decision::Admitted(admitted) => ready(Ok(admitted)).boxed(),
        Decision::Denied(denied) => ready(Err(denied)).boxed(),
        Decision::Pending(decided) => decided,
        Decision::Anonymous(_) => panic!("calls should require credentials"),
    }
}

#[tokio::test(start_paused = true)]
async fn token_signed_by_new_key_waits_for_next_fetch() {
    let directory = tempfile::tempdir().unwrap();
    let (control, (keys, token)) = (control(directory.path()), issued());
    let mut admitted = admit(&control, &token);
    assert!((&mut admitted).now_or_never().is_none(), "admission should wait until the keys are fetched");
    let fetched = Fetched { keys: IssuerKeys { set: keys, ..IssuerKeys::default() }, ..Fetched::default() };
    assert!(control.rules().unwrap().fetched(&Source::KeySet(KEYS.to_owned()), Ok(fetched)));
    control.refresh().unwrap();
    control.notify_keys_fetched();
    assert_eq!(admitted.await.unwrap().identity.name, "jwt:corp/alice");
}

#[tokio::test(start_paused = true)]
async fn key_wait_times_out_and_skips_malformed_tokens() {
    let directory = tempfile::tempdir().unwrap();
    let (control, (_, token)) = (control(directory.path()), issued());
    let begun = tokio::time::Instant::now();
    assert_eq!(admit(&control, &token).await.err(), Some(AccessDenied::IssuerUnavailable));
    assert_eq!(begun.elapsed(), crate::limits::KEYS_WAIT);
    let refused = admit(&control, "nonsense")
        .now_or_never()
        .expect("malformed token should be refused without waiting for keys");
    assert_eq!(refused.err(), Some(AccessDenied::Unauthenticated));
}

/// Applies the result of a fetch from `url`.
fn fetched(control: &AccessControl, url: &str, result: Result<Bytes, &str>) {
    let result =
        result.map(|set| Fetched { keys: IssuerKeys { set, ..IssuerKeys::default() }, ..Fetched::default() });
    control.rules().unwrap().fetched(&Source::KeySet(url.to_owned()), result.map_err(str::to_owned));
    control.refresh().unwrap();
}

#[tokio::test(start_paused = true)]
async fn unknown_key_is_invalid_only_while_the_keys_are_current() {
    let directory = tempfile::tempdir().unwrap();
    let (control, (keys, token)) = (control(directory.path()), issued());
    let previous = Bytes::from(String::from_utf8(keys.to_vec()).unwrap().replace("\"new\"", "\"old\""));
    for (result, denied, has_keys) in [
        (Err("refused"), AccessDenied::IssuerUnavailable, Some(false)),
        (Ok(previous.clone()), AccessDenied::Unauthenticated, None),
        (Err("refused"), AccessDenied::IssuerUnavailable, Some(true)),
        (Ok(previous), AccessDenied::Unauthenticated, None),
    ] {
        fetched(&control, KEYS, result);
        assert_eq!(admit(&control, &token).await.err(), Some(denied));
        assert_eq!(control.failing_issuers().pop().map(|issuer| issuer.has_keys), has_keys);
    }
    let _waiting: Vec<_> = (0..crate::limits::KEYS_WAITERS).map(|_| admit(&control, &token)).collect();
    assert_eq!(admit(&control, &token).await.err(), Some(AccessDenied::IssuerUnavailable));
}

#[tokio::test(start_paused = true)]
async fn stream_that_loses_its_keys_is_not_reported_as_revoked() {
    const MOVED: &str = "https://moved.test/keys";
    let directory = tempfile::tempdir().unwrap();
    let (control, (keys, token)) = (control(directory.path()), issued());
    fetched(&control, KEYS, Ok(keys));
    let identity = admit(&control, &token).await.unwrap().identity;
    let credential = CredentialRef::Token(&token).keep(&identity);
    let credential = SessionCredential::new(control.clone(), credential, identity);

    fs::write(directory.path().join("access.toml"), RULES.replace(KEYS, MOVED)).unwrap();
    control.refresh().unwrap();
    fetched(&control, MOVED, Err("refused"));
    assert_eq!(credential.current_identity().denial(), AccessDenied::IssuerUnavailable);
    assert_eq!(credential.ended().await, CredentialEnd::Unverifiable);
}

#[tokio::test]
async fn fetched_keys_are_in_effect_before_waiting_requests_are_checked_again() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("access.toml");
    let issuer = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    fs::write(&path, RULES.replace(KEYS, &format!("http://{}/keys", issuer.local_addr().unwrap()))).unwrap();
    let control = AccessControl::load(path, None).unwrap();
    let (keys, token) = issued();
    let admitted = admit(&control, &token);
    let during_fetch = control.clone();
    let serve_keys = move || {
        // Another change, such as the keys of a second issuer, takes effect during the fetch.
        during_fetch.forget();
        ready(keys.clone())
    };
    let routes = axum::Router::new().route("/keys", axum::routing::get(serve_keys));
    tokio::spawn(async move { axum::serve(issuer, routes).await });
    tokio::spawn(
        control.keep_fetching(directory.path().to_owned(), tokio_util::sync::CancellationToken::new()),
    );
    assert_eq!(admitted.await.unwrap().identity.name, "jwt:corp/alice");
}

#[tokio::test]
async fn keys_of_new_rules_are_fetched_right_after_startup() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("access.toml");
    fs::write(&path, "").unwrap();
    let control = AccessControl::load(path.clone(), None).unwrap();
    let (keys, token) = issued();
    let issuer = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let rules = RULES.replace(KEYS, &format!("http://{}/keys", issuer.local_addr().unwrap()));
    let routes = axum::Router::new().route("/keys", axum::routing::get(move || ready(keys.clone())));
    tokio::spawn(async move { axum::serve(issuer, routes).await });
    tokio::spawn(
        control
            .clone()
            .keep_fetching(directory.path().to_owned(), tokio_util::sync::CancellationToken::new()),
    );
    // Let the fetcher finish its first round, for the empty rules file.
    tokio::task::yield_now().await;
    fs::write(&path, rules).unwrap();
    control.refresh().unwrap();
    assert_eq!(admit(&control, &token).await.unwrap().identity.name, "jwt:corp/alice");
}
