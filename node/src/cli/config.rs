//! `rollcall config`: prints the effective settings with their sources, checks whether a node
//! would start with them, and prints the webhook secrets that follow from them.

use std::{path::PathBuf, time::SystemTime};

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use rollcall_proto::api::{GetAccessRulesRequest, cluster_service_client::ClusterServiceClient};
use rollcall_server::{
    config::{
        self, AccessSource, Effective, Environment, Layers, SettingFlags, Settings, Source, WebhookSettings,
        table,
    },
    health::{NextStart, without_effect},
    webhook::WebhookTargets,
};
use serde_json::{Value, json};

use super::{
    CliError, Exit, client,
    output::{self, Format, Output},
    policy_check,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall config print --name n1 --output json",
    "rollcall config check --insecure --bootstrap-expect 1 --data-dir data",
    "echo 'voters = 5' > node.toml && rollcall config check --config node.toml --without-files --output json",
    "head -c 32 /dev/urandom | base64 > hooks.secret && rollcall config webhook-secret acme --webhook-secret hooks.secret --webhook-allow https://hooks.example.com",
];

#[derive(Debug, Subcommand)]
pub enum Config {
    /// Print the settings that `serve` would use with the same flags, and the source of each.
    Print(Print),
    /// Validate the settings, certificates and access rules without starting a node.
    ///
    /// Accepts the same flags, environment variables and configuration file as `rollcall serve`,
    /// reads the files they refer to, and prints every problem. Warns about certificates that lack
    /// an advertised address or expire within two weeks. If a cluster is named with --addr,
    /// --context or their variables, also warns if rules stored there override the local access
    /// file. Exits with code 2 if the node would not start or is misconfigured.
    Check(Check),
    /// Print the secret that verifies the webhook requests of a namespace.
    ///
    /// Accepts the same flags, environment variables and configuration file as `rollcall serve`, and
    /// reads the node's secret files. During a rotation, prints one secret per line.
    WebhookSecret(WebhookSecret),
}

/// Arguments of `rollcall config print`.
#[derive(Debug, Args)]
pub struct Print {
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    flags: SettingFlags,
}

/// Arguments of `rollcall config check`.
#[derive(Debug, Args)]
pub struct Check {
    #[command(flatten)]
    output: Output,
    /// Check only the settings, not the files they refer to
    #[arg(long)]
    without_files: bool,
    /// Also check this policy file, as far as possible without a cluster (see
    /// `rollcall groups policy apply`) [env: POLICIES_FILE]
    #[arg(long, value_name = "PATH")]
    policies: Option<PathBuf>,
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    flags: SettingFlags,
}

/// Arguments of `rollcall config webhook-secret`.
#[derive(Debug, Args)]
pub struct WebhookSecret {
    /// The namespace whose receivers need the secret
    #[arg(value_name = "NAMESPACE", value_parser = NonEmptyStringValueParser::new())]
    for_namespace: String,
    #[command(flatten)]
    flags: SettingFlags,
}

impl Config {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::Print(print) => print.run(),
            Self::Check(check) => check.run().await,
            Self::WebhookSecret(secret) => secret.run(),
        }
    }
}

impl WebhookSecret {
    fn run(self) -> Result<(), CliError> {
        let layers = Layers::gather(&self.flags, &Environment::of_process())?;
        let targets = WebhookTargets::load(&WebhookSettings::from_layers(&layers)?)
            .map_err(|error| CliError::Local(Exit::Usage, error.to_string()))?;
        let secrets = targets.signing_secrets(&self.for_namespace);
        if secrets.is_empty() {
            let message = format!(
                "these settings allow no webhooks in the namespace `{}`: pass the node's file with --config, \
                 or set `webhook_allow` and `webhook_secret`",
                self.for_namespace
            );
            return Err(CliError::Local(Exit::Usage, message));
        }
        secrets.iter().try_for_each(|secret| output::print_line(secret))?;
        Ok(())
    }
}

impl Print {
    fn run(self) -> Result<(), CliError> {
        let layers = Layers::gather(&self.flags, &Environment::of_process())?;
        output::print(&printed(&layers, self.output.output))?;
        // Print before validating, because seeing all the settings helps the user to fix an invalid
        // one.
        Settings::from_layers(&layers)?;
        Ok(())
    }
}

