//! Persists the last session that a device opened with its key.
//!
//! The session proves that the cluster once accepted the key. This allows the cluster to
//! distinguish a revoked key from one that it has no record of, as happens after a backup is
//! restored.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use serde_json::{Value, json};

/// The last session, stored next to the key file so that it survives restarts.
#[derive(Debug)]
pub(crate) struct LastSession {
    path: PathBuf,
    /// The public key, in base64.
    key: String,
    session: Mutex<Option<Session>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Session {
    cluster_id: String,
    epoch: u64,
    resume_token: String,
}

impl LastSession {
    /// Loads the session stored next to the key file `path`, if any. A missing session is not an
    /// error: it only means that the cluster cannot report the key as revoked.
    pub(crate) fn load(path: &Path, public_key: &[u8]) -> Self {
        let (path, key) = (path.with_extension("session"), URL_SAFE_NO_PAD.encode(public_key));
        let session = fs::read(&path).ok().and_then(|text| Session::read(&text, &key));
        Self { path, key, session: Mutex::new(session) }
    }

    /// Records a new session. It is written to disk only if it belongs to a different cluster than
    /// the previous session, because any session of a cluster serves as proof.
    pub(crate) fn remember(&self, cluster_id: &str, epoch: u64, resume_token: &[u8]) {
        let resume_token = URL_SAFE_NO_PAD.encode(resume_token);
        let session = Session { cluster_id: cluster_id.to_owned(), epoch, resume_token };
        let mut last = self.session.lock();
        let is_known = last.as_ref().is_some_and(|last| last.cluster_id == session.cluster_id);
        if !is_known && let Err(error) = self.write(&session) {
            tracing::warn!(%error, path = %self.path.display(), "failed to store the device's last session");
        }
        *last = Some(session);
    }

    /// Returns the session as a JWT claim.
    pub(crate) fn claim(&self) -> Option<Value> {
        let session = self.session.lock();
        session.as_ref().map(|it| json!({ "epoch": it.epoch, "resume_token": it.resume_token }))
    }

    fn write(&self, session: &Session) -> std::io::Result<()> {
        let Session { cluster_id, epoch, resume_token } = session;
        let text = json!({
            "key": self.key, "cluster_id": cluster_id, "epoch": epoch, "resume_token": resume_token,
        });
        let mut file = crate::platform::private_file().create(true).truncate(true).open(&self.path)?;
        file.write_all(text.to_string().as_bytes())
    }
}

impl Session {
    /// Parses the file. Returns `None` if it is malformed or belongs to another key.
    fn read(text: &[u8], key: &str) -> Option<Self> {
        let value: Value = serde_json::from_slice(text).ok()?;
        (value["key"] == key).then_some(())?;
        let text = |name: &str| value[name].as_str().map(str::to_owned);
        Some(Self {
            cluster_id: text("cluster_id")?,
            epoch: value["epoch"].as_u64()?,
            resume_token: text("resume_token")?,
        })
    }
}
