//! `rollcall login` and `rollcall logout`: sign-in through an OpenID Connect provider.
//!
//! A node lists its providers (`issuers`), and the user approves a code at one of them
//! (`provider`). The ID token becomes the context's token file, and the refresh token is saved next
//! to it (`store`). Other commands read that file like any token file, while `renewal` keeps it
//! current.

mod issuers;
mod provider;
pub(super) mod renewal;
mod session;
mod store;
mod web;

use std::path::{self, PathBuf};

use clap::Args;
use rollcall_proto::{
    api::{WhoAmIRequest, WhoAmIResponse, cluster_service_client::ClusterServiceClient},
    control::escape,
};
use rollcall_server::config::Environment;
use rollcall_transport::{Access, AccessFiles};
use tonic::{Code, Request, metadata::AsciiMetadataValue};

pub(super) use self::store::Store;
use self::{provider::Provider, session::Session};
use super::{
    CliError, Exit, client,
    contexts::Contexts,
    credentials::CredentialArgs,
    output,
    target::{Flags, Origin, Target},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] =
    &["rollcall login", "rollcall login --context prod --issuer corp", "rollcall logout"];

/// The flags that select the context.
#[derive(Debug, Args)]
struct ContextArgs {
    /// Saved context of the cluster [env: ROLLCALL_CONTEXT] [default: the current context]
    #[arg(long = "context", value_name = "NAME")]
    name: Option<String>,
    /// Accepted only so that the error can show how to save these addresses.
    #[arg(long, hide = true, value_delimiter = ',', conflicts_with = "name")]
    addr: Vec<String>,
}

/// Arguments of `rollcall login`.
#[derive(Debug, Args)]
pub struct Login {
    #[command(flatten)]
    context: ContextArgs,
    /// Name of the issuer in the access rules; required if several offer sign-in
    #[arg(long, value_name = "NAME")]
    issuer: Option<String>,
    /// PEM file with the CA certificates to trust for the identity provider [default: system roots]
    #[arg(long, value_name = "PATH")]
    issuer_ca: Option<PathBuf>,
    /// The token file to renew on behalf of another command.
    #[arg(long, hide = true, requires = "received_at")]
    renew: Option<PathBuf>,
    /// When the token to renew was received.
    #[arg(long, hide = true, requires = "renew")]
    received_at: Option<humantime::Timestamp>,
}

/// Arguments of `rollcall logout`.
#[derive(Debug, Args)]
pub struct Logout {
    #[command(flatten)]
    context: ContextArgs,
}

impl ContextArgs {
    /// Returns the name and the connection settings of the selected context.
    fn resolve(&self) -> Result<(String, Target), CliError> {
        let credentials = &CredentialArgs::default();
        let flags = Flags { addr: &self.addr, context: self.name.as_deref(), credentials };
        let target = Target::resolve(flags, &Environment::of_process(), Contexts::saved)?;
        let cause = match &target.origin {
            Origin::Context(name) => return Ok((name.clone(), target)),
            Origin::Given => "--addr and ROLLCALL_ADDR bypass contexts",
            Origin::Default => "no context is current",
        };
        Err(CliError::Usage(format!(
            "a sign-in belongs to a context, but {cause}\n  hint: select one with --context, or create one with \
             `rollcall context add NAME --addr {} --use`",
            escape(&target.addresses.join(","))
        )))
    }
}

