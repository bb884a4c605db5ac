//! `rollcall enrol`: issues the tokens with which devices enrol their keys, and lists and revokes
//! tokens and keys.

mod passwords;

use std::{convert::Infallible, path::PathBuf, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use clap::{Args, Subcommand};
use rollcall_proto::api::{Enrolment, InviteDeviceRequest, ListEnrolmentsRequest, RevokeEnrolmentRequest};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{
    CliError,
    devices::Common,
    output::{self, Format},
    pages,
    token::write_secret,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall enrol token phone-1 --group sign --ttl 1h --out phone-1.token",
    "rollcall enrol token 'phone-*' --group sign --group 'print*' --uses 50 --ttl 7days",
    "rollcall enrol passwords ids.txt --server http://127.0.0.1:7401 --enrol-token-file fleet.token --out passwords.csv",
    "rollcall enrol list",
    "name=$(rollcall enrol token phone-2 --group sign | sed -n 's/^name *//p') && rollcall enrol revoke --token-name $name",
    "rollcall enrol revoke phone-1",
];

#[derive(Debug, Subcommand)]
pub enum Enrol {
    /// Issue an enrolment token for a device or a fleet.
    ///
    /// A device uses the token to enrol its own key. From then on, only the holder of that key
    /// can attach as the device.
    Token(Token),
    /// Generate and enrol a password for each device in a list, such as MQTT devices.
    ///
    /// The passwords are written to a file before they are enrolled. If the command fails, run it
    /// again with the same files to continue.
    Passwords(passwords::Passwords),
    /// List enrolled devices and tokens.
    List(List),
    /// Revoke a device's key and end its session, or revoke a token.
    ///
    /// Revoking a token does not affect the devices that have enrolled with it.
    Revoke(Revoke),
}

/// Arguments of `rollcall enrol token`.
#[derive(Debug, Args)]
pub struct Token {
    /// Id of the device, or a prefix followed by `*` to let the device choose an id that is not
    /// enrolled yet
    device: String,
    /// Group that the device may join, or a prefix followed by `*` (repeatable)
    #[arg(long = "group", value_name = "GROUP", required = true)]
    groups: Vec<String>,
    /// How many devices may enrol with the token. More than 1 requires a prefix as the device id
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    uses: u32,
    /// How long the token is valid (1s to 365days)
    #[arg(long, value_name = "DURATION", value_parser = rollcall_transport::duration_text::parse, default_value = "1day")]
    ttl: Duration,
    /// Write the token to this new file, readable only by its owner [default: print the token]
    #[arg(long, value_name = "PATH")]
    out: Option<PathBuf>,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall enrol list`.
#[derive(Debug, Args)]
pub struct List {
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall enrol revoke`.
#[derive(Debug, Args)]
#[group(id = "what", required = true, multiple = false, args = ["device", "token"])]
pub struct Revoke {
    /// Id of the device whose key to revoke
    device: Option<String>,
    /// Name of the token to revoke, as shown by `rollcall enrol list`, or the token itself
    #[arg(long = "token-name", value_name = "NAME", value_parser = token_name)]
    token: Option<String>,
    #[command(flatten)]
    common: Common,
}

impl Enrol {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::Token(token) => token.run().await,
            Self::Passwords(passwords) => passwords.run().await,
            Self::List(list) => list.run().await,
            Self::Revoke(revoke) => revoke.run().await,
        }
    }
}