impl Check {
    async fn run(self) -> Result<(), CliError> {
        let NextStart { mut problems, mut warnings } = self.inspect().await;
        let from_variable = std::env::var_os("POLICIES_FILE").filter(|path| !path.is_empty());
        if let Some(path) = self.policies.clone().or(from_variable.map(PathBuf::from)) {
            match policy_check::check_file(&path) {
                Ok(policy_warnings) => warnings.extend(policy_warnings),
                Err(problem) => problems.push(problem),
            }
        }
        match self.output.output {
            Format::Json => output::print_json(&json!({ "findings": problems, "warnings": warnings }))?,
            Format::Text => {
                problems.iter().try_for_each(|problem| output::print_line(problem))?;
                warnings.iter().try_for_each(|warning| output::print_line(&format!("warning: {warning}")))?;
                if problems.is_empty() && warnings.is_empty() {
                    output::print_line("Nothing is wrong.")?;
                }
            }
        }
        if problems.is_empty() {
            return Ok(());
        }
        let message = format!(
            "a node would not start, or not work as intended, with these settings (problems found: {})",
            problems.len()
        );
        Err(CliError::Local(Exit::Usage, message))
    }

    async fn inspect(&self) -> NextStart {
        let settings = match config::validate(&self.flags, &Environment::of_process()) {
            Ok(settings) => settings,
            Err(problems) => {
                let problems = problems.iter().map(ToString::to_string).collect();
                return NextStart { problems, ..NextStart::default() };
            }
        };
        if self.without_files {
            return NextStart::default();
        }
        let mut found = NextStart::inspect(&settings, SystemTime::now());
        if let AccessSource::File(path) = &settings.security.access
            && self.nodes.is_explicit()
        {
            found.warnings.extend(match self.stored_rules().await {
                Ok(stored) => without_effect(path, &stored),
                Err(error) => Some(format!("cannot check for access rules stored in the cluster: {error}")),
            });
        }
        found
    }

    async fn stored_rules(&self) -> Result<String, CliError> {
        let mut client = ClusterServiceClient::new(self.nodes.connect().await?);
        Ok(client.get_access_rules(GetAccessRulesRequest {}).await?.into_inner().text)
    }
}

/// Formats all settings with their values and sources.
pub(super) fn printed(layers: &Layers, form: Format) -> String {
    match form {
        Format::Json => {
            let rows = table::ALL.iter().map(|setting| as_json(setting.key, &layers.get(setting)));
            format!("{:#}", Value::from(rows.collect::<Vec<_>>()))
        }
        Format::Text => {
            let rows = table::ALL.iter().map(|setting| {
                let value = layers.get(setting);
                let origin = match &value.source {
                    Source::Default => "default".to_owned(),
                    other => format!("{} {other}", other.kind()),
                };
                [setting.key.to_owned(), value.shown(), origin]
            });
            output::table(["setting", "value", "from"], rows)
        }
    }
}

fn as_json(name: &str, value: &Effective) -> Value {
    let origin = match &value.source {
        Source::Default => Value::Null,
        Source::File(path) => path.display().to_string().into(),
        Source::Variable(name) => name.as_str().into(),
        Source::Flag(name) => format!("--{name}").into(),
    };
    json!({"setting": name, "value": value.shown(), "source": value.source.kind(), "origin": origin})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layers() -> Layers {
        let environment = Environment {
            variables: vec![("ROLLCALL_DRAIN_GRACE".into(), "10s".into())],
            hostname: "host-1".into(),
        };
        let given = vec![(&table::NAME, "n1".to_owned()), (&table::HANDSHAKE_TIMEOUT, "7s".to_owned())];
        Layers::gather(&SettingFlags { config: None, given }, &environment)
            .expect("test settings should be valid")
    }

    #[test]
    fn settings_print_as_a_table_with_their_sources() {
        let printed = printed(&layers(), Format::Text);
        let rows: Vec<String> =
            printed.lines().map(|row| row.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(rows.len(), 1 + table::ALL.len());
        for row in [
            "SETTING VALUE FROM",
            "name n1 flag --name",
            "drain_grace 10s env $ROLLCALL_DRAIN_GRACE",
            "data_dir /var/lib/rollcall default",
            "advertise_peer_addr host-1:7402 default",
            "tls_cert - default",
        ] {
            assert!(rows.iter().any(|printed| printed == row), "{row} is missing from {printed}");
        }
    }

    #[test]
    fn json_output_includes_sources() {
        let printed: Vec<Value> = serde_json::from_str(&printed(&layers(), Format::Json)).expect("JSON");
        let find = |name: &str| printed.iter().find(|row| row["setting"] == name).expect(name).clone();
        let row = |name, value, source, origin: Option<&str>| json!({"setting": name, "value": value, "source": source, "origin": origin});
        assert_eq!(find("drain_grace"), row("drain_grace", "10s", "env", Some("ROLLCALL_DRAIN_GRACE")));
        assert_eq!(find("data_dir"), row("data_dir", "/var/lib/rollcall", "default", None));
        assert_eq!(
            find("handshake_timeout"),
            row("handshake_timeout", "7s", "flag", Some("--handshake-timeout"))
        );
    }
}
