//! Writes a node's files and starts its service.
//!
//! The settings are written last, so their existence marks a complete set of files. A repeated
//! command keeps those files, and only starts the node and waits for it.

use std::{
    fs,
    net::Ipv4Addr,
    time::{Duration, SystemTime},
};

use clap::Args;
use http::Method;
use rollcall_server::health::NextStart;
use tokio::{
    net::lookup_host,
    process::Command,
    time::{sleep, timeout},
};
use toml::Value;

use super::{
    certificates::{self, PEER_FILES, Source},
    directory::{ACCESS, ADMIN_TOKEN, CA, CA_KEY, Directory, PEER_CA, SETTINGS, SHARED_NAME},
    invitation::Invitation,
};
use crate::cli::{CliError, Exit, contexts::Contexts, local_node::LocalNode, output, tls::leaf, token};

/// A node is normally ready within seconds. It keeps running if the wait ends first.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) const BOOTSTRAP: &str = "bootstrap_expect = 1\n";
const ROLES: &str = r#"[[roles]]
name = "operators"
members = ["token:admin"]
allow = [{ may = ["administer", "invoke", "read", "watch"], namespaces = ["*"], groups = ["*"], actions = ["*"] }]
"#;

/// Arguments of `rollcall setup server` and `rollcall setup join`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Server {
    /// DNS name or IPv4 address at which devices, callers and other nodes reach this machine
    #[arg(value_parser = host)]
    host: String,
    /// Name of the node [default: the first label of HOST, or its IP address]
    #[arg(long, value_parser = leaf::file_name)]
    name: Option<String>,
    /// Write the files, but do not start the systemd service
    #[arg(long)]
    no_start: bool,
    #[command(flatten)]
    directory: Directory,
}

pub(super) fn host(text: &str) -> Result<String, &'static str> {
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let ends_in_number = text.rsplit('.').next().is_some_and(|label| label.parse::<u64>().is_ok());
    let is_name = text.len() <= 253 && text.split('.').all(is_label) && !ends_in_number;
    if is_name || text.parse::<Ipv4Addr>().is_ok_and(|address| !address.is_unspecified()) {
        return Ok(text.to_ascii_lowercase());
    }
    Err("expected this machine's DNS name or IPv4 address, without a scheme or port")
}

impl Server {
    pub(super) fn restored(host: String, name: String, no_start: bool, directory: Directory) -> Self {
        Self { host, name: Some(name), no_start, directory }
    }

    pub(super) async fn create(self, source: Source, shared_name: Option<&str>) -> Result<(), CliError> {
        let directory = &self.directory;
        let is_set_up = self.is_set_up(source)?;
        if !is_set_up {
            self.prepare(source)?;
        }
        if let Some(name) = shared_name {
            source.check(directory, name).map_err(CliError::Usage)?;
            if let Some(old) = directory.shared_name()?.filter(|old| is_set_up && old != name) {
                return Err(CliError::Usage(format!(
                    "the shared name is already {old}, which devices may use: to replace it, delete {}",
                    directory.file(SHARED_NAME).display()
                )));
            }
            directory.write(SHARED_NAME, &format!("{name}\n"))?;
            if is_set_up {
                certificates::reissue(directory)?;
            }
        }
        if !is_set_up {
            if !directory.has(ACCESS) {
                let secret = token::generate();
                directory.write(ADMIN_TOKEN, &format!("{secret}\n"))?;
                directory.write(ACCESS, &format!("{}\n\n{ROLES}", token::entry("admin", &secret)))?;
            }
            self.write(source, BOOTSTRAP)?;
        }
        self.start().await
    }

