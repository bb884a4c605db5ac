//! Merges the configuration sources. In order of precedence, they are flags, environment variables,
//! the configuration file and the defaults.

use std::{
    collections::BTreeMap,
    fmt, io,
    path::{Path, PathBuf},
};

use rollcall_transport::read_text;

use super::{
    BadValue, ConfigError, HostPort, SettingFlags,
    table::{
        self, AGENT_VARIABLE_PREFIX, COMMAND_VARIABLES, CONFIG_VARIABLE, DefaultValue, HANDLER_VARIABLES,
        LIFELINE_VARIABLE, METADATA_VARIABLE_PREFIX, Setting, VARIABLE_PREFIX,
    },
    value::whole_path,
};

/// The source of a setting's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Default,
    File(PathBuf),
    /// The environment variable with this name.
    Variable(String),
    /// The flag with this name, without the leading dashes.
    Flag(String),
}

impl Source {
    /// Returns the kind of source as a single word.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::File(_) => "file",
            Self::Variable(_) => "env",
            Self::Flag(_) => "flag",
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("the default"),
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Variable(name) => write!(f, "${name}"),
            Self::Flag(name) => write!(f, "--{name}"),
        }
    }
}

/// The process environment that settings depend on. Tests construct their own.
#[derive(Debug, Clone, Default)]
pub struct Environment {
    pub variables: Vec<(String, String)>,
    pub hostname: String,
}

impl Environment {
    /// Captures this process's environment. Variables with non-UTF-8 names cannot be settings and
    /// are skipped.
    pub fn of_process() -> Self {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| {
                Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
            })
            .collect();
        let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Self { variables, hostname }
    }

    /// Returns the value of a variable, or `None` if it is unset or empty.
    pub fn variable(&self, name: &str) -> Option<&str> {
        let (_, value) = self.variables.iter().find(|(known, _)| known == name)?;
        trimmed(value)
    }
}

/// Strips the trailing newlines that manifests and files often add. Treats empty values as unset.
fn trimmed(value: &str) -> Option<&str> {
    Some(value.trim_end_matches(['\r', '\n'])).filter(|value| !value.is_empty())
}

/// The unparsed effective value of a setting, and its source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effective {
    pub text: String,
    pub source: Source,
}

impl Effective {
    /// Returns the value for logs and listings, with any user name, password and query in a URL masked.
    pub fn shown(&self) -> String {
        shown(&self.text)
    }
}

fn shown(text: &str) -> String {
    // A path may contain `@` too, but not after a `:`.
    let is_url =
        text.contains("://") || text.split_once(':').is_some_and(|(_, rest)| rest.contains(['@', '?']));
    if is_url { rollcall_transport::redact_url(text) } else { text.to_owned() }
}

/// The unparsed effective values of all settings.
#[derive(Debug, Clone)]
pub struct Layers {
    values: BTreeMap<&'static str, Effective>,
}

impl Layers {
    /// Merges all sources.
    ///
    /// # Errors
    /// Fails if the configuration file is unreadable or malformed, or if it or the environment
    /// contains an unknown setting.
    pub fn gather(flags: &SettingFlags, environment: &Environment) -> Result<Self, ConfigError> {
        let (layers, problems) = Self::gather_lenient(flags, environment);
        problems.into_iter().next().map_or(Ok(layers), Err)
    }

    /// Like [`Self::gather`], but skips invalid files and settings, and returns all errors
    /// alongside the result.
    pub fn gather_lenient(flags: &SettingFlags, environment: &Environment) -> (Self, Vec<ConfigError>) {
        let (mut layers, mut problems) = (Self { values: BTreeMap::new() }, Vec::new());
        let config =
            flags.config.clone().or_else(|| environment.variable(CONFIG_VARIABLE).map(PathBuf::from));
        if let Some(path) = config {
            layers.add_file(&path, &mut problems);
        }
        layers.add_variables(environment, &mut problems);
        for (setting, text) in &flags.given {
            layers.set(setting, text.clone(), Source::Flag(setting.flag()));
        }
        layers.add_defaults(environment);
        (layers, problems)
    }

