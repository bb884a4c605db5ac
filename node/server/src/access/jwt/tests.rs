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

fn evaluate(keys: &str, header: Value, exp: Value) -> TokenCheck {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs_f64();
    let claims = json!({
        "iss": "https://corp.test", "aud": "rollcall", "sub": "bob", "exp": exp, "iat": now - 0.5, "nbf": now - 0.5,
    });
    let signed =
        format!("{}.{}", encode(header.to_string().as_bytes()), encode(claims.to_string().as_bytes()));
    let token = format!("{signed}.{}", encode(key().sign(signed.as_bytes()).as_ref()));
    issuer(keys).evaluate(&token)
}

#[test]
fn fractional_expiry_is_accepted() {
    let header = || json!({ "alg": "EdDSA" });
    let TokenCheck::Good(claims) = evaluate(&keys(), header(), json!(4_102_444_800.25)) else {
        panic!("token with a fractional expiry was refused")
    };
    let end = SystemTime::UNIX_EPOCH + Duration::from_millis(4_102_444_800_250) + CLOCK_SKEW;
    assert_eq!(claims.expires, end);
    for exp in [json!(1_000.5), json!(-1.5), json!(1e300), json!("4102444800")] {
        assert!(matches!(evaluate(&keys(), header(), exp.clone()), TokenCheck::Bad), "{exp}");
    }
}

#[test]
fn token_with_critical_extensions_is_refused() {
    let header = json!({ "alg": "EdDSA", "crit": ["b64"], "b64": true });
    assert!(matches!(evaluate(&keys(), header, json!(4_102_444_800_u64)), TokenCheck::Bad));
}

#[test]
fn key_set_accepts_bom_and_crlf_but_not_pem() {
    let good = |keys: String| {
        matches!(evaluate(&keys, json!({ "alg": "EdDSA" }), json!(4_102_444_800_u64)), TokenCheck::Good(_))
    };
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
        assert!(matches!(issuer.evaluate(token), TokenCheck::Bad))
    });
}