    pub(super) async fn join(self, mut invitation: Invitation) -> Result<(), CliError> {
        let directory = &self.directory;
        let source = if invitation.files.contains_key(CA_KEY) { Source::PrivateCa } else { Source::Own };
        if directory.read(PEER_CA)?.is_some_and(|own| Some(&own) != invitation.files.get(PEER_CA)) {
            return Err(CliError::Usage(format!(
                "{} belongs to another cluster: to discard that node, stop it, and empty this directory \
                 and its data directory",
                directory.path.display()
            )));
        }
        let is_set_up = self.is_set_up(source)?;
        let peer = format!("{}:7402", self.host);
        let peers: Vec<_> = invitation.members.values().cloned().collect();
        let join = format!("join = {}\n", Value::from(peers));
        match invitation.members.iter().find(|(name, at)| *name == self.name() || **at == peer) {
            Some(_) if is_set_up => {}
            Some((name, at)) => {
                return Err(CliError::Usage(format!(
                    "the cluster already has the node {name} at {at}: give this machine's own HOST and a \
                     new --name, or first run `rollcall nodes remove {name}` to replace that node"
                )));
            }
            // The node has not joined yet, or has been removed, for example after losing its disk.
            None if is_set_up => {
                invitation.redeem(self.name(), &self.host).await?;
                if directory.settings()?.join.is_empty() {
                    let text = directory.read(SETTINGS)?.unwrap_or_default();
                    directory.write(SETTINGS, &(join + &text.replace(BOOTSTRAP, "")))?;
                }
            }
            None => {
                self.prepare(source)?;
                if let Some(name) = invitation.files.get(SHARED_NAME) {
                    source.check(directory, name.trim()).map_err(CliError::Usage)?;
                }
                invitation.redeem(self.name(), &self.host).await?;
                for (name, text) in &invitation.files {
                    directory.write(name, text)?;
                }
                self.write(source, &join)?;
            }
        }
        self.start().await
    }

    fn name(&self) -> &str {
        let label = self.host.split('.').next().filter(|_| self.host.parse::<Ipv4Addr>().is_err());
        self.name.as_deref().or(label).unwrap_or(&self.host)
    }

    /// Returns whether the same command has already written the files. Fails if another node's
    /// settings are in the way, or if the service could not use the directory.
    fn is_set_up(&self, source: Source) -> Result<bool, CliError> {
        let directory = &self.directory;
        directory.check_service(self.no_start)?;
        if directory.read(SETTINGS)?.is_none() {
            return Ok(false);
        }
        let settings = directory.settings()?;
        let same_source = directory.has(CA_KEY) == (source == Source::PrivateCa);
        if settings.name == self.name() && settings.advertise.api.host == self.host && same_source {
            return Ok(true);
        }
        Err(CliError::Usage(format!(
            "{} already configures the node {} at {}, with another name, host or kind of certificate: edit \
             that file, or start over by stopping the node and emptying {} and {}",
            directory.file(SETTINGS).display(),
            settings.name,
            settings.advertise.api.host,
            directory.path.display(),
            settings.data_dir.display(),
        )))
    }

    /// Creates the directory, and checks the files that are already in it.
    fn prepare(&self, source: Source) -> Result<(), CliError> {
        let path = &self.directory.path;
        source.check(&self.directory, &self.host).map_err(CliError::Usage)?;
        if self.directory.has(ACCESS) && !self.directory.has(ADMIN_TOKEN) {
            return Err(CliError::Usage(format!(
                "{} has other rules in {ACCESS}: move it away",
                path.display()
            )));
        }
        self.directory.create()
    }