impl Token {
    async fn run(self) -> Result<(), CliError> {
        let ttl = prost_types::Duration::try_from(self.ttl)
            .map_err(|error| CliError::Usage(format!("--ttl: {error}")))?;
        if ["{serial}", "{machine_id}", "{hostname}"]
            .iter()
            .any(|placeholder| self.device.contains(placeholder))
        {
            let advice = "only the agent expands placeholders: use a prefix such as 'pi-*' as the device id";
            return Err(CliError::Usage(advice.to_owned()));
        }
        let request = InviteDeviceRequest {
            namespace: self.common.namespace.clone(),
            device_id: self.device,
            groups: self.groups,
            ttl: Some(ttl),
            max_uses: self.uses,
        };
        let mut client = self.common.client().await?;
        let made = client.invite_device(request).await?.into_inner();
        let enrolment = made.enrolment.unwrap_or_default();
        // The token cannot be retrieved again, so print it if the file cannot be written.
        let shown = match &self.out {
            None => made.token.clone(),
            Some(path) => match write_secret(path, &made.token) {
                Ok(()) => format!("in {}", path.display()),
                Err(error) => {
                    output::print_stderr(&format!("rollcall: {error}"));
                    made.token.clone()
                }
            },
        };
        match self.common.form() {
            Format::Json => {
                let mut document = as_json(&enrolment);
                document["token"] = shown.into();
                output::print_json(&document)?;
            }
            Format::Text => output::print(&output::facts([
                ("device", enrolment.device_id.clone()),
                ("groups", enrolment.groups.join(",")),
                ("name", enrolment.token_id.clone()),
                ("uses", self.uses.to_string()),
                ("expires", enrolment.expire_time.map(|at| at.to_string()).unwrap_or_default()),
                ("token", shown),
            ]))?,
        }
        Ok(())
    }
}

impl List {
    async fn run(self) -> Result<(), CliError> {
        let common = self.common;
        let mut client = common.client().await?;
        let request = ListEnrolmentsRequest {
            namespace: common.namespace.clone(),
            page_size: pages::size(None),
            ..ListEnrolmentsRequest::default()
        };
        let enrolments = pages::read(None, async |page_token| {
            let request = ListEnrolmentsRequest { page_token, ..request.clone() };
            let page = client.list_enrolments(request).await?.into_inner();
            Ok((page.enrolments, page.next_page_token))
        })
        .await?;
        match common.form() {
            Format::Json => {
                let enrolments: Vec<Value> = enrolments.iter().map(as_json).collect();
                output::print_json(&json!({ "enrolments": enrolments }))?;
            }
            Format::Text => {
                let time =
                    |at: Option<prost_types::Timestamp>| at.map(|at| at.to_string()).unwrap_or_default();
                let row = |it: &Enrolment| {
                    let groups = it.groups.join(",");
                    [
                        it.device_id.clone(),
                        groups,
                        time(it.enrol_time),
                        time(it.expire_time),
                        it.token_id.clone(),
                        max_uses(it).map(|max| format!("{} of {max}", it.uses)).unwrap_or_default(),
                    ]
                };
                let header = ["device", "groups", "key since", "token until", "token", "used"];
                output::print(&output::table(header, enrolments.iter().map(row)))?;
            }
        }
        Ok(())
    }
}

impl Revoke {
    async fn run(self) -> Result<(), CliError> {
        let request = RevokeEnrolmentRequest {
            namespace: self.common.namespace.clone(),
            device_id: self.device.clone().unwrap_or_default(),
            token_id: self.token.clone().unwrap_or_default(),
        };
        let done = self.common.client().await?.revoke_enrolment(request).await?.into_inner();
        super::access::warn_of_down_nodes(&done.down_nodes);
        match self.common.form() {
            Format::Json => output::print_json(&json!({
                "device_id": self.device,
                "token_id": self.token,
                "index": done.index,
                "cluster_id": done.cluster_id,
            }))?,
            Format::Text => {
                let what = self.device.or(self.token).unwrap_or_default();
                output::print_line(&format!("{what}: revoked"))?;
            }
        }
        Ok(())
    }
}

/// Converts a secret token to its name, so that it is neither sent nor printed.
fn token_name(text: &str) -> Result<String, Infallible> {
    if !text.starts_with("rollcall_enrol_") {
        return Ok(text.to_owned());
    }
    Ok(Sha256::digest(text.trim())[..8].iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Returns `None` for an enrolled device.
fn max_uses(enrolment: &Enrolment) -> Option<u32> {
    enrolment.enrol_time.is_none().then_some(enrolment.max_uses)
}

fn as_json(enrolment: &Enrolment) -> Value {
    json!({
        "namespace": enrolment.namespace,
        "device_id": enrolment.device_id,
        "groups": enrolment.groups,
        "token_id": enrolment.token_id,
        "expire_time": enrolment.expire_time.map(|at| at.to_string()),
        "enrol_time": enrolment.enrol_time.map(|at| at.to_string()),
        "public_key": STANDARD.encode(&enrolment.public_key),
        "max_uses": max_uses(enrolment),
        "uses": max_uses(enrolment).map(|_| enrolment.uses),
    })
}
