//! Saves each issuer's last fetched keys in the data directory, for a restart during its outage.
//!
//! Saved keys are used only after a fetch has failed, so a node that can reach the issuer never
//! accepts a key that was withdrawn while the node was down.

use std::{
    fs::{self, DirBuilder},
    io::{self, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use rollcall_transport::as_utf8;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tempfile::NamedTempFile;
use tokio::task::spawn_blocking;

use super::{
    discovery::{Endpoints, Fetched, IssuerKeys, Source},
    jwt::usable_keys,
};
use crate::limits::SAVED_KEYS_LIFETIME;

/// A directory with one file per source, whose modification time is that of the last fetch.
pub(super) struct KeyCache(PathBuf);

#[derive(Serialize, Deserialize)]
struct Saved {
    key_set: String,
    issuer: String,
    endpoints: Endpoints,
}

impl KeyCache {
    pub(super) fn within(data_dir: &Path) -> Self {
        Self(data_dir.join("issuer-keys"))
    }

    fn path(&self, source: &Source) -> PathBuf {
        self.0.join(format!("{:x}.json", Sha256::digest(source.to_string())))
    }

    /// Saves the keys of a successful fetch, and deletes the files that have expired.
    pub(super) async fn save(&self, source: &Source, fetched: &Fetched) {
        if fetched.keys.set.is_empty() {
            return;
        }
        let saved = Saved {
            key_set: String::from_utf8_lossy(&as_utf8(fetched.keys.set.to_vec())).into_owned(),
            issuer: fetched.keys.issuer.clone(),
            endpoints: fetched.endpoints.clone(),
        };
        let (directory, path) = (self.0.clone(), self.path(source));
        let save = move || {
            if let Err(error) = write(&directory, &path, &saved) {
                tracing::warn!(path = %path.display(), %error, "failed to save a JWT key set");
                // The previous file may contain a withdrawn key.
                let _ = fs::remove_file(&path);
            }
            let files = fs::read_dir(&directory).into_iter().flatten().flatten().map(|entry| entry.path());
            files.filter(|file| has_expired(file)).for_each(|file| drop(fs::remove_file(file)));
        };
        let _ = spawn_blocking(save).await;
    }

    /// Returns the keys that were saved for `source`, unless they are missing, damaged or expired.
    pub(super) async fn load(&self, source: &Source) -> Option<Fetched> {
        let path = self.path(source);
        let text =
            spawn_blocking(move || fs::read(&path).ok().filter(|_| !has_expired(&path))).await.ok()??;
        let Saved { key_set, issuer, endpoints } = serde_json::from_slice(&text).ok()?;
        // An unusable key set would make every reload of the rules fail.
        usable_keys(key_set.as_bytes()).ok()?;
        Some(Fetched { keys: IssuerKeys { set: key_set.into(), issuer }, endpoints, failure: None })
    }
}

fn write(directory: &Path, path: &Path, saved: &Saved) -> io::Result<()> {
    // The directory usually exists. Any other error recurs in the next step.
    let _ = DirBuilder::new().mode(0o700).create(directory);
    let mut file = NamedTempFile::new_in(directory)?;
    file.write_all(&serde_json::to_vec(saved)?)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

fn has_expired(path: &Path) -> bool {
    let modified = fs::metadata(path).and_then(|file| file.modified());
    modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > SAVED_KEYS_LIFETIME))
}

#[cfg(test)]
mod tests {
    use std::{fs::File, time::SystemTime};

    use super::*;

    #[tokio::test]
    async fn saved_keys_are_loaded_for_their_source_until_they_expire() {
        let directory = tempfile::tempdir().unwrap();
        let cache = KeyCache::within(directory.path());
        let set = format!(r#"{{"keys": [{{"kty": "OKP", "crv": "Ed25519", "x": "{}"}}]}}"#, "A".repeat(43));
        let fetched = Fetched {
            keys: IssuerKeys { set: set.into(), issuer: "https://kubernetes.test".to_owned() },
            endpoints: Endpoints {
                token_endpoint: Some("https://a.test".to_owned()),
                ..Endpoints::default()
            },
            failure: None,
        };
        let (source, other) = (Source::Kubernetes, Source::KeySet("https://a.test/keys".to_owned()));
        cache.save(&source, &fetched).await;
        let loaded = cache.load(&source).await.unwrap();
        assert_eq!(loaded.keys, fetched.keys);
        assert_eq!(loaded.endpoints.token_endpoint, fetched.endpoints.token_endpoint);
        assert!(cache.load(&other).await.is_none());

        let long_ago = SystemTime::now() - 2 * SAVED_KEYS_LIFETIME;
        File::open(cache.path(&source)).unwrap().set_modified(long_ago).unwrap();
        assert!(cache.load(&source).await.is_none());
        cache.save(&other, &fetched).await;
        assert!(!cache.path(&source).exists());

        for damaged in ["", r#"{"key_set": "{}", "issuer": "", "endpoints": {}}"#] {
            fs::write(cache.path(&other), damaged).unwrap();
            assert!(cache.load(&other).await.is_none(), "{damaged}");
        }
    }
}
