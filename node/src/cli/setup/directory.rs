//! The directory with a node's settings, certificates and secrets.

use std::{
    fs::{self, DirBuilder, Permissions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown},
    path::{self, Path, PathBuf},
};

use clap::Args;
use rollcall_proto::api::{ListNodesRequest, Node, cluster_service_client::ClusterServiceClient};
use rollcall_server::config::{Environment, Layers, SettingFlags, Settings};
use rollcall_transport::{Access, AccessFiles, AuthorizedChannel};
use tempfile::NamedTempFile;

use crate::cli::{CliError, client, contexts::Context};

/// The directory that the systemd unit reads.
pub(super) const PACKAGED: &str = "/etc/rollcall";

pub(super) const SETTINGS: &str = "rollcall.toml";
pub(super) const ACCESS: &str = "access.toml";
pub(super) const ADMIN_TOKEN: &str = "admin.token";
pub(super) const CA: &str = "ca.pem";
pub(super) const BROWSER_CA: &str = "browser-ca.pem";
pub(super) const CA_KEY: &str = "ca-key.pem";
pub(super) const PEER_CA: &str = "peer-ca.pem";
pub(super) const PEER_CA_KEY: &str = "peer-ca-key.pem";
/// Holds the value of `--shared-name`.
pub(super) const SHARED_NAME: &str = "shared-name";

/// The files that the node's process does not need, and so cannot read.
const OWNER_ONLY: [&str; 3] = [ADMIN_TOKEN, CA_KEY, PEER_CA_KEY];

#[derive(Debug, Args)]
pub struct Directory {
    /// Directory of the node's settings and certificates
    #[arg(long = "dir", value_name = "PATH", default_value = PACKAGED, value_parser = absolute)]
    pub(super) path: PathBuf,
}

fn absolute(text: &str) -> io::Result<PathBuf> {
    path::absolute(text)
}

impl Directory {
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.file(name).exists()
    }

    /// Returns a file's contents, or `None` if it does not exist.
    pub(super) fn read(&self, name: &str) -> Result<Option<String>, CliError> {
        match fs::read_to_string(self.file(name)) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed("read", &self.file(name), &error)),
        }
    }

    /// Atomically replaces a file. It gets the directory's group, through which the node reads it.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), CliError> {
        self.write_bytes(name, text.as_bytes(), OWNER_ONLY.contains(&name))
    }

    pub(super) fn write_bytes(&self, name: &str, contents: &[u8], owner_only: bool) -> Result<(), CliError> {
        let write = || -> io::Result<()> {
            let mut file = NamedTempFile::new_in(&self.path)?;
            if !owner_only {
                fchown(&file, None, Some(self.path.metadata()?.gid()))?;
                file.as_file().set_permissions(Permissions::from_mode(0o640))?;
            }
            file.write_all(contents)?;
            file.as_file().sync_all()?;
            file.persist(self.file(name))?;
            Ok(())
        };
        write().map_err(|error| failed("write", &self.file(name), &error))
    }

    pub(super) fn create(&self) -> Result<(), CliError> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.path);
        created.map_err(|error| failed("create", &self.path, &error))
    }

    /// Fails if the systemd service is to be started, but would not read this directory.
    pub(super) fn check_service(&self, no_start: bool) -> Result<(), CliError> {
        if no_start || (self.path == Path::new(PACKAGED) && self.path.exists()) {
            return Ok(());
        }
        Err(CliError::Usage(format!(
            "the service reads {PACKAGED}, which the Debian package creates: install the package and \
             omit --dir, or use --no-start and run the node yourself"
        )))
    }

    /// Returns the DNS name that all servers share, if there is one.
    pub(super) fn shared_name(&self) -> Result<Option<String>, CliError> {
        Ok(self.read(SHARED_NAME)?.map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()))
    }

    /// Loads the settings as the service does, which has none of this process's variables.
    pub(super) fn settings(&self) -> Result<Settings, CliError> {
        if self.read(SETTINGS)?.is_none() || self.read(PEER_CA_KEY)?.is_none() {
            return Err(CliError::Usage(format!(
                "`rollcall setup server` or `rollcall setup join` has not set up {}: it lacks \
                 {SETTINGS} or {PEER_CA_KEY}",
                self.path.display()
            )));
        }
        let flags = SettingFlags { config: Some(self.file(SETTINGS)), given: Vec::new() };
        let environment = Environment { variables: Vec::new(), ..Environment::of_process() };
        Ok(Settings::from_layers(&Layers::gather(&flags, &environment)?)?)
    }

    /// Returns the settings with which an administrator on this machine connects to the node.
    pub(super) fn context(&self) -> Result<Context, CliError> {
        let settings = self.settings()?;
        // A cloud's firewall may keep a machine from reaching its own public address, but only the
        // private CA's certificates cover loopback.
        let address = if self.has(CA_KEY) && settings.listen.api.ip().is_unspecified() {
            format!("127.0.0.1:{}", settings.listen.api.port())
        } else {
            settings.advertise.api.to_string()
        };
        Ok(Context {
            addr: vec![format!("https://{address}")],
            ca: self.has(CA).then(|| self.file(CA)),
            token_file: Some(self.file(ADMIN_TOKEN)),
            ..Context::default()
        })
    }

    /// Connects to the node as the administrator, and lists the cluster's nodes.
    pub(super) async fn connect(&self) -> Result<(AuthorizedChannel, Vec<Node>), CliError> {
        let Context { addr, ca, token_file: token, .. } = self.context()?;
        let access = Access::load(AccessFiles { ca, identity: None, token });
        let access = access.map_err(|error| CliError::Usage(error.to_string()))?;
        let channel = client::connect(&addr.concat(), &access).await?;
        let listed =
            ClusterServiceClient::new(channel.clone()).list_nodes(ListNodesRequest::default()).await?;
        Ok((channel, listed.into_inner().nodes))
    }
}

pub(super) fn failed(verb: &str, path: &Path, error: &io::Error) -> CliError {
    let advice = if error.kind() == io::ErrorKind::PermissionDenied { ": run this with sudo" } else { "" };
    CliError::Io(format!("cannot {verb} {}: {error}{advice}", path.display()))
}
