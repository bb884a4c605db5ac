//! Flags for the CLI's credentials and trusted CAs.

use std::path::PathBuf;

use clap::Args;
use rollcall_server::config::{Environment, value::whole_path};
use rollcall_transport::{Access, AccessFiles, IdentityFiles};

use super::CliError;

/// The heading of these flags in `--help`.
const ACCESS: &str = "Access";

#[derive(Debug, Clone, Args)]
pub(super) struct CredentialArgs {
    /// PEM file with the CA certificates to trust for https:// addresses [default: system roots]
    /// [env: ROLLCALL_CA]
    #[arg(long, value_name = "PATH", help_heading = ACCESS)]
    ca: Option<PathBuf>,
    /// PEM file with the client certificate [env: ROLLCALL_CERT]
    #[arg(long, value_name = "PATH", help_heading = ACCESS)]
    cert: Option<PathBuf>,
    /// PEM file with the client certificate's private key [env: ROLLCALL_KEY]
    #[arg(long, value_name = "PATH", help_heading = ACCESS)]
    key: Option<PathBuf>,
    /// File containing the access token [env: ROLLCALL_TOKEN_FILE]
    #[arg(long, value_name = "PATH", help_heading = ACCESS)]
    token_file: Option<PathBuf>,
}

impl CredentialArgs {
    /// Loads the credential files.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid.
    pub(super) fn load(&self) -> Result<Access, CliError> {
        Access::load(self.files(&Environment::of_process())?)
            .map_err(|error| CliError::Usage(error.to_string()))
    }

    /// Resolves the file paths. Flags take precedence over environment variables.
    pub(super) fn files(&self, environment: &Environment) -> Result<AccessFiles, CliError> {
        let file = |flag: &Option<PathBuf>, variable: &str| match (flag, environment.variable(variable)) {
            (Some(path), _) => Ok(Some(path.clone())),
            (None, Some(path)) => whole_path(path.as_ref())
                .map(|path| Some(path.to_owned()))
                .map_err(|bad| CliError::Usage(format!("{variable} = `{path}`: {bad}"))),
            (None, None) => Ok(None),
        };
        let identity = match (file(&self.cert, "ROLLCALL_CERT")?, file(&self.key, "ROLLCALL_KEY")?) {
            (Some(certificate), Some(key)) => Some(IdentityFiles { certificate, key }),
            (None, None) => None,
            _ => {
                let message = "a certificate and its key go together: set both --cert and --key (or \
                             ROLLCALL_CERT and ROLLCALL_KEY)";
                return Err(CliError::Usage(message.to_owned()));
            }
        };
        let ca = file(&self.ca, "ROLLCALL_CA")?;
        Ok(AccessFiles { ca, identity, token: file(&self.token_file, "ROLLCALL_TOKEN_FILE")? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(variables: &[(&str, &str)]) -> Result<AccessFiles, String> {
        let variables = variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let environment = Environment { variables, ..Environment::default() };
        let flags = CredentialArgs { ca: Some("flag.pem".into()), cert: None, key: None, token_file: None };
        flags.files(&environment).map_err(|error| error.to_string())
    }

    #[test]
    fn env_vars_are_trimmed_and_empty_ones_ignored() {
        let written =
            [("ROLLCALL_CA", "variable.pem"), ("ROLLCALL_CERT", ""), ("ROLLCALL_TOKEN_FILE", "token\n")];
        let files = files(&written).unwrap();
        assert_eq!((files.ca, files.token), (Some("flag.pem".into()), Some("token".into())));
        assert!(files.identity.is_none());
    }

    #[test]
    fn cert_without_key_and_unexpanded_tilde_are_rejected() {
        assert!(files(&[("ROLLCALL_CERT", "me.pem")]).unwrap_err().contains("go together"));
        assert!(files(&[("ROLLCALL_TOKEN_FILE", "~/token")]).unwrap_err().contains("ROLLCALL_TOKEN_FILE"));
    }
}