    /// Merges the defaults with `text`, the contents of a configuration file. `path` is only used
    /// as the source of its values.
    ///
    /// # Errors
    /// Fails if `text` is not valid TOML or contains an unknown setting.
    pub fn of_file(path: &Path, text: &str, environment: &Environment) -> Result<Self, ConfigError> {
        let (mut layers, mut problems) = (Self { values: BTreeMap::new() }, Vec::new());
        layers.add_text(path, text, &mut problems);
        layers.add_defaults(environment);
        problems.into_iter().next().map_or(Ok(layers), Err)
    }

    /// Resets a setting to its default. Returns whether its value changed.
    pub(super) fn reset(&mut self, key: &str, environment: &Environment) -> bool {
        let before = self.values.get(key).map(|value| value.text.clone());
        // Recompute all defaults, because some are derived from other settings.
        self.values.retain(|known, value| *known != key && value.source != Source::Default);
        self.add_defaults(environment);
        self.values.get(key).map(|value| &value.text) != before.as_ref()
    }

    /// Returns the effective value of `setting`.
    pub fn get(&self, setting: &Setting) -> Effective {
        self.values
            .get(setting.key)
            .cloned()
            .unwrap_or(Effective { text: String::new(), source: Source::Default })
    }

    /// Parses the effective value of `setting`.
    ///
    /// # Errors
    /// Returns the error of `parse`, annotated with the setting's key, value and source.
    pub fn parsed<T>(
        &self,
        setting: &'static Setting,
        parse: impl FnOnce(&str) -> Result<T, BadValue>,
    ) -> Result<T, ConfigError> {
        let value = self.get(setting);
        parse(&value.text).map_err(|bad| ConfigError::Value {
            key: setting.key,
            value: value.shown(),
            origin: value.source,
            bad,
        })
    }

    fn set(&mut self, setting: &Setting, text: String, source: Source) {
        self.values.insert(setting.key, Effective { text, source });
    }

    fn add_file(&mut self, path: &Path, problems: &mut Vec<ConfigError>) {
        let text = match whole_path(path) {
            Ok(path) => read_text(path),
            Err(bad) => Err(io::Error::new(io::ErrorKind::NotFound, bad.to_string())),
        };
        match text {
            Ok(text) => self.add_text(path, &text, problems),
            Err(cause) => problems.push(ConfigError::Unreadable { path: path.to_owned(), cause }),
        }
    }

    fn add_text(&mut self, path: &Path, text: &str, problems: &mut Vec<ConfigError>) {
        let table: toml::Table = match toml::from_str(text) {
            Ok(table) => table,
            Err(error) => {
                let problem = rollcall_transport::redact_parse_error(text, error.span(), error.message());
                return problems.push(ConfigError::NotToml { path: path.to_owned(), problem });
            }
        };
        let source = Source::File(path.to_owned());
        for (name, value) in table {
            let Some(setting) = table::find(&name) else {
                problems.push(unknown(name, path.display().to_string(), |setting| setting.key.to_owned()));
                continue;
            };
            match written(&value) {
                Ok(text) => self.set(setting, text, source.clone()),
                Err(bad) => problems.push(ConfigError::Value {
                    key: setting.key,
                    value: shown(&value.to_string()),
                    origin: source.clone(),
                    bad,
                }),
            }
        }
    }

    fn add_variables(&mut self, environment: &Environment, problems: &mut Vec<ConfigError>) {
        for (name, text) in &environment.variables {
            if !name.starts_with(VARIABLE_PREFIX) || is_unrelated_variable(name, text) {
                continue;
            }
            let Some(text) = trimmed(text) else { continue };
            let Some(setting) = table::find_variable(name) else {
                problems.push(unknown(name.clone(), "the environment".into(), Setting::variable));
                continue;
            };
            self.set(setting, text.to_owned(), Source::Variable(name.clone()));
        }
    }

