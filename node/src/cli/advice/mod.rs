//! Finds the cause of a failed command with follow-up requests, and suggests the next step.
//!
//! Nodes report failures tersely, so that they reveal nothing to a caller who may not see it. The
//! follow-up requests use the command's own credentials, so the advice contains only what the user
//! could have listed. If they fail or take too long, the original error is printed unchanged.

pub(super) mod names;

use clap::{ArgMatches, Command, FromArgMatches};
use futures::future::join_all;
use rollcall_proto::{
    api::{Permission, WhoAmIResponse},
    control::escape,
};
use tokio::time::timeout;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use self::names::Names;
use super::{
    CliError, Exit,
    client::Nodes,
    exit::{DEFAULT_PORTS, Failure},
    limits::ADVICE_TIMEOUT,
    login::Store,
    permissions, spelling,
    target::{Origin, Target},
};

/// The cluster and the names that a command was given.
#[derive(Debug)]
pub(super) struct Subject {
    nodes: Nodes,
    namespace: String,
    group: Option<String>,
    action: Option<String>,
    device: Option<String>,
}

impl Subject {
    /// Reads the arguments of the innermost subcommand. Returns `None` if it does not connect to a
    /// cluster.
    pub(super) fn of(command: &Command, matches: &ArgMatches) -> Option<Self> {
        if let Some((name, matches)) = matches.subcommand() {
            return Self::of(command.find_subcommand(name)?, matches);
        }
        command.get_arguments().find(|arg| arg.get_id() == "context")?;
        let text = |id| matches.try_get_one::<String>(id).ok().flatten().filter(|it| !it.is_empty()).cloned();
        Some(Self {
            nodes: Nodes::from_arg_matches(matches).ok()?,
            namespace: text("namespace").unwrap_or_default(),
            group: text("group").filter(|group| group != "*"),
            action: text("action"),
            device: text("device"),
        })
    }

    /// Returns the namespace from `ROLLCALL_NAMESPACE` or the context. Errors are left for the
    /// command to report when it connects.
    pub(super) fn default_namespace(&self) -> Option<String> {
        self.nodes.target().ok()?.namespace
    }

    /// Returns the saved sign-in whose token the command uses, if there is one.
    pub(super) fn sign_in(&self) -> Option<Store> {
        Store::of_token_file(&self.nodes.target().ok()?.credentials.files().token?)
    }

    /// Adds the cause and the next step to `error`, if they can be determined. The exit code stays
    /// the same.
    pub(super) async fn explain(&self, error: CliError) -> CliError {
        let text = match &error {
            CliError::Answer(_) | CliError::Call(_) => {
                timeout(ADVICE_TIMEOUT, Box::pin(self.explain_refusal(&error))).await.ok().flatten()
            }
            _ if error.exit() == Exit::Unreachable => {
                self.source_of_addresses().map(|source| format!("{error}\n  {source}"))
            }
            _ => None,
        };
        match text {
            Some(text) => CliError::Local(error.exit(), text),
            None => error,
        }
    }

    fn source_of_addresses(&self) -> Option<String> {
        match self.nodes.target().ok()?.origin {
            Origin::Context(name) => {
                Some(format!("The addresses come from the context `{}`.", escape(&name)))
            }
            Origin::Given | Origin::Default => None,
        }
    }

