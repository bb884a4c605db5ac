//! Enrolment: the device generates a key pair and redeems an enrolment token to bind the public key
//! to its id.
//!
//! The new key is saved under a temporary name and renamed once the cluster has accepted it. An
//! interrupted enrolment is therefore retried with the same key.
//!
//! The key directory belongs to the first device id that enrols with it. Other ids get a
//! subdirectory each, so that a start under another id, such as of an SD card in another board,
//! cannot destroy the first id's key.

use std::{
    fs::{self, File},
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
};

use rollcall_proto::device::{EnrolRequest, device_service_client::DeviceServiceClient};
use rollcall_transport::{Access, DeviceKey, TlsError, read_text, token_in};
use sha2::{Digest, Sha256};
use tokio::time::timeout;
use tonic::{Code, Status, transport::Endpoint};

use crate::{
    core::{Servers, pause, url},
    device::InvalidDevice,
    limits, platform,
    worker::root,
};

/// The file name of the enrolled key.
const KEY: &str = "device-key.pem";
/// The file name of a key whose enrolment is not confirmed yet.
const NEW_KEY: &str = "device-key.new.pem";
/// The name of the file that names the device to which the directory belongs.
const OWNER: &str = "device-key.owner";

/// The settings for [`enrol`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enrolment {
    /// The directory that stores the device key, created if missing. It must not be shared with
    /// other devices.
    pub folder: PathBuf,
    /// A file containing only an enrolment token. [`enrol`] ignores it if the device already has a
    /// key.
    pub token: Option<PathBuf>,
    /// The namespace in which to enrol the device.
    pub namespace: String,
    /// The device id to bind the key to.
    pub device_id: String,
}

