//! The table of all settings, from which flags, environment variables, file keys, help texts, the
//! settings reference and the Helm chart's schema are generated.
//!
//! Each setting is declared in the module that reads it. The table is used instead of a
//! configuration library because it also has to report unknown keys and the source of each value.

use std::time::Duration;

use super::{calls, connections, listeners, log, memory, security, sekiro, webhook};

/// The declaration of one setting of `rollcall serve`.
#[derive(Debug)]
pub struct Setting {
    /// The key in the configuration file. For `key_name`, the flag is `--key-name` and the
    /// environment variable is `ROLLCALL_KEY_NAME`.
    pub key: &'static str,
    pub audience: Audience,
    /// The value placeholder in `--help`.
    pub metavar: &'static str,
    pub default: DefaultValue,
    /// The description in `--help` and the settings reference. It becomes a Markdown table cell, so
    /// it must not contain a newline or `|`.
    pub help: &'static str,
    /// The rationale for the default, shown in the settings reference.
    pub reason: &'static str,
}

/// The section of the help and reference in which a setting is listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// Needed in most deployments.
    Usual,
    /// Rarely needed, and listed after the usual settings.
    Advanced,
}

/// The default value of a setting.
#[derive(Debug, Clone, Copy)]
pub enum DefaultValue {
    /// A literal value.
    Text(&'static str),
    /// A duration taken from a constant in the code.
    Duration(Duration),
    /// A size in bytes taken from a constant in the code.
    Bytes(usize),
    /// A number taken from a constant in the code.
    Count(u32),
    /// The machine's host name.
    Hostname,
    /// The value of an environment variable, or empty if it is unset.
    Variable(&'static str),
    /// The listener's address if it is bound to a specific IP, otherwise the host name and the
    /// listener's port.
    Advertised(&'static Setting),
}

impl Setting {
    /// Returns the flag's name without the leading dashes.
    pub fn flag(&self) -> String {
        self.key.replace('_', "-")
    }

    /// Returns the name of the environment variable.
    pub fn variable(&self) -> String {
        format!("{VARIABLE_PREFIX}{}", self.key.to_uppercase())
    }

    /// Formats the default for `--help` and the settings reference.
    pub fn default_shown(&self) -> String {
        match self.default {
            DefaultValue::Text("") => "empty".into(),
            DefaultValue::Text(text) => text.into(),
            DefaultValue::Duration(duration) => humantime::format_duration(duration).to_string(),
            DefaultValue::Bytes(bytes) => size(bytes),
            DefaultValue::Count(count) => count.to_string(),
            DefaultValue::Hostname => "the host name".into(),
            DefaultValue::Variable(name) => format!("${name}, or empty"),
            DefaultValue::Advertised(listener) => {
                format!("{} if it names a specific IP, otherwise the host name with its port", listener.key)
            }
        }
    }
}

/// The prefix of all settings' environment variables.
pub const VARIABLE_PREFIX: &str = "ROLLCALL_";

/// The environment variable equivalent to `--config`.
pub const CONFIG_VARIABLE: &str = "ROLLCALL_CONFIG";

/// The environment variable equivalent to the CLI's `--addr`.
pub const ADDR_VARIABLE: &str = "ROLLCALL_ADDR";

/// The environment variables of the CLI's client commands, which are not settings.
pub const COMMAND_VARIABLES: [&str; 8] = [
    ADDR_VARIABLE,
    "ROLLCALL_CONTEXT",
    "ROLLCALL_NAMESPACE",
    "ROLLCALL_CA",
    "ROLLCALL_CERT",
    "ROLLCALL_KEY",
    "ROLLCALL_TOKEN",
    "ROLLCALL_TOKEN_FILE",
];

/// Set by `rollcall dev` to make its nodes stop when their standard input closes.
pub const LIFELINE_VARIABLE: &str = "ROLLCALL_STOP_WITH_STDIN";

/// The prefix of the environment variables of `rollcall-agent`.
pub const AGENT_VARIABLE_PREFIX: &str = "ROLLCALL_AGENT_";

/// The variables that the agent's `exec:` handlers pass to their child processes. A child may be
/// `rollcall` itself, which must not reject them as unknown settings.
pub const HANDLER_VARIABLES: [&str; 6] = [
    "ROLLCALL_ACTION",
    "ROLLCALL_REQUEST_ID",
    "ROLLCALL_DEVICE_ID",
    "ROLLCALL_NAMESPACE",
    "ROLLCALL_GROUP",
    "ROLLCALL_CONTENT_TYPE",
];

/// The prefix of the variables that pass call metadata to an `exec:` handler.
pub const METADATA_VARIABLE_PREFIX: &str = "ROLLCALL_METADATA";

/// Declares settings next to the code that reads them. Each entry has the form:
///
/// ```text
/// Audience RUST_NAME = "key", "METAVAR", default, "help", "reason";
/// ```
macro_rules! settings {
    ($(
        $(#[$doc:meta])*
        $audience:ident $name:ident =
            $key:literal, $metavar:literal, $default:expr, $help:literal, $reason:literal;
    )*) => {
        /// This module's settings. [`table`](crate::config::table) re-exports those of all modules.
        pub(in crate::config) mod keys {
            #[allow(unused_imports)]
            use crate::config::table::{Audience, DefaultValue::{Advertised, Bytes, Count, Duration, Hostname, Text, Variable}, Setting};

            $($(#[$doc])* pub static $name: Setting = Setting {
                key: $key,
                audience: Audience::$audience,
                metavar: $metavar,
                default: $default,
                help: $help,
                reason: $reason,
            };)*
        }

        /// This module's settings in declaration order.
        pub(in crate::config) const DECLARED: &[&crate::config::table::Setting] = &[$(&keys::$name),*];
    };
}

pub(super) use settings;

pub use super::{
    calls::keys::*, connections::keys::*, listeners::keys::*, log::keys::*, memory::keys::*,
    security::keys::*, sekiro::keys::*, settings::keys::*, webhook::keys::*,
};

const PARTS: [&[&Setting]; 9] = [
    super::settings::DECLARED,
    listeners::DECLARED,
    security::DECLARED,
    calls::DECLARED,
    memory::DECLARED,
    connections::DECLARED,
    sekiro::DECLARED,
    webhook::DECLARED,
    log::DECLARED,
];

/// All settings, in the order of the help and reference.
pub static ALL: &[&Setting] = &joined();

const COUNT: usize = {
    let (mut count, mut part) = (0, 0);
    while part < PARTS.len() {
        count += PARTS[part].len();
        part += 1;
    }
    count
};

const fn joined() -> [&'static Setting; COUNT] {
    let mut all = [PARTS[0][0]; COUNT];
    let (mut count, mut part) = (0, 0);
    while part < PARTS.len() {
        let mut at = 0;
        while at < PARTS[part].len() {
            all[count] = PARTS[part][at];
            count += 1;
            at += 1;
        }
        part += 1;
    }
    all
}

/// Looks up a setting by its key.
pub fn find(key: &str) -> Option<&'static Setting> {
    ALL.iter().copied().find(|setting| setting.key == key)
}

/// Looks up a setting by its environment variable.
pub(super) fn find_variable(name: &str) -> Option<&'static Setting> {
    ALL.iter().copied().find(|setting| setting.variable() == name)
}

/// Formats a size, in `MiB` if that is exact and otherwise in bytes.
fn size(bytes: usize) -> String {
    const MIB: usize = 1024 * 1024;
    if bytes.is_multiple_of(MIB) { format!("{}MiB", bytes / MIB) } else { format!("{bytes}B") }
}
