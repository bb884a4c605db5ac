//! `rollcall token`: manages static tokens. Secrets are generated here, and nodes store only their hashes.

use std::{
    fs::{self, OpenOptions},
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use clap::{Args, Subcommand};
use rollcall_proto::api::{
    self, CreateTokenRequest, ListTokensRequest, Permission, RevokeTokenRequest, RotateTokenRequest,
    cluster_service_client::ClusterServiceClient,
};
use rollcall_server::access::check_token_name;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tonic::{Code, Status};

use super::{
    CliError,
    access::{Common, warn_of_down_nodes},
    output::{self, Format},
    whoami,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall token create shop --may invoke,read --group demo --action '*' --out shop.token",
    "rollcall token list",
    "rollcall token rotate shop --keep-previous 1h --out shop-2.token",
    "rollcall token revoke shop",
    "rollcall token make admin --out admin.token",
];

#[derive(Debug, Subcommand)]
pub enum Token {
    /// Create a token for the whole cluster, with its permissions.
    Create(Create),
    /// List the tokens, including those in the access rules.
    List(Common),
    /// Give a token a new secret on all nodes.
    ///
    /// The token keeps its permissions. It may come from the access rules, or be revoked.
    Rotate(Rotate),
    /// Revoke a token on all nodes, and end its connections.
    Revoke {
        /// Name of the token, which may come from the access rules
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        common: Common,
    },
    /// Generate a token without a cluster, and print its entry for the access rules file.
    Make(Secret),
}

/// The arguments of the commands that generate a secret.
#[derive(Debug, Args)]
pub struct Secret {
    /// Name of the token's owner, whose identity is `token:NAME`
    #[arg(value_name = "NAME")]
    name: String,
    /// Write the token to this new file, readable only by its owner
    #[arg(long, value_name = "PATH")]
    out: PathBuf,
}

/// Arguments of `rollcall token create`.
#[derive(Debug, Args)]
pub struct Create {
    #[command(flatten)]
    secret: Secret,
    /// Role of the access rules to grant (repeatable)
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// Operations to allow, separated by commas
    #[arg(long, value_name = "VERBS", value_delimiter = ',', requires = "groups")]
    #[arg(value_parser = ["invoke", "read", "watch", "administer", "attach", "call"])]
    may: Vec<String>,
    /// Namespace for --may, or a prefix followed by `*` (repeatable)
    #[arg(
        id = "namespace",
        short,
        long,
        value_name = "NAMESPACE",
        default_value = "default",
        requires = "may"
    )]
    namespaces: Vec<String>,
    /// Group for --may, or a prefix followed by `*` (repeatable)
    #[arg(long = "group", value_name = "GROUP", requires = "may")]
    groups: Vec<String>,
    /// Action that `invoke` or `call` allows, or a prefix followed by `*` (repeatable)
    #[arg(long = "action", value_name = "ACTION", requires = "may")]
    actions: Vec<String>,
    /// Limit `invoke` to this device, or to a prefix followed by `*` (repeatable)
    #[arg(long = "invoke-device", value_name = "DEVICE", requires = "may")]
    invoke_devices: Vec<String>,
    /// Device as which `attach` may connect, or a prefix followed by `*` (repeatable)
    #[arg(long = "attach-device", value_name = "DEVICE", requires = "may")]
    devices: Vec<String>,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall token rotate`.
#[derive(Debug, Args)]
pub struct Rotate {
    #[command(flatten)]
    secret: Secret,
    /// Accept the current secret for this long, up to 30days [default: refuse it immediately]
    #[arg(long, value_name = "DURATION", value_parser = rollcall_transport::duration_text::parse)]
    keep_previous: Option<Duration>,
    #[command(flatten)]
    common: Common,
}

/// The prefix of every token, which makes a leaked token easy to recognise.
const PREFIX: &str = "rollcall_";

pub(crate) fn generate() -> String {
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()))
}

/// Formats the entry that declares `token` in the access rules.
pub(crate) fn entry(name: &str, token: &str) -> String {
    format!("[[tokens]]\nname = \"{name}\"\nsha256 = \"{:x}\"", Sha256::digest(token))
}

/// Writes a secret to a new file that only its owner may read.
pub(crate) fn write_secret(path: &Path, secret: &str) -> Result<(), CliError> {
    let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let written = opened.and_then(|mut file| writeln!(file, "{secret}"));
    written.map_err(|error| CliError::Io(format!("cannot write {}: {error}", path.display())))
}

impl Token {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::Create(create) => create.run().await,
            Self::Rotate(rotate) => rotate.run().await,
            Self::List(common) => {
                let mut client = ClusterServiceClient::new(common.nodes.connect().await?);
                let tokens = client.list_tokens(ListTokensRequest {}).await?.into_inner().tokens;
                Ok(match common.output.output {
                    Format::Json => output::print_json(&tokens.iter().map(as_json).collect::<Value>()),
                    Format::Text => output::print(&table(&tokens)),
                }?)
            }
            Self::Revoke { name, common } => {
                let mut client = ClusterServiceClient::new(common.nodes.connect().await?);
                let done = client.revoke_token(RevokeTokenRequest { name: bare(&name) }).await?.into_inner();
                show(&common, done.token, &done.down_nodes)
            }
            Self::Make(Secret { name, out }) => {
                check_token_name(&name)
                    .map_err(|problem| CliError::Usage(format!("a token name {problem}")))?;
                let token = generate();
                write_secret(&out, &token)?;
                Ok(output::print(&entry(&name, &token))?)
            }
        }
    }
}

impl Create {
    async fn run(self) -> Result<(), CliError> {
        let Self { secret, roles, may, namespaces, groups, actions, invoke_devices, devices, common } = self;
        let rule = Permission { may, namespaces, groups, actions, devices, invoke_devices };
        let rules = Vec::from_iter(Some(rule).filter(|rule| !rule.may.is_empty()));
        let mut client = ClusterServiceClient::new(common.nodes.connect().await?);
        let request =
            CreateTokenRequest { name: bare(&secret.name), sha256: secret.generate()?, roles, rules };
        let done = client.create_token(request).await.map_err(|status| secret.failed(status))?.into_inner();
        show(&common, done.token, &done.down_nodes)
    }
}

impl Rotate {
    async fn run(self) -> Result<(), CliError> {
        let Self { secret, keep_previous, common } = self;
        let keep_previous = keep_previous.map(prost_types::Duration::try_from).transpose();
        let keep_previous =
            keep_previous.map_err(|error| CliError::Usage(format!("--keep-previous: {error}")))?;
        let mut client = ClusterServiceClient::new(common.nodes.connect().await?);
        let request =
            RotateTokenRequest { name: bare(&secret.name), sha256: secret.generate()?, keep_previous };
        let done = client.rotate_token(request).await.map_err(|status| secret.failed(status))?.into_inner();
        show(&common, done.token, &done.down_nodes)
    }
}

impl Secret {
    /// Writes a new secret and returns its hash. It is written before the request is sent, so that a
    /// lost response cannot lose a secret that the cluster has stored.
    fn generate(&self) -> Result<Bytes, CliError> {
        let token = generate();
        write_secret(&self.out, &token)?;
        Ok(Sha256::digest(token).to_vec().into())
    }

    /// Removes the file, unless the failed request may have stored its secret.
    fn failed(&self, status: Status) -> CliError {
        use Code::*;
        let is_refused = matches!(
            status.code(),
            InvalidArgument
                | NotFound
                | AlreadyExists
                | FailedPrecondition
                | ResourceExhausted
                | PermissionDenied
                | Unauthenticated
                | Unimplemented
        );
        if !is_refused || fs::remove_file(&self.out).is_err() {
            let path = self.out.display();
            output::print_stderr(&format!(
                "rollcall: {path} may hold a valid secret: check with `rollcall whoami --token-file {path}`"
            ));
        }
        status.into()
    }
}

/// Accepts a token's identity, as logs show it, in place of its name.
fn bare(name: &str) -> String {
    name.strip_prefix("token:").unwrap_or(name).to_owned()
}

fn show(common: &Common, token: Option<api::Token>, down_nodes: &[String]) -> Result<(), CliError> {
    warn_of_down_nodes(down_nodes);
    let token = token.unwrap_or_default();
    Ok(match common.output.output {
        Format::Json => output::print_json(&as_json(&token)),
        Format::Text => output::print(&table(&[token])),
    }?)
}

fn table(tokens: &[api::Token]) -> String {
    let row = |token: &api::Token| {
        let state = match token.previous_expire_time {
            _ if token.revoked => "revoked".to_owned(),
            Some(until) => format!("valid, also the previous secret until {until}"),
            None => "valid".to_owned(),
        };
        let rule = |rule: &Permission| {
            let cells =
                whoami::HEADER.into_iter().zip(whoami::row(rule)).filter(|(_, cell)| !cell.is_empty());
            cells.map(|(field, cell)| format!("{field}={cell}")).collect::<Vec<_>>().join(" ")
        };
        [
            token.name.clone(),
            state,
            if token.stored { "cluster" } else { "access rules" }.to_owned(),
            token.roles.join(","),
            token.rules.iter().map(rule).collect::<Vec<_>>().join("; "),
        ]
    };
    output::table(["name", "state", "source", "roles", "own rules"], tokens.iter().map(row))
}

fn as_json(token: &api::Token) -> Value {
    json!({
        "name": token.name,
        "stored": token.stored,
        "revoked": token.revoked,
        "roles": token.roles,
        "rules": token.rules.iter().map(whoami::rule_json).collect::<Value>(),
        "update_time": token.update_time.map(|at| at.to_string()),
        "previous_expire_time": token.previous_expire_time.map(|at| at.to_string()),
    })
}