    async fn explain_refusal(&self, error: &CliError) -> Option<String> {
        let failure = Failure::of(error)?;
        let target = self.nodes.target().ok()?;
        let names = async || Names::connect(&self.nodes, &self.namespace).await;
        let (group, device) = (self.group.as_deref(), failure.detail("device_id"));
        let hint = match (failure.code, failure.reason.as_str()) {
            (Code::NotFound, "NO_DEVICE") => names().await?.unknown_device(device?, None).await,
            (_, "NO_DEVICE") => names().await?.group_without_devices(group?).await?,
            (_, "NOT_CONNECTED") => names().await?.unavailable_device(device?, group).await?,
            (_, "DEADLINE") => {
                // The failure names no device if the client's own timer has ended the call.
                let device = device.or(self.device.as_deref())?;
                names().await?.unhealthy_device(device, group).await?
            }
            (_, "ACTION_UNKNOWN") => {
                names().await?.unknown_action(self.action.as_ref()?, group, device).await?
            }
            (Code::Unauthenticated, _) => rejected_credentials(&target),
            (Code::Unimplemented, _) => return self.wrong_port(&target).await,
            // Nodes check permissions before they look up the method, also on the wrong port.
            (Code::PermissionDenied, "" | "PERMISSION_DENIED") => {
                match permissions::who_am_i(self.nodes.connect().await.ok()?).await {
                    Ok(caller) => self.missing_permission(&caller),
                    Err(_) => return self.wrong_port(&target).await,
                }
            }
            _ => return None,
        };
        Some(format!("{failure}\n  hint: {hint}"))
    }

    /// Names the addresses that respond, but do not serve the API.
    async fn wrong_port(&self, target: &Target) -> Option<String> {
        let probes = target.addresses.iter().map(async |address| {
            let channel = self.nodes.connect_to_url(address).await.ok()?;
            let status = permissions::who_am_i(channel).await.err()?;
            (status.code() == Code::Unimplemented)
                .then(|| format!("{} is not an API port: {}", escape(address), listener(&status)))
        });
        let problems: Vec<String> = join_all(probes).await.into_iter().flatten().collect();
        (!problems.is_empty()).then(|| {
            format!("{}\n  The request was not executed.\n  hint: {DEFAULT_PORTS}", problems.join("\n  "))
        })
    }

    fn missing_permission(&self, caller: &WhoAmIResponse) -> String {
        let is_relevant =
            |rule: &&Permission| self.action.is_none() || rule.may.iter().any(|verb| verb == "invoke");
        let rules = || caller.rules.iter().filter(is_relevant);
        let misspelled = |kind: &str, typed: Option<&String>, patterns: Vec<&String>| {
            let typed = typed.filter(|typed| !permissions::matches(&patterns, Some(typed)))?;
            let suggestion =
                spelling::suggestion(typed, patterns.iter().filter(|name| !name.ends_with('*')))?;
            Some(format!("none of your permissions covers the {kind} `{}`: {suggestion}", escape(typed)))
        };
        misspelled("namespace", Some(&self.namespace), rules().flat_map(|it| &it.namespaces).collect())
            .or_else(|| misspelled("group", self.group.as_ref(), rules().flat_map(|it| &it.groups).collect()))
            .or_else(|| {
                misspelled("action", self.action.as_ref(), rules().flat_map(|it| &it.actions).collect())
            })
            .unwrap_or_else(|| {
                let place = match self.namespace.as_str() {
                    "" => String::new(),
                    namespace => format!(" in the namespace `{}`", escape(namespace)),
                };
                format!("you are {}{place}; `rollcall whoami` lists your permissions", escape(&caller.name))
            })
    }
}

/// Guesses from its response to an API request which listener is behind an address.
fn listener(status: &Status) -> &'static str {
    if status.get_details_error_info().is_some() {
        "it is a node's device port"
    } else if status.message().contains("HTTP status code") {
        "it is a node's port for health checks and metrics, or another web server"
    } else {
        "it is a node's peer or device port, or another gRPC server"
    }
}

fn rejected_credentials(target: &Target) -> String {
    let credentials = &target.credentials;
    let sent = match (&credentials.token, &credentials.identity) {
        (Some(token), _) => token.to_string(),
        (None, Some(identity)) => format!("the certificate {}", identity.certificate.display()),
        (None, None) => {
            let context = match &target.origin {
                Origin::Context(name) => format!(" (the context `{}` has none)", escape(name)),
                Origin::Given | Origin::Default => String::new(),
            };
            return format!(
                "no credentials were sent{context}: use --token-file or ROLLCALL_TOKEN, or --cert and --key, or \
                 sign in with `rollcall login`"
            );
        }
    };
    format!(
        "the node rejected {sent}: it may be expired, revoked or meant for another cluster (the node's audit \
         log has the reason)"
    )
}
