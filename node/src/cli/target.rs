//! Decides which cluster a command talks to, with which credentials and in which namespace.
//!
//! The addresses come from the first of: `--addr` or `--context`; `ROLLCALL_ADDR` or
//! `ROLLCALL_CONTEXT`; the current context; the local default. A context is used only if it
//! supplies the addresses, so its credentials never reach an address from another source. Within a
//! context, flags and then variables override the CA, the credentials and the namespace.

use rollcall_server::config::{Environment, table::ADDR_VARIABLE};

use super::{
    CliError,
    contexts::{Context, Contexts},
    credentials::{CredentialArgs, Credentials},
};

pub(super) const CONTEXT_VARIABLE: &str = "ROLLCALL_CONTEXT";
const NAMESPACE_VARIABLE: &str = "ROLLCALL_NAMESPACE";
const DEFAULT_ADDRESS: &str = "http://127.0.0.1:7400";

/// The resolved connection settings.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) addresses: Vec<String>,
    pub(super) origin: Origin,
    pub(super) credentials: Credentials,
    /// The namespace to use if `--namespace` is not given.
    pub(super) namespace: Option<String>,
}

/// The source of a target's addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Origin {
    /// `--addr` or `ROLLCALL_ADDR`.
    Given,
    /// The context with this name.
    Context(String),
    Default,
}

/// The connection flags of a command line.
#[derive(Clone, Copy)]
pub(super) struct Flags<'a> {
    pub(super) addr: &'a [String],
    pub(super) context: Option<&'a str>,
    pub(super) credentials: &'a CredentialArgs,
}

impl Target {
    /// Combines the flags, the variables and the saved contexts. `saved` is called only if the
    /// addresses are not given.
    ///
    /// # Errors
    /// Fails if the sources contradict each other, or if the context does not exist.
    pub(super) fn resolve<'a>(
        flags: Flags<'_>,
        environment: &Environment,
        saved: impl FnOnce() -> Result<&'a Contexts, CliError>,
    ) -> Result<Self, CliError> {
        let flag_addresses = addresses(flags.addr.iter().map(String::as_str));
        if flag_addresses.is_empty() && !flags.addr.is_empty() {
            return Err(CliError::Usage("--addr contains no address".to_owned()));
        }
        let variable_addresses =
            addresses(environment.variable(ADDR_VARIABLE).unwrap_or_default().split(','));
        // Credentials in variables belong to the cluster in `ROLLCALL_ADDR`, if that is set.
        let no_variables = Environment::default();
        let is_other_cluster = flags.context.is_some() && !variable_addresses.is_empty();
        let credential_variables = if is_other_cluster { &no_variables } else { environment };

        let only_at = |addr| Context { addr, ..Context::default() };
        let (origin, context) = match (flags.context, environment.variable(CONTEXT_VARIABLE)) {
            _ if !flag_addresses.is_empty() => (Origin::Given, only_at(flag_addresses)),
            (None, None) if !variable_addresses.is_empty() => (Origin::Given, only_at(variable_addresses)),
            (None, Some(_)) if !variable_addresses.is_empty() => {
                return Err(CliError::Usage(format!(
                    "both {ADDR_VARIABLE} and {CONTEXT_VARIABLE} are set: unset one, or choose the cluster \
                     with --addr or --context"
                )));
            }
            (Some(name), _) | (None, Some(name)) => {
                (Origin::Context(name.to_owned()), saved()?.get(name)?.clone())
            }
            (None, None) => {
                let saved = saved()?;
                match &saved.current {
                    Some(name) => (Origin::Context(name.clone()), saved.get(name)?.clone()),
                    None => (Origin::Default, only_at(vec![DEFAULT_ADDRESS.to_owned()])),
                }
            }
        };
        context.addr.iter().try_for_each(|address| refuse_secrets(address))?;
        Ok(Self {
            credentials: flags.credentials.resolve(credential_variables, &context)?,
            namespace: environment.variable(NAMESPACE_VARIABLE).map(str::to_owned).or(context.namespace),
            addresses: context.addr,
            origin,
        })
    }
}