/// An error returned by [`enrol`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EnrolError {
    /// The device is not enrolled, and no enrolment token was given.
    #[error("{0} contains no enrolled device key, and no enrolment token was given")]
    NoToken(PathBuf),
    /// The token or key file is inaccessible or malformed.
    #[error(transparent)]
    File(#[from] TlsError),
    /// The server list is empty or contains an invalid URL.
    #[error(transparent)]
    Server(#[from] InvalidDevice),
    /// The cluster rejected the token: for example, it is used up, has expired or is for another
    /// device.
    #[error("enrolment refused: {0}")]
    Refused(String),
    /// The request is invalid, for example because the device id is too long.
    #[error("invalid enrolment request: {0}")]
    Invalid(String),
}

/// Returns `access` with the device key as its credentials, enrolling the device first if it has no
/// key.
///
/// Enrolment generates a key and registers it with the cluster, retrying until a server responds.
/// If the key already exists, no server is contacted.
///
/// # Errors
/// See [`EnrolError`].
///
/// # Cancel safety
/// If the future is dropped, the device may or may not be enrolled. Calling this function again
/// with the same token completes the enrolment.
pub async fn enrol(servers: &[String], access: Access, enrolment: &Enrolment) -> Result<Access, EnrolError> {
    let enrolment = &enrolment.resolved();
    if !enrolment.folder.join(KEY).exists() {
        enrol_again(servers, &access, enrolment).await?;
    }
    Ok(access.with_key(enrolment.load(KEY)?))
}

/// Enrols a new key, replacing any previous one. It is used from the next attach onwards.
///
/// # Errors
/// See [`EnrolError`]. On failure, the previous key is kept.
///
/// # Cancel safety
/// See [`enrol`].
pub(crate) async fn enrol_again(
    servers: &[String],
    access: &Access,
    enrolment: &Enrolment,
) -> Result<(), EnrolError> {
    let enrolment = enrolment.resolved();
    let (key, token) = enrolment.prepare()?;
    redeem(servers, access, enrolment.request(token, &key)).await?;
    enrolment.keep()?;
    tracing::info!(device = enrolment.device_id, "enrolled a new device key");
    Ok(())
}

/// Enrols again after the cluster has rejected the key without reporting it as revoked.
///
/// If the key has had a session, the cluster has lost it in a restore. It is enrolled unchanged, so
/// that it stays valid if a newer backup is restored later. Any other key is replaced, because the
/// cluster could not have reported its revocation.
///
/// # Errors
/// See [`enrol_again`].
pub(crate) async fn repair(
    servers: &[String],
    access: &Access,
    enrolment: &Enrolment,
) -> Result<(), EnrolError> {
    let resolved = enrolment.resolved();
    match resolved.load(KEY).ok().filter(|key| key.has_attached() && resolved.owner() == resolved.name()) {
        Some(key) => redeem(servers, access, resolved.request(resolved.read_token()?, &key)).await,
        None => enrol_again(servers, access, enrolment).await,
    }
}

impl Enrolment {
    fn name(&self) -> String {
        let namespace = if self.namespace.is_empty() { "default" } else { &self.namespace };
        format!("{namespace}/{}", self.device_id)
    }

    /// Returns the name of the device that owns the directory. It is empty if no device has enrolled,
    /// or if the key was enrolled by version 0.1.0.
    fn owner(&self) -> String {
        fs::read_to_string(self.folder.join(OWNER)).unwrap_or_default()
    }

    /// Returns these settings with the directory that holds this device's key.
    fn resolved(&self) -> Self {
        let owner = self.owner();
        if owner.is_empty() || owner == self.name() {
            return self.clone();
        }
        let mut subdirectory = format!("id-{:x}", Sha256::digest(self.name()));
        subdirectory.truncate(19);
        Self { folder: self.folder.join(subdirectory), ..self.clone() }
    }

    fn request(&self, token: String, key: &DeviceKey) -> EnrolRequest {
        let (namespace, device_id) = (self.namespace.clone(), self.device_id.clone());
        EnrolRequest { token, namespace, device_id, public_key: key.public().into() }
    }

    fn load(&self, name: &str) -> Result<DeviceKey, TlsError> {
        DeviceKey::load(&self.folder.join(name), &self.namespace, &self.device_id)
    }

    fn read_token(&self) -> Result<String, EnrolError> {
        let path = self.token.as_ref().ok_or_else(|| EnrolError::NoToken(self.folder.clone()))?;
        let text = read_text(path).map_err(|cause| unreadable(path, cause))?;
        let malformed = |problem: &str| TlsError::Malformed {
            path: path.clone(),
            wanted: "token",
            problem: problem.to_owned(),
        };
        Ok(token_in(text.as_bytes()).map_err(malformed)?.to_owned())
    }

    /// Reads the token, and loads or generates the key to enrol.
    fn prepare(&self) -> Result<(DeviceKey, String), EnrolError> {
        let token = self.read_token()?;
        let key = match self.load(NEW_KEY) {
            Ok(key) => key,
            Err(TlsError::Unreadable { cause, .. }) if cause.kind() == ErrorKind::NotFound => {
                self.generate()?
            }
            Err(error @ TlsError::Unreadable { .. }) => return Err(error.into()),
            // A power cut or a full disk left part of a key, which was never sent to the cluster.
            Err(_) => self.generate()?,
        };
        Ok((key, token))
    }

    /// Generates the new key and stores it durably, because a device that loses a key which the
    /// cluster has accepted cannot enrol again with the same token.
    fn generate(&self) -> Result<DeviceKey, EnrolError> {
        let path = self.folder.join(NEW_KEY);
        let unwritable = |cause| unwritable(&self.folder, &cause);
        platform::create_key_directory(&self.folder).map_err(unwritable)?;
        if path.exists() {
            fs::remove_file(&path).map_err(unwritable)?;
        }
        DeviceKey::make(&path).map_err(|error| match error {
            TlsError::Unreadable { cause, .. } => unwritable(cause),
            error => error.into(),
        })?;
        platform::sync_entry(&self.folder, NEW_KEY).map_err(unwritable)?;
        Ok(self.load(NEW_KEY)?)
    }

    /// Atomically and durably replaces the device key with the new one.
    fn keep(&self) -> Result<(), EnrolError> {
        let claim = || {
            let mut file = File::create(self.folder.join(OWNER))?;
            file.write_all(self.name().as_bytes())?;
            file.sync_all()
        };
        let kept = if self.owner().is_empty() { claim() } else { Ok(()) }
            .and_then(|()| fs::rename(self.folder.join(NEW_KEY), self.folder.join(KEY)))
            .and_then(|()| platform::sync_entry(&self.folder, KEY));
        kept.map_err(|cause| unwritable(&self.folder, &cause))
    }
}

fn unreadable(path: &Path, cause: std::io::Error) -> EnrolError {
    TlsError::Unreadable { path: path.to_owned(), cause }.into()
}

fn unwritable(folder: &Path, cause: &std::io::Error) -> EnrolError {
    let problem = format!("the device key cannot be stored there: {cause}");
    TlsError::Unusable { path: folder.to_owned(), problem }.into()
}

/// Sends `request` to each server in turn, with backoff, until one accepts or rejects it.
async fn redeem(servers: &[String], access: &Access, request: EnrolRequest) -> Result<(), EnrolError> {
    let parse = |server: &String| {
        url(server).ok_or_else(|| InvalidDevice::Server(rollcall_transport::redact_url(server)))
    };
    let urls = servers.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    if urls.is_empty() {
        return Err(InvalidDevice::NoServer.into());
    }
    let (count, mut servers) = (urls.len(), Servers::new(urls));
    for failures in 1.. {
        let server = servers.next(rand::random());
        let problem = match ask(&server, access, request.clone()).await {
            Ok(()) => break,
            Err(status) if status.code() == Code::InvalidArgument => {
                return Err(EnrolError::Invalid(status.message().to_owned()));
            }
            Err(status) if is_refusal(status.code()) => {
                return Err(EnrolError::Refused(status.message().to_owned()));
            }
            Err(status) => status.message().to_owned(),
        };
        let wait = pause(failures, count, rand::random());
        tracing::warn!(server, problem, ?wait, "enrolment attempt failed; retrying");
        tokio::time::sleep(wait).await;
    }
    Ok(())
}

async fn ask(server: &str, access: &Access, request: EnrolRequest) -> Result<(), Status> {
    let endpoint =
        Endpoint::from_shared(server.to_owned()).map_err(|error| Status::from_error(error.into()))?;
    let channel =
        endpoint.connect_with_connector(access.connector().until_stalled(limits::DIAL_TIMEOUT)).await;
    let channel = channel.map_err(|error| Status::unavailable(root(&error)))?;
    let answered = timeout(limits::ENROL_TIMEOUT, DeviceServiceClient::new(channel).enrol(request)).await;
    answered.map_err(|_elapsed| Status::deadline_exceeded("the enrolment request timed out"))?.map(drop)
}

fn is_refusal(code: Code) -> bool {
    matches!(code, Code::Unauthenticated | Code::PermissionDenied)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn enrolment(directory: &Path) -> Enrolment {
        fs::write(
            directory.join("token"),
            "rollcall_enrol_x
",
        )
        .unwrap();
        let (folder, token) = (directory.join("keys"), Some(directory.join("token")));
        Enrolment { folder, token, namespace: "default".to_owned(), device_id: "pi-1".to_owned() }
    }

    #[test]
    fn unconfirmed_key_is_reused_unless_it_is_truncated() {
        let directory = tempfile::tempdir().unwrap();
        let enrolment = enrolment(directory.path());
        let public_key = || enrolment.prepare().unwrap().0.public();
        let path = enrolment.folder.join(NEW_KEY);
        for length in [0, 40] {
            let first = public_key();
            assert_eq!(public_key(), first);
            fs::write(&path, &fs::read(&path).unwrap()[..length]).unwrap();
            assert_ne!(public_key(), first);
        }
    }

    #[test]
    fn each_id_keeps_its_own_key() {
        let directory = tempfile::tempdir().unwrap();
        let first = enrolment(directory.path());
        let second = Enrolment { device_id: "pi-2".to_owned(), ..first.clone() };
        let keys = [&first, &second].map(|enrolment| {
            let resolved = enrolment.resolved();
            let (key, _) = resolved.prepare().unwrap();
            resolved.keep().unwrap();
            key.public()
        });
        assert_ne!(keys[0], keys[1]);
        assert_eq!([&first, &second].map(|it| it.resolved().load(KEY).unwrap().public()), keys);
        assert_eq!(first.resolved().folder, first.folder);
    }

    #[test]
    fn failure_to_store_key_is_reported_as_such() {
        let directory = tempfile::tempdir().unwrap();
        let enrolment = enrolment(directory.path());
        std::os::unix::fs::symlink("missing/keys", &enrolment.folder).unwrap();
        let error = enrolment.prepare().unwrap_err().to_string();
        assert!(error.contains("the device key cannot be stored there"), "{error}");
    }
}