impl Login {
    pub(super) async fn run(self) -> Result<(), CliError> {
        if let (Some(token_file), Some(received_at)) = (&self.renew, self.received_at) {
            return renewal::renew(token_file, received_at.into()).await;
        }
        let (name, target) = self.context.resolve()?;
        let context = Contexts::saved()?.get(&name)?;
        let store = Store::of_context(&name, context)?;
        if let Some(path) = context.token_file.as_ref().filter(|path| Store::of_token_file(path).is_none()) {
            return Err(CliError::Usage(format!(
                "the context `{name}` already uses the token in {}: to sign in, add a context without --token-file",
                path.display()
            )));
        }
        let access = Access::load(AccessFiles { token: None, ..target.credentials.files() })
            .map_err(|error| CliError::Usage(error.to_string()))?;
        let (address, issuers) = issuers::fetch(&target.addresses, &access).await?;
        let issuer = issuers::choose(issuers, self.issuer.as_deref())?;
        let provider = Provider::new(issuer, self.issuer_ca.map(path::absolute).transpose()?)?;

        let tokens = provider.sign_in(show_code).await?;
        let caller = identify(address, &access, &tokens.id).await?;
        let session = Session::new(provider, &tokens)?;
        let locked = store.lock().await?;
        Contexts::update(|saved| {
            let unchanged = saved.contexts.get_mut(&name).filter(|now| now.addr == context.addr);
            let changed =
                || refused(format!("the context `{name}` was changed during the sign-in: try again"));
            unchanged.ok_or_else(changed)?.token_file = Some(store.token_file().to_owned());
            locked.save(&session, Some(&tokens.id))
        })?;

        let user = match caller.display_name.as_str() {
            "" => caller.name.clone(),
            display_name => format!("{display_name} ({})", caller.name),
        };
        output::print_line(&format!("signed in to {name} as {user}"))?;
        warn_of_obstacles(&caller, &session, &target);
        Ok(())
    }
}

fn show_code(url: &str, code: &str) {
    output::print_stderr(&format!(
        "Open this page in a browser on any device:\n\n  {}\n\nEnter or confirm the code {}. Waiting for your approval...",
        escape(url),
        escape(code)
    ));
}

/// Checks that the node accepts `token`, before it replaces a sign-in that may still work.
async fn identify(address: &str, access: &Access, token: &str) -> Result<WhoAmIResponse, CliError> {
    let mut header = AsciiMetadataValue::try_from(format!("Bearer {token}"))
        .map_err(|_| refused("the identity provider's ID token is not a JWT"))?;
    header.set_sensitive(true);
    let mut request = Request::new(WhoAmIRequest {});
    request.metadata_mut().insert("authorization", header);
    match ClusterServiceClient::new(client::connect(address, access).await?).who_am_i(request).await {
        Err(status) if status.code() == Code::Unauthenticated => Err(refused(
            "the identity provider signed you in, but the node rejected its ID token (the node's audit log has the \
             reason)",
        )),
        response => Ok(response?.into_inner()),
    }
}

/// Prints the reasons why later commands may fail although the sign-in has succeeded.
fn warn_of_obstacles(caller: &WhoAmIResponse, session: &Session, target: &Target) {
    if caller.rules.is_empty() {
        output::print_stderr("warning: no access rule grants you any permission: see `rollcall whoami`");
    }
    if session.refresh_token.is_none() {
        output::print_stderr(&format!(
            "warning: the provider issued no refresh token, so this sign-in ends in {}; most providers require \
             `offline_access` in the issuer's `login.scopes`",
            humantime::format_duration(session.lifetime)
        ));
    }
    let credentials = &target.credentials;
    if !credentials.are_saved && (credentials.token.is_some() || credentials.identity.is_some()) {
        output::print_stderr(
            "warning: ROLLCALL_TOKEN, ROLLCALL_TOKEN_FILE or ROLLCALL_CERT is set, and overrides this sign-in",
        );
    }
}

impl Logout {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let (name, _) = self.context.resolve()?;
        let token_file = Contexts::saved()?.get(&name)?.token_file.as_deref();
        let Some(store) = token_file.and_then(Store::of_token_file) else {
            return Ok(output::print_line(&format!("not signed in to {name}"))?);
        };
        let locked = store.lock().await?;
        let session = store.read();
        Contexts::update(|saved| {
            if let Some(context) = saved.contexts.get_mut(&name) {
                context.token_file.take_if(|path| path == store.token_file());
            }
            locked.delete()
        })?;
        output::print_line(&format!("signed out of {name}"))?;
        let Ok(Session { provider, refresh_token: Some(token), .. }) = session else { return Ok(()) };
        let revoked = provider.revoke(&token).await;
        revoked.map_err(|error| refused(format!("the refresh token was deleted, but not revoked: {error}")))
    }
}

fn refused(message: impl Into<String>) -> CliError {
    CliError::Local(Exit::Refused, message.into())
}