    /// Writes the certificates and the settings. `membership` is the setting that selects the cluster.
    fn write(&self, source: Source, membership: &str) -> Result<(), CliError> {
        let directory = &self.directory;
        certificates::issue(directory, source, self.name(), &self.host)?;
        let [tls_cert, tls_key] = source.files();
        let [peer_cert, peer_key] = PEER_FILES;
        // Make these readable for the node, whatever their origin and the umask.
        for name in [tls_cert, tls_key, PEER_CA] {
            directory.write(name, &directory.read(name)?.unwrap_or_default())?;
        }
        let mut text = format!("name = \"{}\"\n{membership}", self.name());
        for (listener, port) in [("api", 7400), ("device", 7401), ("peer", 7402)] {
            text += &format!("advertise_{listener}_addr = \"{}:{port}\"\n", self.host);
        }
        text += "# Health checks and metrics need no credentials, so only this machine can reach them.\n";
        text += "http_addr = \"127.0.0.1:7403\"\n";
        let files = [
            ("tls_cert", tls_cert),
            ("tls_key", tls_key),
            ("peer_cert", peer_cert),
            ("peer_key", peer_key),
            ("peer_ca", PEER_CA),
            ("access", ACCESS),
        ];
        for (setting, name) in files {
            text += &format!("{setting} = {}\n", Value::from(directory.file(name).display().to_string()));
        }
        directory.write(SETTINGS, &text)?;
        self.check().inspect_err(|_| drop(fs::remove_file(directory.file(SETTINGS))))
    }

    fn check(&self) -> Result<(), CliError> {
        let problems = NextStart::inspect(&self.directory.settings()?, SystemTime::now()).problems;
        if problems.is_empty() { Ok(()) } else { Err(CliError::Usage(problems.join("; "))) }
    }

    pub(super) async fn start(&self) -> Result<(), CliError> {
        let directory = &self.directory;
        let shown = |name| directory.file(name).display().to_string();
        let state = if self.no_start {
            format!("start it with: rollcall serve --config {}", shell_words::quote(&shown(SETTINGS)))
        } else {
            if lookup_host((self.host.as_str(), 0)).await.is_err() {
                output::print_stderr(&format!(
                    "rollcall: warning: {} does not resolve: check the name and its DNS record",
                    self.host
                ));
            }
            start_service().await?;
            self.wait_until_ready().await?;
            // With this setting, a node that has lost its disk would create a second cluster.
            if let Some(text) = directory.read(SETTINGS)?.filter(|text| text.contains(BOOTSTRAP)) {
                directory.write(SETTINGS, &text.replace(BOOTSTRAP, ""))?;
            }
            "ready".to_owned()
        };
        let context = directory.context()?;
        Contexts::update(|saved| {
            saved.contexts.insert(self.host.clone(), context);
            saved.current = Some(self.host.clone());
            Ok(())
        })?;
        Ok(output::print(&output::facts([
            ("node", self.name().to_owned()),
            ("state", state),
            ("console", format!("https://{}:7400/", self.host)),
            ("token", format!("in {}", shown(ADMIN_TOKEN))),
            ("CA", if directory.has(CA) { format!("in {}", shown(CA)) } else { "public".to_owned() }),
            ("context", format!("{}, now current for this user", self.host)),
        ]))?)
    }

    async fn wait_until_ready(&self) -> Result<(), CliError> {
        let node = LocalNode::configured_by(self.directory.file(SETTINGS));
        let mut cause = "it does not respond".to_owned();
        let poll = async {
            loop {
                cause = match node.ask(Method::GET, "/readyz").await {
                    Ok((200, _)) => return,
                    Ok((_, lines)) => lines.all().await.join("; "),
                    Err(error) => CliError::from(error).to_string(),
                };
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(READY_TIMEOUT, poll).await.is_ok() {
            return Ok(());
        }
        let message = format!(
            "the node is not ready after {READY_TIMEOUT:?}: {cause}\nRead `journalctl -u rollcall`, check \
             that all nodes can reach each other's port 7402, and run this command again."
        );
        Err(CliError::Local(Exit::Unreachable, message))
    }
}

async fn start_service() -> Result<(), CliError> {
    let cause = match Command::new("systemctl").args(["enable", "--now", "rollcall"]).status().await {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    Err(CliError::Io(format!(
        "`systemctl enable --now rollcall` failed ({cause}); without systemd, use --no-start"
    )))
}
