use std::fs;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa,
    KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber, date_time_ymd,
};

use super::*;
use crate::{
    Clients, Protocols, Reloaded, ServerFiles, ServerTls,
    test_files::{TestFiles, server},
};

fn problem(certificate: &Path, key: &Path) -> String {
    let identity = IdentityFiles { certificate: certificate.to_owned(), key: key.to_owned() };
    server(identity).expect_err("invalid identity files should be rejected").to_string()
}

#[test]
fn pem_files_tolerate_common_encodings_and_whitespace() {
    let files = TestFiles::new();
    let good = files.identity("good", -1, 1);
    let ways: [fn(&str) -> Vec<u8>; 5] = [
        |text| format!("\u{feff}{text}").into(),
        |text| text.replace('\n', "\r\n").into(),
        |text| format!("{}\n\n\n", text.trim_end()).into(),
        |text| text.lines().map(|line| format!("    {line}\n")).collect::<String>().into(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ];
    for (number, way) in ways.into_iter().enumerate() {
        let saved = |path: &Path| way(&fs::read_to_string(path).unwrap());
        let certificate = files.write("saved.pem", saved(&good.certificate));
        let key = files.write("saved-key.pem", saved(&good.key));
        assert!(server(IdentityFiles { certificate, key }).is_ok(), "encoding variant {number} was rejected");
    }
}

#[test]
fn invalid_file_error_names_cause() {
    let files = TestFiles::new();
    let (good, other) = (files.identity("good", -1, 1), files.identity("other", -1, 1));
    let read = |path: &Path| fs::read_to_string(path).unwrap();
    let der = certificates(&good.certificate, read(&good.certificate).as_bytes()).unwrap();
    let der = files.write("der", &der[0]);
    assert!(problem(&der, &good.key).contains("DER"));
    assert!(problem(&good.certificate, &der).contains("openssl pkey -inform der"));
    assert!(problem(&good.key, &good.key).contains("found PRIVATE KEY"));
    assert!(
        problem(&good.certificate, &other.key).contains("other-key.pem does not belong to this certificate")
    );
    let chain = files.write("chain", read(&other.certificate) + &read(&good.certificate));
    let misplaced = problem(&chain, &good.key);
    assert!(misplaced.contains("wrong order") && misplaced.contains("number 2"), "{misplaced}");
    for (begin, end) in
        [("PRIVATE KEY", "ENCRYPTED PRIVATE KEY"), ("KEY-----\n", "KEY-----\nProc-Type: 4,ENCRYPTED\n")]
    {
        let encrypted = files.write("encrypted", read(&good.key).replace(begin, end));
        assert!(problem(&good.certificate, &encrypted).contains("encrypted keys are not supported"));
    }
    // The error must not contain key material.
    let one_line = files.write("one-line", read(&good.key).replace('\n', "\\n"));
    assert!(!problem(&good.certificate, &one_line).contains("77, 73"));
}

#[test]
fn expired_certificate_does_not_replace_valid_one() {
    let files = TestFiles::new();
    for (name, from, until, words) in [("old", -9, -2, "has expired"), ("early", 2, 9, "is not valid yet")] {
        let wrong = files.identity(name, from, until);
        let refusal = problem(&wrong.certificate, &wrong.key);
        assert!(refusal.contains(words) && refusal.contains("GMT"), "{refusal}");
        let running = files.identity("node", -1, 1);
        let tls = server(running.clone()).unwrap();
        let before = tls.current().certificate.fingerprint;
        fs::copy(&wrong.certificate, &running.certificate).unwrap();
        fs::copy(&wrong.key, &running.key).unwrap();
        assert!(tls.refresh().is_err());
        assert_eq!(
            (tls.refresh().unwrap(), tls.current().certificate.fingerprint),
            (Reloaded::Unchanged, before)
        );
    }
}

#[test]
fn revocation_list_in_the_ca_file_refuses_only_its_certificates() {
    let authority = |name: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    };
    let (listing, other) = (authority("with a list"), authority("without a list"));
    let clients = [(&listing, 1), (&listing, 2), (&other, 1)].map(|(issuer, serial)| {
        let mut params = CertificateParams::default();
        params.serial_number = Some(SerialNumber::from(serial));
        PeerCertificate::read(params.signed_by(&KeyPair::generate().unwrap(), issuer).unwrap().der()).unwrap()
    });
    // An outdated list still applies.
    let (this_update, next_update) = (date_time_ymd(2020, 1, 1), date_time_ymd(2020, 2, 1));
    let list = |number: u64| CertificateRevocationListParams {
        this_update,
        next_update,
        crl_number: SerialNumber::from(number),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: SerialNumber::from(number),
            revocation_time: this_update,
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let [first, second] = [1, 2].map(|number| list(number).signed_by(&listing).unwrap().pem().unwrap());

    let files = TestFiles::new();
    let trusted = |list: &str| {
        let ca = Clients::Optional(files.write("ca.pem", listing.pem() + &other.pem() + list));
        let identity = files.identity("node", -1, 1);
        let tls = ServerTls::load(ServerFiles { identity, clients: ca, protocols: Protocols::Grpc })?;
        Ok::<_, TlsError>(clients.each_ref().map(|client| tls.current().trusts_certificate(client)))
    };
    assert_eq!(trusted("").unwrap(), [true, true, true]);
    assert_eq!(trusted(&first).unwrap(), [false, true, true]);
    for both in [format!("{first}{second}"), format!("{second}{first}")] {
        assert_eq!(trusted(&both).unwrap(), [true, false, true], "the newer list should replace the older");
    }
    let damaged =
        trusted("-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n").unwrap_err().to_string();
    assert!(damaged.contains("ca.pem") && damaged.contains("CRL"), "{damaged}");
}
