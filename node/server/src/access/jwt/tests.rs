use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::json;

use super::*;

const ISSUER: &str =
    "name = \"corp\"\nissuer = \"https://corp.test\"\naudience = \"rollcall\"\nkeys = \"keys\"";

fn encode(part: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(part)
}

fn key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
}

/// Returns a key set that contains the test key among other keys.
fn keys() -> String {
    let ours = json!({ "kty": "OKP", "crv": "Ed25519", "x": encode(key().public_key().as_ref()) });
    let unknown = json!({ "kty": "OKP", "crv": "X25519", "use": "enc", "x": "AAAA" });
    json!({ "keys": [unknown, ours, { "kty": "AKP" }] }).to_string()
}

fn issuer(keys: &str) -> Issuer {
    let keys = IssuerKeys { set: keys.to_owned().into(), ..IssuerKeys::default() };
    Issuer::read(toml::from_str(ISSUER).unwrap(), &keys).unwrap()
}

fn evaluate(keys: &str, header: Value, exp: Value) -> Result<Claims, CredentialError> {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs_f64();
    let claims = json!({
        "iss": "https://corp.test", "aud": "rollcall", "sub": "bob", "exp": exp, "iat": now - 0.5, "nbf": now - 0.5,
    });
    issuer(keys).evaluate(&sign(&header, &claims))
}

fn sign(header: &Value, claims: &Value) -> String {
    let signed =
        format!("{}.{}", encode(header.to_string().as_bytes()), encode(claims.to_string().as_bytes()));
    format!("{signed}.{}", encode(key().sign(signed.as_bytes()).as_ref()))
}

/// Returns a valid token of `corp` with `algorithm`, and with `claim` set to `value`.
fn token_with(algorithm: &str, claim: &str, value: Value) -> String {
    let mut claims =
        json!({"iss": "https://corp.test", "aud": "rollcall", "sub": "bob", "exp": 4_102_444_800_u64});
    claims[claim] = value;
    claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    sign(&json!({"alg": algorithm}), &claims)
}

fn entry(name: &str, fields: &str, keys: &str) -> Issuer {
    let keys = IssuerKeys { set: keys.to_owned().into(), ..IssuerKeys::default() };
    Issuer::read(toml::from_str(&format!("name = '{name}'\n{fields}")).unwrap(), &keys).unwrap()
}

#[test]
fn each_refusal_has_its_own_cause() {
    let issuers = [issuer(&keys())];
    let with = |claim, value| token_with("EdDSA", claim, value);
    let signed_as = |algorithm| token_with(algorithm, "sub", json!("bob"));
    let forged = format!("{}.{}", signed_as("EdDSA").rsplit_once('.').unwrap().0, encode(&[0; 64]));
    for (token, cause) in [
        ("nonsense".to_owned(), CredentialError::Token),
        (with("aud", json!("account")), CredentialError::Audience),
        (with("iss", json!("https://corp.test/")), CredentialError::Issuer),
        (with("iss", json!("corp.test")), CredentialError::Issuer),
        (with("exp", json!(1_000)), CredentialError::Expired),
        (with("nbf", json!(4_102_444_000_u64)), CredentialError::Early),
        (with("iss", Value::Null), CredentialError::Claim),
        (with("aud", Value::Null), CredentialError::Claim),
        (with("sub", json!(7)), CredentialError::Claim),
        (forged, CredentialError::Signature),
        (signed_as("none"), CredentialError::Algorithm),
        (signed_as("HS256"), CredentialError::Algorithm),
        (signed_as("ES256"), CredentialError::Key),
    ] {
        assert_eq!(verify(&issuers, &token).err(), Some(cause), "{:?}", summary(&token));
    }
}

#[test]
fn summary_is_bounded_and_omits_the_signature_and_other_claims() {
    let token = token_with("EdDSA", "secret", json!("hidden"));
    let expected =
        r#"{"alg":"EdDSA","iss":"https://corp.test","aud":"rollcall","sub":"bob","exp":4102444800}"#;
    assert_eq!(summary(&token).unwrap(), expected);
    let long = summary(&token_with("EdDSA", "sub", json!("\n\u{9b}".repeat(5_000)))).unwrap();
    assert!(long.len() < 2_000 && !long.contains(char::is_control), "{long}");
    assert_eq!(summary("rollcall_static"), None);
}

#[test]
fn google_is_accepted_without_a_scheme_unless_another_entry_names_that_form() {
    let google = |name, iss| entry(name, &format!("issuer = '{iss}'\naudience = 'rollcall'"), &keys());
    let name = |issuers: &[Issuer], iss: &str| {
        verify(issuers, &token_with("EdDSA", "iss", json!(iss))).unwrap().0.entry.name.clone()
    };
    let one = [google("long", GOOGLE[0])];
    assert_eq!(GOOGLE.map(|iss| name(&one, iss)), ["long", "long"]);
    let both = [google("long", GOOGLE[0]), google("short", GOOGLE[1])];
    assert_eq!(GOOGLE.map(|iss| name(&both, iss)), ["long", "short"]);
}

#[test]
fn kubernetes_without_keys_does_not_hide_the_refusals_of_other_issuers() {
    let issuers = [entry("pods", "kubernetes = true\naudience = 'rollcall'", ""), issuer(&keys())];
    let error = |claim, value| verify(&issuers, &token_with("EdDSA", claim, value)).err();
    assert_eq!(error("iss", json!("https://kubernetes.test")), Some(CredentialError::Key));
    assert_eq!(error("aud", json!("account")), Some(CredentialError::Audience));
}

#[test]
fn fractional_expiry_is_accepted() {
    let header = || json!({ "alg": "EdDSA" });
    let Ok(claims) = evaluate(&keys(), header(), json!(4_102_444_800.25)) else {
        panic!("token with a fractional expiry was refused")
    };
    let end = SystemTime::UNIX_EPOCH + Duration::from_millis(4_102_444_800_250) + CLOCK_SKEW;
    assert_eq!(claims.expires, end);
    for exp in [json!(1_000.5), json!(-1.5), json!(1e300), json!("4102444800")] {
        assert!(evaluate(&keys(), header(), exp.clone()).is_err(), "{exp}");
    }
}

#[test]
fn token_with_critical_extensions_is_refused() {
    let header = json!({ "alg": "EdDSA", "crit": ["b64"], "b64": true });
    assert_eq!(evaluate(&keys(), header, json!(4_102_444_800_u64)).err(), Some(CredentialError::Critical));
}

#[test]
fn key_set_accepts_bom_and_crlf_but_not_pem() {
    let good = |keys: String| evaluate(&keys, json!({ "alg": "EdDSA" }), json!(4_102_444_800_u64)).is_ok();
    assert!(good(format!("\u{feff}{}\r\n", keys())));
    let pem = usable_keys(b"-----BEGIN PUBLIC KEY-----").err().unwrap();
    assert!(pem.contains("not a JSON Web Key Set"), "{pem}");
}

#[test]
fn unsigned_token_with_many_claims_takes_linear_work() {
    let issuer = issuer(&keys());
    let token = |count: usize| {
        let mut object: ClaimSet = (0..count).map(|number| (number.to_string(), json!("x"))).collect();
        object.insert("alg".to_owned(), json!("EdDSA"));
        let part = encode(Value::Object(object).to_string().as_bytes());
        format!("{part}.{part}.{}", encode(&[0; 64]))
    };
    crate::scaling::assert_linear("JWT", 200, token, |token| {
        assert_eq!(issuer.evaluate(token).err(), Some(CredentialError::Signature));
    });
}
