//! Reads options from the TOML file that `--config` names.
//!
//! The file has one key for each flag, and is converted to flags. The definitions in
//! [`Options`](super::Options) are therefore the only list of options, types and defaults.

use std::{
    collections::BTreeMap,
    error::Error,
    ffi::OsString,
    path::{Path, PathBuf},
};

use clap::{Arg, ArgAction, Command};
use rollcall_transport::read_text;
use toml::{Table, Value};

/// The id of the `--config` argument.
pub(super) const CONFIG: &str = "config";

/// An error in a configuration file.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {problem}")]
pub(super) struct InvalidConfig {
    path: PathBuf,
    problem: String,
}

/// Converts the file to flags of `command`, omitting the options for which `is_overridden` is true.
///
/// # Errors
/// Fails if the file is unreadable, is not TOML, or has an unknown key or an invalid value.
pub(super) fn flags(
    command: &Command,
    path: &Path,
    is_overridden: impl Fn(&Arg) -> bool,
) -> Result<Vec<OsString>, InvalidConfig> {
    let invalid = |problem| InvalidConfig { path: path.to_owned(), problem };
    let text = read_text(path).map_err(|error| invalid(error.to_string()))?;
    let table: Table = text.parse().map_err(|error| invalid(syntax_error(&text, &error)))?;
    let directory = path.parent().unwrap_or(Path::new(""));
    let mut keys = BTreeMap::new();
    let mut flags = Vec::new();
    for (key, value) in &table {
        let arg = option(command, key).ok_or_else(|| invalid(unknown_key(command, key)))?;
        if let Some(other) = keys.insert(arg.get_id().as_str(), key) {
            return Err(invalid(format!("`{other}` and `{key}` are the same option; remove one")));
        }
        if is_overridden(arg) {
            continue;
        }
        let invalid_value = |problem| invalid(format!("`{}`: {problem}", key.escape_debug()));
        for value in values(command, arg, value).map_err(invalid_value)? {
            check(arg, &value).map_err(invalid_value)?;
            let mut flag = OsString::from(format!("--{}=", arg.get_long().unwrap_or_default()));
            match value_name(arg) {
                "PATH" if value == "~" || value.starts_with("~/") => {
                    return Err(invalid_value("`~` is not expanded; write the full path".to_owned()));
                }
                "PATH" => flag.push(directory.join(value)),
                _ => flag.push(value),
            }
            flags.push(flag);
        }
    }
    Ok(flags)
}

fn options(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| arg.get_env().is_some() && arg.get_id() != CONFIG)
}

/// Finds the option for `key`, which may be spelled with underscores or hyphens.
fn option<'a>(command: &'a Command, key: &str) -> Option<&'a Arg> {
    let id = key.replace('-', "_");
    options(command).find(|arg| arg.get_id() == id.as_str())
}

fn value_name(arg: &Arg) -> &str {
    arg.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str())
}

fn unknown_key(command: &Command, key: &str) -> String {
    // No option has a longer name, and the time to compare names is quadratic.
    let key: String = key.chars().take(64).collect();
    let normalized = key.to_lowercase().replace('-', "_");
    let names = options(command).map(|arg| arg.get_id().as_str());
    let closest = names
        .map(|name| (strsim::jaro_winkler(&normalized, name), name))
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .filter(|(similarity, _)| *similarity > 0.85);
    let advice = match closest {
        _ if normalized.contains("proxy") => "set the environment variable https_proxy instead".to_owned(),
        Some((_, name)) => format!("did you mean `{name}`?"),
        None => "the keys are the flags that `rollcall-agent --help` lists".to_owned(),
    };
    format!("unknown key `{}`; {advice}", key.escape_debug())
}

/// Describes a syntax error without quoting the line, which may contain a misplaced secret.
fn syntax_error(text: &str, error: &toml::de::Error) -> String {
    let offset = error.span().map_or(0, |span| span.start);
    let index = text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    let line = text.lines().nth(index).unwrap_or_default();
    let advice = if line.contains(['“', '”', '‘', '’']) { "; use straight quotes" } else { "" };
    format!("line {}: {}{advice}", index + 1, error.message().trim_end())
}

/// Returns one string for each occurrence of the flag that `value` stands for.
fn values(command: &Command, arg: &Arg, value: &Value) -> Result<Vec<String>, String> {
    match value {
        Value::Array(items) if matches!(arg.get_action(), ArgAction::Append) => {
            items.iter().map(scalar).collect()
        }
        Value::Table(entries) if value_name(arg).contains('=') => {
            entries.iter().map(|(name, value)| table_entry(command, name, value)).collect()
        }
        _ => Ok(vec![scalar(value)?]),
    }
}

/// Converts an entry of `[label]` or `[action]` to `NAME=VALUE`.
fn table_entry(command: &Command, name: &str, value: &Value) -> Result<String, String> {
    let problem = match value {
        // In TOML, a line that is appended to the file belongs to the last table.
        _ if option(command, name).is_some() => {
            "is an option, so move it above the first table; to use it as a name, write the \
             entries as an array of \"NAME=VALUE\" strings"
        }
        _ if name.contains('=') => "must not contain `=`",
        Value::Table(_) => "must be a string; put a name that contains dots in quotes",
        _ => match scalar(value) {
            Ok(value) => return Ok(format!("{name}={value}")),
            Err(_) => "must be a string",
        },
    };
    Err(format!("`{}` {problem}", name.escape_debug()))
}

fn scalar(value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Integer(number) => Ok(number.to_string()),
        Value::Boolean(flag) => Ok(flag.to_string()),
        other => Err(format!("expected a string, an integer or a boolean, found {}", other.type_str())),
    }
}

/// Parses `value` by itself, so that the error names the file and key rather than a flag.
fn check(arg: &Arg, value: &str) -> Result<(), String> {
    if value.is_empty() {
        return Err("the value is empty; remove the key to leave it unset".to_owned());
    }
    let parser = Arg::new("value").value_parser(arg.get_value_parser().clone());
    let Err(error) = Command::new("").arg(parser).try_get_matches_from(["", "--", value]) else {
        return Ok(());
    };
    let cause = error.source().map_or_else(
        || {
            let choices = arg.get_possible_values();
            let names: Vec<_> = choices.iter().map(|choice| choice.get_name()).collect();
            format!("expected {}", names.join(" or "))
        },
        ToString::to_string,
    );
    Err(format!("invalid value {:?}: {cause}", quotable(value)))
}

/// Returns an option's value for an error, without the secrets that a handler or a URL may contain.
pub(super) fn quotable(value: &str) -> String {
    if value.contains([':', '=']) { crate::handlers::redact(value) } else { value.to_owned() }
}