    fn add_defaults(&mut self, environment: &Environment) {
        for setting in table::ALL {
            if self.values.contains_key(setting.key) {
                continue;
            }
            let mut source = Source::Default;
            let text = match setting.default {
                DefaultValue::Text(text) => text.to_owned(),
                DefaultValue::Duration(_) | DefaultValue::Bytes(_) | DefaultValue::Count(_) => {
                    setting.default_shown()
                }
                DefaultValue::Hostname => environment.hostname.clone(),
                DefaultValue::Variable(name) => {
                    let text = environment.variable(name);
                    source = text.map_or(source, |_| Source::Variable(name.to_owned()));
                    text.unwrap_or_default().to_owned()
                }
                DefaultValue::Advertised(listener) => {
                    HostPort::advertised(&self.get(listener).text, &environment.hostname)
                }
            };
            self.set(setting, text, source);
        }
    }
}

/// Converts a TOML value to the string form used by flags and environment variables.
fn written(value: &toml::Value) -> Result<String, BadValue> {
    const ALLOWED: &str = "a string, a number, true, false, or a list of strings";
    match value {
        toml::Value::String(text) => Ok(text.clone()),
        toml::Value::Integer(number) => Ok(number.to_string()),
        toml::Value::Float(number) => Ok(number.to_string()),
        toml::Value::Boolean(yes) => Ok(yes.to_string()),
        toml::Value::Array(items) => {
            let items: Result<Vec<_>, _> = items
                .iter()
                .map(|item| {
                    item.as_str().ok_or_else(|| BadValue::new(format!("`{item}` is not a string"), ALLOWED))
                })
                .collect();
            Ok(items?.join(","))
        }
        toml::Value::Table(_) => Err(BadValue::new("settings cannot be nested in tables", ALLOWED)),
        toml::Value::Datetime(_) => Err(BadValue::new("no setting takes a date".to_owned(), ALLOWED)),
    }
}

/// Returns whether a `ROLLCALL_` variable belongs to something other than the settings: the CLI,
/// the agent and its handlers, or a Kubernetes Service.
///
/// A Service named `rollcall` or `rollcall-api` gives every pod `ROLLCALL_PORT=tcp://…`,
/// `ROLLCALL_API_SERVICE_HOST=…` and so on. See
/// <https://kubernetes.io/docs/concepts/services-networking/service/#environment-variables>.
fn is_unrelated_variable(name: &str, text: &str) -> bool {
    let of_service = name.ends_with("_SERVICE_HOST")
        || name.ends_with("_SERVICE_PORT")
        || name.contains("_SERVICE_PORT_")
        || name.contains("_PORT_") && name.split('_').any(|part| matches!(part, "TCP" | "UDP" | "SCTP"))
        || name.ends_with("_PORT") && text.contains("://");
    let of_agent = name.starts_with(AGENT_VARIABLE_PREFIX)
        || name.starts_with(METADATA_VARIABLE_PREFIX)
        || HANDLER_VARIABLES.contains(&name);
    let of_command =
        [CONFIG_VARIABLE, LIFELINE_VARIABLE].contains(&name) || COMMAND_VARIABLES.contains(&name);
    of_command || of_agent || of_service
}

/// The maximum edit distance for a "did you mean" suggestion.
const MAX_EDITS: usize = 3;

fn unknown(name: String, place: String, spelling: impl Fn(&Setting) -> String) -> ConfigError {
    let key = name.strip_prefix(VARIABLE_PREFIX).unwrap_or(&name).to_lowercase();
    let nearest = table::ALL
        .iter()
        .map(|setting| (strsim::damerau_levenshtein(setting.key, &key), setting))
        .filter(|(edits, setting)| *edits <= MAX_EDITS.min(setting.key.len() / 3))
        .min_by_key(|(edits, _)| *edits)
        .map(|(_, setting)| spelling(setting));
    ConfigError::Unknown { name, place, nearest }
}
