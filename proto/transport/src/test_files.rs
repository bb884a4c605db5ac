//! Generates certificates for tests.

use std::{
    fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair};
use tempfile::TempDir;

use crate::{Clients, IdentityFiles, Protocols, ServerFiles, ServerTls, TlsError};

const DAY: Duration = Duration::from_secs(86_400);

/// A temporary directory for certificates and keys.
pub(crate) struct TestFiles(TempDir);

impl TestFiles {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path(name);
        fs::write(&path, contents).unwrap();
        path
    }

    /// Writes a self-signed certificate for 127.0.0.1 and its key. `from` and `until` give the
    /// validity period in days from now.
    pub(crate) fn identity(&self, name: &str, from: i32, until: i32) -> IdentityFiles {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let at = |days: i32| SystemTime::now() + DAY * 1_000 - DAY * (1_000 - days).unsigned_abs();
        (params.not_before, params.not_after) = (at(from).into(), at(until).into());
        let certificate = params.self_signed(&key).unwrap().pem();
        IdentityFiles {
            certificate: self.write(&format!("{name}.pem"), certificate),
            key: self.write(&format!("{name}-key.pem"), key.serialize_pem()),
        }
    }
}

/// Loads a listener's TLS configuration for `identity`.
pub(crate) fn server(identity: IdentityFiles) -> Result<Arc<ServerTls>, TlsError> {
    let files = ServerFiles { identity, clients: Clients::NotRequested, protocols: Protocols::Grpc };
    ServerTls::load(files).map(Arc::new)
}
