//! Tests the mistakes in certificates and access rules that `rollcall config check` reports.

use std::{fs, path::Path};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth},
    IsCa, KeyPair,
};

use super::{
    commands::{code, err, out, rollcall},
    contexts::ask_as,
    support::secured::SecuredNode,
};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority(name: &str, parent: Option<&Authority>) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("failed to generate a key");
    match parent {
        Some(parent) => CertifiedIssuer::signed_by(params, key, parent),
        None => CertifiedIssuer::self_signed(params, key),
    }
    .expect("failed to create a CA")
}

/// Writes `cert.pem` for 127.0.0.1, followed by the certificate of its issuer, and `key.pem`.
fn issue(directory: &Path, issuer: &Authority, usages: &[ExtendedKeyUsagePurpose]) {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("the address should be valid");
    params.extended_key_usages = usages.to_vec();
    let key = KeyPair::generate().expect("failed to generate a key");
    let certificate = params.signed_by(&key, issuer).expect("failed to issue the certificate");
    fs::write(directory.join("cert.pem"), certificate.pem() + &issuer.pem()).expect("failed to write");
    fs::write(directory.join("key.pem"), key.serialize_pem()).expect("failed to write");
}

async fn check(directory: &Path, flags: &str) -> (i32, String) {
    let line = format!(
        "config check --insecure --data-dir data --bootstrap-expect 1 --peer-addr 127.0.0.1:7402 \
         --api-addr 127.0.0.1:7400 {flags}"
    );
    let output = rollcall().args(line.split_whitespace()).current_dir(directory).output().await;
    let output = output.expect("failed to run rollcall");
    (code(&output), out(&output))
}

#[tokio::test]
async fn peer_certificate_that_other_nodes_would_reject_is_a_problem() {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let root = authority("root", None);
    fs::write(directory.path().join("ca.pem"), root.pem()).expect("failed to write");
    let both = [ServerAuth, ClientAuth];
    for (issuer, usages, exit_code, expected) in [
        (&root, &both[..], 0, "Nothing is wrong"),
        (&authority("intermediate", Some(&root)), &both, 0, "Nothing is wrong"),
        (&authority("root", None), &both, 2, "not issued by a CA in `peer_ca`"),
        (&root, &[ServerAuth], 2, "lacks client authentication"),
    ] {
        issue(directory.path(), issuer, usages);
        let found = check(directory.path(), "--peer-cert cert.pem --peer-key key.pem --peer-ca ca.pem").await;
        assert!(found.0 == exit_code && found.1.contains(expected), "{expected}: {found:?}");
    }
}

#[tokio::test]
async fn server_certificate_without_an_advertised_host_is_a_warning() {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    issue(directory.path(), &authority("root", None), &[ServerAuth]);
    for (flag, expected) in [
        ("", "Nothing is wrong"),
        ("--advertise-api-addr n1.example.com:7400", "warning: `tls_cert` does not cover `n1.example.com`"),
        ("--advertise-device-addr n1.example.com:7401", "the host of `advertise_device_addr`"),
    ] {
        let found = check(directory.path(), &format!("--tls-cert cert.pem --tls-key key.pem {flag}")).await;
        assert!(found.0 == 0 && found.1.contains(expected), "{flag}: {found:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_that_cannot_match_is_refused() {
    let secured = SecuredNode::ready().await;
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let path = directory.path().join("access.toml");
    let rule = "{ may = ['invoke', 'administer'], namespaces = ['*'], groups = ['*'] }";
    fs::write(&path, format!("roles = [{{ name = 'all', members = ['anyone'], allow = [{rule}] }}]"))
        .expect("failed to write the rules");
    let problem = "role `all`, allow[0]: the rule matches nothing without `actions`";
    let found = check(directory.path(), "--access access.toml").await;
    assert!(found.0 == 2 && found.1.contains(problem), "{found:?}");
    let stored = ask_as(&secured, "admin", &format!("access set {}", path.display())).await;
    assert!(code(&stored) != 0 && err(&stored).contains(problem), "{}", err(&stored));
}
