//! Configuration errors. Each names the setting, its source, the problem and the allowed values.

use std::{fmt, io, path::PathBuf};

use thiserror::Error;

use super::Source;

/// A value that failed to parse or is out of range.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{problem} (allowed: {allowed})")]
pub struct BadValue {
    pub problem: String,
    /// A description of the allowed values.
    pub allowed: &'static str,
}

impl BadValue {
    pub fn new(problem: impl Into<String>, allowed: &'static str) -> Self {
        Self { problem: problem.into(), allowed }
    }
}

/// An error in loading or validating the configuration.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// The configuration file cannot be read.
    #[error("cannot read the configuration file {path}: {cause}")]
    Unreadable { path: PathBuf, cause: io::Error },
    /// The configuration file is not valid TOML.
    #[error("the configuration file {path} is not valid TOML: {problem}")]
    NotToml {
        path: PathBuf,
        /// The parser's error, including the line number.
        problem: String,
    },
    /// A file key or environment variable matches no setting.
    #[error("unknown setting `{name}` in {place}{}", hint(.nearest))]
    Unknown {
        name: String,
        /// The file's path, or `the environment`.
        place: String,
        /// The most similar valid key or variable name.
        nearest: Option<String>,
    },
    /// A setting has an invalid value.
    #[error("{key} = `{value}` from {origin}: {bad}")]
    Value { key: &'static str, value: String, origin: Source, bad: BadValue },
    /// The values of two settings are incompatible.
    #[error("{left} conflicts with {right}: {rule}")]
    Conflict {
        left: Box<SettingValue>,
        right: Box<SettingValue>,
        /// The constraint that they violate.
        rule: &'static str,
    },
}

impl ConfigError {
    /// Returns the keys of the settings that the error refers to.
    pub(super) fn keys(&self) -> Vec<&'static str> {
        match self {
            Self::Value { key, .. } => vec![key],
            Self::Conflict { left, right, .. } => vec![left.key, right.key],
            Self::Unreadable { .. } | Self::NotToml { .. } | Self::Unknown { .. } => Vec::new(),
        }
    }
}

/// A setting's value and source, formatted for error messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettingValue {
    pub key: &'static str,
    pub value: String,
    pub origin: Source,
}

impl fmt::Display for SettingValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = `{}` from {}", self.key, self.value, self.origin)
    }
}

fn hint(nearest: &Option<String>) -> String {
    nearest.as_ref().map(|name| format!("; did you mean `{name}`?")).unwrap_or_default()
}