/// Checks that `address` has no user information or query. Nodes ignore both, and errors quote addresses.
pub(super) fn refuse_secrets(address: &str) -> Result<(), CliError> {
    if !address.contains(['@', '?']) {
        return Ok(());
    }
    Err(CliError::Usage(format!(
        "the address {} must not have a user, password or query: pass a token with --token-file",
        rollcall_transport::redact_url(address)
    )))
}

/// Trims the addresses and drops the empty ones.
pub(super) fn addresses<'a>(written: impl Iterator<Item = &'a str>) -> Vec<String> {
    written.map(str::trim).filter(|address| !address.is_empty()).map(String::from).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{client::Nodes, credentials::Token};

    const SAVED: &str = r#"
        current = "test"
        contexts.test = { addr = ["http://test"] }
        contexts.prod = { addr = ["https://prod"], ca = "/ca", token_file = "/prod", namespace = "shop" }
    "#;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        nodes: Nodes,
    }

    /// Resolves `line`, in which `NAME=VALUE` sets the variable `ROLLCALL_NAME`. Returns the
    /// address, CA, token and namespace.
    fn resolved(line: &str) -> Result<String, String> {
        let (variables, flags): (Vec<_>, Vec<_>) =
            line.split_whitespace().partition(|word| word.contains('='));
        let variables = variables.iter().filter_map(|variable| variable.split_once('='));
        let variables =
            variables.map(|(name, value)| (format!("ROLLCALL_{name}"), value.to_owned())).collect();
        let environment = Environment { variables, ..Environment::default() };
        let line =
            Line::try_parse_from(["rollcall"].into_iter().chain(flags)).map_err(|it| it.to_string())?;
        let saved: Contexts = toml::from_str(SAVED).unwrap();
        let target =
            Target::resolve(line.nodes.flags(), &environment, || Ok(&saved)).map_err(|it| it.to_string())?;
        let ca = target.credentials.ca.map(|path| path.display().to_string());
        let token = target.credentials.token.map(|token| match token {
            Token::File(path) => path.display().to_string(),
            Token::Variable(_) => "variable".to_owned(),
        });
        let [ca, token, namespace] = [ca, token, target.namespace].map(|it| it.unwrap_or("-".to_owned()));
        Ok(format!("{} {ca} {token} {namespace}", target.addresses.join(",")))
    }

    #[test]
    fn flags_override_variables_and_variables_override_the_context() {
        for (line, expected) in [
            ("", "http://test - - -"),
            ("CONTEXT=prod", "https://prod /ca /prod shop"),
            ("CONTEXT=prod --context test", "http://test - - -"),
            ("CONTEXT=prod TOKEN=t NAMESPACE=lab", "https://prod /ca variable lab"),
            ("CONTEXT=prod TOKEN=t --token-file mine --ca own", "https://prod own mine shop"),
            ("ADDR=a --addr b", "b - - -"),
        ] {
            assert_eq!(resolved(line).as_deref(), Ok(expected), "{line}");
        }
    }

    #[test]
    fn credentials_stay_with_their_cluster() {
        for (line, expected) in [
            ("CONTEXT=prod --addr other", "other - - -"),
            ("ADDR=other", "other - - -"),
            ("ADDR=other TOKEN=t CA=own --context test", "http://test - - -"),
            // A token takes precedence on the node, so it would override the certificate.
            ("--context prod --cert c --key k", "https://prod /ca - shop"),
        ] {
            assert_eq!(resolved(line).as_deref(), Ok(expected), "{line}");
        }
    }

    #[test]
    fn contradictory_sources_are_rejected() {
        for (line, expected) in [
            ("--context prod --addr other", "cannot be used with"),
            ("CONTEXT=prod ADDR=other", "both ROLLCALL_ADDR and ROLLCALL_CONTEXT"),
            ("TOKEN=t TOKEN_FILE=f", "both ROLLCALL_TOKEN and ROLLCALL_TOKEN_FILE"),
            ("--context prdo", "did you mean `prod`?"),
        ] {
            let error = resolved(line).expect_err(line);
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
