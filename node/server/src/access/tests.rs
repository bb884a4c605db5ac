//! Tests issuers from their entry in the rules to the roles of a token.

use std::{fs, future::ready, sync::Arc};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    credential::CredentialRef,
    device_keys::DeviceKeys,
    discovery::IssuerKeys,
    rule_set::{CredentialError, RuleSet},
    *,
};
use crate::limits::KEYS_WAIT;

const CORP: &str = "issuer = 'https://corp.test'\nkeys = 'keys.json'";

fn key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
}

fn key_set() -> String {
    json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(key().public_key())}]})
        .to_string()
}

fn token(more: &Value) -> String {
    let mut claims =
        json!({"iss": "https://corp.test", "aud": "rollcall", "sub": "bob", "exp": 4_102_444_800_u64});
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let signed =
        [json!({"alg": "EdDSA"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(key().sign(signed.as_bytes())))
}

/// Returns rules with the issuer `corp`, and the role `ops` for `members`.
fn text(issuer: &str, members: &str) -> String {
    format!(
        "[[issuers]]\nname = 'corp'\naudience = 'rollcall'\n{issuer}\n\
         [[roles]]\nname = 'ops'\nmembers = [{members}]\nallow = [{{ may = ['read'], groups = ['*'] }}]"
    )
}

fn rules(fields: &str, members: &str, keys: String) -> RuleSet {
    let parsed = file::read(text(&format!("{CORP}\n{fields}"), members).as_bytes()).unwrap();
    file::policy(parsed, &[IssuerKeys { set: keys.into(), ..IssuerKeys::default() }]).unwrap()
}

fn identify(fields: &str, members: &str, claims: &Value) -> (Identity, Vec<String>) {
    let (rules, token) = (rules(fields, members, key_set()), token(claims));
    (
        rules.evaluate(CredentialRef::Token(&token), &DeviceKeys::default()).unwrap(),
        rules.explain_claims(&token),
    )
}

#[test]
fn claims_grant_roles_in_the_shapes_that_providers_send() {
    for (fields, members, claims) in [
        ("roles_claim = 'roles'", "", json!({"roles": [7, "ops"]})),
        ("roles_claim = 'https://corp.test/roles'", "", json!({"https://corp.test/roles": ["ops"]})),
        ("roles_claim = ['realm_access', 'roles']", "", json!({"realm_access": {"roles": ["ops"]}})),
        ("roles_claim = ['scope']", "", json!({"scope": "openid ops"})),
        ("roles_claim = ['roles']", "'claim:corp/Fleet.*'", json!({"roles": ["Fleet.Admin"]})),
        ("groups_claim = 'groups'", "'claim:corp//eng/sre'", json!({"groups": ["/eng/sre"]})),
        ("groups_claim = 'groups'", "'claim:corp/Site Admins'", json!({"groups": "Site Admins"})),
        ("groups_claim = 'hd'", "'claim:corp/example.com'", json!({"hd": "example.com"})),
    ] {
        let (identity, notes) = identify(fields, members, &claims);
        assert!(identity.may_in_any_scope(Verb::Read) && notes.is_empty(), "{fields} {claims}: {notes:?}");
    }
}

#[test]
fn claim_that_grants_nothing_is_explained() {
    for (fields, members, claims, note) in [
        // Released versions accept these three configurations, and grant nothing.
        ("roles_claim = 'roles'", "", json!({"roles": "ops"}), r#"write `roles_claim = ["roles"]`"#),
        ("roles_claim = 'a.b'", "", json!({"a": {"b": ["ops"]}}), r#"write `roles_claim = ["a", "b"]`"#),
        ("roles_claim = 'roles'", "'claim:corp/x'", json!({"roles": ["x"]}), "members need"),
        ("roles_claim = ['a']", "", json!({"a": {"b": ["ops"]}}), "extend the path with one of b"),
        ("roles_claim = ['roles']", "", json!({}), "no such claim"),
        ("groups_claim = 'g'", "'c*', 'claim*', 'claim:other/ops'", json!({"g": ["ops"]}), "matches no"),
        ("groups_claim = 'g'", "'claim:corp/Admins'", json!({"g": "Site Admins"}), "matches no"),
        ("groups_claim = 'g'", "", json!({"_claim_names": {"g": "src1"}}), "many groups"),
        ("name_claim = 'email'", "", json!({"email": 7}), "not a string"),
    ] {
        let (identity, notes) = identify(fields, members, &claims);
        assert!(!identity.may_in_any_scope(Verb::Read), "{fields} {claims}");
        assert!(matches!(&notes[..], [one] if one.contains(note)), "{fields} {claims}: {notes:?}");
    }
}

#[test]
fn documented_recipes_grant_a_role_and_a_name() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operating/identity-providers.md");
    let page = fs::read_to_string(page).unwrap();
    for (heading, member, mut claims) in [
        ("Keycloak", "", json!({"realm_access": {"roles": ["ops"]}, "preferred_username": "b"})),
        ("Microsoft", "", json!({"roles": ["ops"], "preferred_username": "b"})),
        ("Okta", "'claim:okta/SRE'", json!({"groups": ["Everyone", "SRE"], "email": "b"})),
        ("Google", "'claim:google/example.com'", json!({"hd": "example.com", "email": "b"})),
    ] {
        let section = page.split_once(&format!("### {heading}")).unwrap().1;
        let recipe = section.split("```").nth(1).unwrap().trim_start_matches("toml");
        let text = format!("{recipe}[[roles]]{}", text("", member).split_once("[[roles]]").unwrap().1);
        assert_eq!(lint(&text), [""; 0]);
        let parsed = file::read(text.as_bytes()).unwrap();
        claims["iss"] = json!(parsed.issuers[0].issuer);
        claims["aud"] = json!(parsed.issuers[0].audience);
        let rules =
            file::policy(parsed, &[IssuerKeys { set: key_set().into(), ..IssuerKeys::default() }]).unwrap();
        let identity = rules.evaluate(CredentialRef::Token(&token(&claims)), &DeviceKeys::default()).unwrap();
        assert!(identity.may_in_any_scope(Verb::Read) && identity.display_name.is_some(), "{heading}");
    }
}

#[test]
fn display_name_is_bounded_text_that_rules_do_not_match() {
    let named = |name: &str| identify("name_claim = 'email'", "'jwt:corp/root'", &json!({"email": name})).0;
    assert!(!named("root").may_in_any_scope(Verb::Read));
    let shown = named(&format!("a\n\x1b[2J{}", "é".repeat(5_000))).display_name.unwrap();
    assert!(shown.chars().count() < 300 && !shown.contains(char::is_control), "{shown:?}");
}

#[test]
fn only_its_own_tokens_wait_for_the_keys_of_an_issuer() {
    let rules = rules("", "", String::new());
    let error = |claims| rules.evaluate(CredentialRef::Token(&token(&claims)), &DeviceKeys::default()).err();
    assert_eq!(error(json!({})), Some(CredentialError::Key));
    assert_eq!(error(json!({"iss": "https://other.test"})), Some(CredentialError::Issuer));
}

#[test]
fn mistakes_in_an_issuer_are_refused() {
    let corp = |fields: &str| format!("{CORP}\n{fields}");
    for (issuer, expected) in [
        (String::new(), "`issuer` is required"),
        (corp("kubernetes = true"), "cannot be combined"),
        ("issuer = 'http://corp.test'".to_owned(), "must use https"),
        ("issuer = 'https://corp.test/.well-known/openid-configuration'".to_owned(), "must not have"),
        (corp("roles_claim = []"), "is empty"),
        (corp("groups_claim = 7"), "array of names"),
        (corp("login = { client_id = 'a', scopes = ['email'] }"), "must include `openid`"),
        (corp("login = { client_id = 'a', scopes = ['openid email'] }"), "one scope"),
    ] {
        let error = check(text(&issuer, "").as_bytes(), b"").unwrap_err().to_string();
        assert!(error.contains(expected), "{issuer}: {error}");
    }
    for (fields, expected) in [
        ("roles_claim = 'a.b'", r#"write ["a", "b"]"#),
        ("roles_claim = 'scope'", "usually a string"),
        ("roles_claim = 'roles '", "white space"),
    ] {
        let problems = lint(&text(&corp(fields), "'jwt:corp/*'"));
        assert!(matches!(&problems[..], [one] if one.contains(expected)), "{fields}: {problems:?}");
    }
    assert_eq!(lint(&text(&corp("groups_claim = 'https://corp.test/g'"), "'claim:corp/a'")), [""; 0]);
}

#[tokio::test]
async fn discovery_supplies_keys_and_endpoints_and_keeps_them_during_an_outage() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("http://{}/", listener.local_addr().unwrap());
    let document = Arc::new(Mutex::new(Value::Null));
    let served = Arc::clone(&document);
    let routes = axum::Router::new()
        .route(
            "/.well-known/openid-configuration",
            axum::routing::get(move || ready(served.lock().to_string())),
        )
        .route("/keys", axum::routing::get(async || key_set()));
    tokio::spawn(async move { axum::serve(listener, routes).await });

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("access.toml");
    fs::write(&path, text(&format!("issuer = '{issuer}'\nlogin = {{ client_id = 'rollcall' }}"), ""))
        .unwrap();
    let control = AccessControl::load(path, None).unwrap();
    let discover = async |named: &str, endpoint: &str| {
        *document.lock() =
            json!({"issuer": named, "jwks_uri": format!("{issuer}keys"), "token_endpoint": endpoint});
        let rules = control.rules().unwrap();
        let remote = rules.urls()[0].clone();
        rules.fetched(&remote.source, remote.fetch().await);
        control.refresh().unwrap();
        json!(control.logins()[0])
    };
    let is_accepted = || control.identify(CredentialRef::Token(&token(&json!({"iss": issuer})))).is_ok();
    let endpoint = "https://corp.test:8443/token?a=b";

    let login = discover("https://other.test", endpoint).await;
    assert!(login["error"].as_str().unwrap().contains("https://other.test") && !is_accepted(), "{login}");
    for bad in ["http://corp.test/token", "https://a;script-src/", "https://*/", "javascript:alert(1)"] {
        let login = discover(&issuer, bad).await;
        assert!(login["error"].is_string() && login["tokenEndpoint"].is_null(), "{login}");
    }
    let expected = json!({
        "name": "corp", "issuer": issuer, "clientId": "rollcall", "scopes": ["openid"], "tokenEndpoint": endpoint,
    });
    for named in [&issuer, "broken"] {
        assert_eq!(discover(named, endpoint).await, expected);
        assert_eq!(control.logins()[0].origins, ["https://corp.test:8443"]);
        assert!(is_accepted());
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_key_waits_for_a_fetch_that_is_running() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("access.toml");
    fs::write(&path, text("issuer = 'https://corp.test'", "")).unwrap();
    let control = AccessControl::load(path, None).unwrap();
    assert!(timeout(2 * KEYS_WAIT, control.next_keys().unwrap()).await.is_ok());

    let mut wait = control.next_keys().unwrap();
    control.begin_fetches();
    assert!(timeout(2 * KEYS_WAIT, &mut wait).await.is_err());
    control.notify_keys_fetched();
    assert!(timeout(KEYS_WAIT, wait).await.is_ok());
}

#[test]
fn moved_keys_apply_until_the_first_fetch_ends() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("access.toml");
    fs::write(directory.path().join("keys.json"), key_set()).unwrap();
    fs::write(&path, text(CORP, "")).unwrap();
    let control = AccessControl::load(path.clone(), None).unwrap();
    let is_accepted = || {
        control.refresh().unwrap();
        control.identify(CredentialRef::Token(&token(&json!({})))).is_ok()
    };

    fs::write(&path, text("issuer = 'https://corp.test'", "")).unwrap();
    assert!(is_accepted());
    let rules = control.rules().unwrap();
    assert!(rules.fetched(&rules.urls()[0].source, Err("refused".to_owned())));
    assert!(!is_accepted());
}
