//! `rollcall can-i`: reports whether the access rules allow the caller to do something.

use std::process::ExitCode;

use clap::{Args, ValueEnum};
use rollcall_proto::{api::WhoAmIResponse, control::escape};
use serde_json::json;

use super::{
    CliError, Exit,
    devices::Common,
    output::{self, Format},
    permissions::{self, Operation},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall can-i invoke demo echo",
    "rollcall can-i attach demo --device demo-1",
    "rollcall can-i administer --all-namespaces --output json",
];

/// Arguments of `rollcall can-i`.
#[derive(Debug, Args)]
pub struct CanI {
    /// Permission to check: invoke, read, watch, administer, attach or call
    #[arg(value_enum, hide_possible_values = true)]
    verb: Verb,
    /// Group to check [default: all groups]
    group: Option<String>,
    /// Action to check, for `invoke` or `call` [default: all actions]
    action: Option<String>,
    /// Device to check, for `attach`, `invoke` or `call` [default: all devices]
    #[arg(long, value_name = "ID")]
    device: Option<String>,
    /// Check for all namespaces; administering the cluster itself requires this
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    #[command(flatten)]
    common: Common,
}

/// The verbs of the access rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Verb {
    Invoke,
    Read,
    Watch,
    Administer,
    Attach,
    Call,
}

impl Verb {
    fn as_str(self) -> &'static str {
        match self {
            Self::Invoke => "invoke",
            Self::Read => "read",
            Self::Watch => "watch",
            Self::Administer => "administer",
            Self::Attach => "attach",
            Self::Call => "call",
        }
    }
}

impl CanI {
    pub(super) async fn run(self) -> Result<ExitCode, CliError> {
        if self.action.is_some() && !matches!(self.verb, Verb::Invoke | Verb::Call) {
            return Err(CliError::Usage("ACTION applies only to `invoke` and `call`".to_owned()));
        }
        if self.device.is_some() && !matches!(self.verb, Verb::Attach | Verb::Invoke | Verb::Call) {
            let message = "--device applies only to `attach`, `invoke` and `call`: other permissions cover whole groups";
            return Err(CliError::Usage(message.to_owned()));
        }
        let operation = Operation {
            verb: self.verb.as_str(),
            namespace: (!self.all_namespaces).then_some(&self.common.namespace),
            group: self.group.as_deref(),
            action: self.action.as_deref(),
            device: self.device.as_deref(),
        };
        let caller = permissions::who_am_i(self.common.nodes.connect().await?).await?;
        let is_allowed = operation.is_allowed_for(&caller);
        match self.common.form() {
            Format::Json => output::print_json(&json!({ "allowed": is_allowed, "name": caller.name }))?,
            Format::Text if is_allowed => output::print_line("yes")?,
            Format::Text => {
                output::print_line("no")?;
                output::print_stderr(&format!(
                    "rollcall: no rule allows {} to {}\n  hint: `rollcall whoami` lists your permissions",
                    escape(&caller.name),
                    describe(&operation, &caller)
                ));
            }
        }
        Ok(if is_allowed { ExitCode::SUCCESS } else { Exit::Refused.into() })
    }
}

fn describe(operation: &Operation<'_>, caller: &WhoAmIResponse) -> String {
    let names_devices = caller.rules.iter().any(|rule| !rule.invoke_devices.is_empty());
    let scope = |kind: &str, name: Option<&str>| match name {
        Some(name) => format!("the {kind} `{}`", escape(name)),
        None => format!("every {kind}"),
    };
    let verb = match operation.verb {
        verb @ ("invoke" | "call") if names_devices => format!(
            "{verb} {} on {} of",
            scope("action", operation.action),
            scope("device", operation.device)
        ),
        verb @ ("invoke" | "call") => format!("{verb} {} of", scope("action", operation.action)),
        "attach" => format!("attach as {} in", scope("device", operation.device)),
        verb => verb.to_owned(),
    };
    format!("{verb} {} in {}", scope("group", operation.group), scope("namespace", operation.namespace))
}
